"""Prepares Docker and Podman on booted hosts, and follows the recipes of docs/ha/containers.md."""

from __future__ import annotations

from tests.hosts.package import debian
from tests.hosts.package.pages import DOCS, follow, section_of

# In a container, the engines can use neither overlays, nor a firewall, nor most controllers.
PREPARE = r"""
mkdir -p /image /etc/docker /etc/containers
cp /bin/busybox /image
echo 'trap "" TERM INT; while :; do /busybox sleep 1; done' >/image/work
echo '{"storage-driver": "vfs", "iptables": false, "bridge": "none"}' >/etc/docker/daemon.json
printf '[storage]\ndriver="vfs"\nrunroot="/run/containers"\ngraphroot="/var/lib/containers"\n' \
    >/etc/containers/storage.conf
printf '[containers]\npids_limit=0\ndefault_ulimits=[]\n' >/etc/containers/containers.conf
systemctl reset-failed; systemctl restart docker
tar -C /image -c . | $ENGINE import --change 'CMD ["/busybox", "sh", "/work"]' - localhost/work
"""
WORKS = "pgrep -fx '/busybox sh /work'"


def tree_with_engines(system):
    """Return a Debian system of the same release as `system`, with Docker and Podman."""
    suite = system.name.partition("-")[0]
    docker = ["docker.io"] if suite == "bookworm" else ["docker.io", "docker-cli"]
    return debian.system(suite, "busybox-static", *docker, "docker-compose", "podman", "procps")


def follow_recipe(hosts, heading):
    """Follow the section with this heading, and wait until the container runs on node1."""
    for host in hosts.values():
        host.sh(f"ENGINE={'podman' if 'Podman' in heading else 'docker'}\n{PREPARE}")
    section = section_of(DOCS / "ha/containers.md", f"{heading}\n")
    follow(section, hosts, "IMAGE=localhost/work")
    hosts["node1"].until(WORKS)
