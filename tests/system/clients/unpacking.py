"""`unpacked`: Debian's packages, unpacked into the user's cache. This needs apt, but not root."""

import fcntl
import os
import subprocess
import tempfile
from pathlib import Path

from tests.support.paths import cache

MIRROR = os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


def unpacked(suite, *packages):
    """A tree with the files of these packages, without those that they depend on."""
    tree = cache() / "_".join([suite, *packages])
    tree.parent.mkdir(parents=True, exist_ok=True)
    with Path(f"{tree}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not tree.is_dir():
            with tempfile.TemporaryDirectory(dir=tree.parent) as scratch:
                for package in _download(Path(scratch), suite, packages):
                    subprocess.run(["dpkg-deb", "-x", package, f"{scratch}/tree"], check=True)
                Path(scratch, "tree").rename(tree)
    return tree


def _download(place, suite, packages):
    (place / "lists" / "partial").mkdir(parents=True)
    (place / "sources.list").write_text(f"deb [signed-by={KEYRING}] {MIRROR} {suite} main\n")
    options = [
        f"-oDir::Etc::sourcelist={place}/sources.list",
        "-oDir::Etc::sourceparts=-",
        f"-oDir::State::lists={place}/lists",
        "-oDir::State::status=/dev/null",
        f"-oDir::Cache={place}",
    ]
    for command in (["update"], ["download", *packages]):
        subprocess.run(["apt-get", "-qq", *options, *command], check=True, cwd=place)
    return list(place.glob("*.deb"))


def etcd_of(suite):
    """The directory with `etcd` and `etcdctl`."""
    return unpacked(suite, "etcd-client", "etcd-server") / "usr" / "bin"
