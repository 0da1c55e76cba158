"""Programs of Debian 12 and 13, unpacked into the user's cache. This needs apt, but not root."""

import fcntl
import os
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.etcd.clients import Json
from tests.package.debian import cache
from tests.system.cluster import free_port
from tests.system.waiting import wait_until

SUITES = {"3.4": "bookworm", "3.5": "trixie"}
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


def etcd_program(name, version="3.5"):
    return unpacked(SUITES[version], "etcd-client", "etcd-server") / "usr" / "bin" / name


@contextmanager
def running(*command, **options):
    """A process that ends with the context, or with this one."""
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def real_etcd(directory, version="3.5", url=None):
    """A cluster of one etcd. Yields its URL."""
    url, peer = url or f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"

    def is_healthy():
        try:
            with Json(url) as client:
                return client.get("/health")[0] == 200
        except OSError:
            return False

    with running(
        etcd_program("etcd", version),
        *(f"--data-dir={directory}", "--log-level=error", "--unsafe-no-fsync"),
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
        *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        f"--initial-cluster=default={peer}",
        env={"PATH": os.environ["PATH"]},
    ):
        wait_until(is_healthy, "etcd is healthy")
        yield url
