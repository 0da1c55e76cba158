"""Runs Debian's programs, above all etcd in several versions."""

import os
import subprocess
from contextlib import contextmanager

from tests.raftd.etcd.clients import Json
from tests.support.daemons.cluster import free_port
from tests.support.waiting import wait_until
from tests.system.clients.unpacking import etcd_of

SUITES = {"3.4": "bookworm", "3.5": os.environ.get("ETCD_SUITE", "trixie")}
"""Stable releases of Debian, so that the result does not depend on the day of the run. To compare
raftd with the newest etcd 3.5, set ETCD_SUITE=sid."""
REFERENCE = "3.5"


def etcd_program(name, version=REFERENCE):
    return etcd_of(SUITES[version]) / name


@contextmanager
def running(*command, **options):
    """A process that ends with the context, or with this one."""
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def real_etcd(directory, version=REFERENCE, url=None):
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
