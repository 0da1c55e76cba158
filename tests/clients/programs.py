"""Runs Debian's programs, above all etcd in several versions."""

import os
import subprocess
import sys
from contextlib import contextmanager, suppress
from functools import lru_cache

from tests.clients.unpacking import etcd_of
from tests.etcd.clients import Json
from tests.system.cluster import free_port
from tests.system.waiting import wait_until

SUITES = {"3.4": "bookworm", "3.5": "trixie"}
NEWEST = "newest"
"""The version of etcd in Debian unstable, which has fixes that Debian 13's lacks."""


def etcd_program(name, version=NEWEST):
    return (_newest_etcd() if version == NEWEST else etcd_of(SUITES[version])) / name


@lru_cache
def _newest_etcd():
    """Debian 13's, if unstable's cannot be fetched, needs a newer libc, or is no longer 3.5."""
    with suppress(OSError, subprocess.CalledProcessError):
        programs = etcd_of("sid")
        if b"Version: 3.5." in subprocess.check_output([programs / "etcd", "--version"]):
            return programs
    sys.stderr.write("Debian unstable has no etcd 3.5 that runs here; using Debian 13's\n")
    return etcd_of(SUITES["3.5"])


@contextmanager
def running(*command, **options):
    """A process that ends with the context, or with this one."""
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def real_etcd(directory, version=NEWEST, url=None):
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
