"""The recipes of docs/ha/containers.md with Debian's Docker and Podman, on three booted hosts.

The image's process ignores SIGTERM. An observer outside the hosts watches their control groups.
"""

from __future__ import annotations

import threading
from contextlib import contextmanager

import pytest

from tests.hosts.package import debian
from tests.hosts.package.containers import PREPARE, WORKS, follow_recipe, tree_with_engines
from tests.hosts.package.elected import moves_from
from tests.hosts.package.hosts import Hosts
from tests.hosts.package.sets import install

pytestmark = pytest.mark.long
FREEZE = "pkill -{} -x 'dockerd|containerd|containerd-shim'"
UNPROTECTED = "raftctl -o json status | grep -A4 service-unprotected"


@pytest.fixture
def hosts(system, shared, tmp_path):
    with (
        debian.installed(tree_with_engines(system), shared / "raftd.deb") as tree,
        Hosts.boot(tree, shared, tmp_path) as hosts,
    ):
        hosts.form_cluster("--trust-network")
        yield hosts


@contextmanager
def observed(hosts):
    """Yield the hosts that have run a container, in order. Two at the same time are a failure."""
    turns, overlaps, has_ended = [], [], threading.Event()

    def observe():
        while not has_ended.wait(0.02):
            running = [node for node, host in hosts.items() if host.has_containers()]
            if len(running) > 1:
                overlaps.append(running)
            elif running and running != turns[-1:]:
                turns.extend(running)

    observer = threading.Thread(target=observe)
    observer.start()
    try:
        yield turns
    finally:
        has_ended.set()
        observer.join()
    assert not overlaps, f"it ran on {overlaps[0]} together, in {len(overlaps)} samples"


def partition(hosts, holder, unit):
    """Return the next holder, when its container runs and the former holder is a standby."""
    hosts.cut(holder)
    following = moves_from(holder, hosts[min(set(hosts) - {holder})])
    hosts[following].until(WORKS)
    hosts[holder].sh(f"! {WORKS}")
    hosts.heal(holder)
    status = f"systemctl show raftd-elect@{unit} -P StatusText"
    hosts[holder].until(f"{status} | grep '^{following} has'")
    return following


def reboot(host, unit):
    host.run("systemctl", "reboot", check=False)
    host.wait_for_reboot()
    host.until(f"systemctl show raftd-elect@{unit} -P StatusText | grep '^node. has'")
    host.sh(f"docker ps; systemctl restart {unit}; ! {WORKS}")


@pytest.mark.parametrize("heading", ["Docker", "Docker Compose", "Podman", "Podman with Quadlet"])
def test_a_container_that_ignores_sigterm_never_runs_on_two_hosts(hosts, system, heading):
    if "Quadlet" in heading and system.name.startswith("bookworm"):
        pytest.skip("Debian 12 has no Quadlet")
    unit = "shop" if "Compose" in heading else "web"
    follow_recipe(hosts, heading)
    with observed(hosts) as turns:
        hosts["node1"].until("raftctl status --check")
        second = partition(hosts, "node1", unit)
        reboot(hosts["node1"], unit)
        hosts["node1"].until("raftctl status --check")

        # The agent is killed as well, so its successor has to kill the container.
        hosts[second].sh(f"{FREEZE.format('STOP')}; systemd-run --on-active=11 {kill_agent(unit)}")
        third = partition(hosts, second, unit)
        hosts[second].sh(FREEZE.format("CONT"))

        hosts[third].sh(f"raftctl units move {unit} {second}")
        hosts[second].until(WORKS)
        hosts[second].until("raftctl status --check")

        # The container outlives a client that crashes.
        hosts[second].sh(f"systemctl kill --kill-whom=main --signal=KILL {unit}")
        last = moves_from(second, hosts[third])
        hosts[last].until(WORKS)
    assert turns == ["node1", second, third, second, last]


def kill_agent(unit):
    return f"--timer-property=AccuracySec=10ms systemctl kill --signal=KILL raftd-elect@{unit}"


def test_a_restart_policy_is_reported_and_starts_no_container_on_a_standby(hosts):
    follow_recipe(hosts, "Docker Compose")
    holder = hosts["node1"]
    holder.until(f"test $({WORKS} | wc -l) = 2")
    holder.sh("docker update --restart=always $(docker ps -q)")
    holder.until(f"{UNPROTECTED} | grep 'has the restart policy always'", 120)
    with observed(hosts) as turns:
        hosts.power_off("node1")
        following = moves_from("node1", hosts["node2"])
        hosts[following].until(WORKS)
        hosts.power_on("node1")
        holder.until("journalctl -b -u docker | grep 'failed to start container'")
        holder.sh(f"! {WORKS}")
        # Here, the engine tries to restart what the agent kills.
        hosts[following].until(f"test $({WORKS} | wc -l) = 2")
        hosts[following].sh("docker update --restart=always $(docker ps -q)")
        last = partition(hosts, following, "shop")
    assert turns[-2:] == [following, last]


def test_an_unprotected_client_is_reported_and_its_stop_commands_are_spared(hosts):
    host = hosts["node1"]
    host.sh(f"ENGINE=docker\n{PREPARE}")
    host.write("/opt/web", "#!/bin/sh\nexec docker run --name web --network=host localhost/work\n")
    host.sh("chmod +x /opt/web")
    stops = "ExecStop=sh -c 'until test -e /run/go; do env -i sleep 0.1 || exit; done'\n"
    stops += "ExecStopPost=docker rm --force web\n"
    install(host, {"web.service": f"[Service]\nExecStart=/opt/web\n{stops}"})
    host.sh("systemctl start raftd-elect@web")
    host.until(WORKS)
    host.until(f"{UNPROTECTED} | grep 'web.service runs `docker run`'")

    hosts.cut("node1")
    host.until("! pgrep -x docker")
    agent = host.show("raftd-elect@web", "MainPID")
    host.sh("systemctl kill --signal=KILL raftd-elect@web")
    host.until(f"systemctl show raftd-elect@web -P MainPID | grep -vxE '0|{agent}'")
    host.sh("sleep 3")
    assert host.show("web", "SubState") == "stop"
    host.sh(f"{WORKS}; touch /run/go")
    host.until(f"! {WORKS}")
