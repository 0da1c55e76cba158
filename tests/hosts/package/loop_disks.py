"""Gives booted hosts a disk, and a service db.service that keeps its data there.

The disk is an ext4 file system on a loop device. The hosts share one kernel, so a second mount does
no harm. They have no device units, and their file system check is a stand-in.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.hosts.package.hosts import Hosts
from tests.hosts.package.machine import Machine
from tests.hosts.package.units_command import UNITS

MOUNT = "srv-data.mount"
_FSCK = "systemd-fsck@dev-sdb1.service"
_CHECK = """[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'test -b /dev/sdb1 || mknod /dev/sdb1 b {major} {minor}'
"""
"""It creates the device again after a reboot."""
_MOUNT = f"""[Unit]
Requires={_FSCK}
After={_FSCK}
[Mount]
What=/dev/sdb1
Where=/srv/data
Type=ext4
"""
_SERVICE = """[Unit]
RequiresMountsFor=/srv/data
[Service]
ExecStart=sh -c 'echo {name} >>/srv/data/rows; exec sleep infinity'
"""


@contextmanager
def loop_disk() -> Iterator[str]:
    """Yield the path of a new loop device with an empty file system, or skip the test."""
    with tempfile.NamedTemporaryFile() as image:
        image.truncate(32 << 20)
        subprocess.run(["mkfs.ext4", "-q", image.name], check=True)
        command = ["losetup", "--find", "--show", image.name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        pytest.skip(f"needs a loop device: {done.stderr.strip()}")
    device = done.stdout.strip()
    try:
        yield device
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)


def connect(host: Machine, device: str) -> None:
    """Make `device` the host's /dev/sdb1, and install db.service."""
    number = Path(device).stat().st_rdev
    major, minor = os.major(number), os.minor(number)
    host.sh(f"mkdir -p /srv/data; rm -f /dev/sdb1; mknod /dev/sdb1 b {major} {minor}")
    host.write(f"{UNITS}/{_FSCK}", _CHECK.format(major=major, minor=minor))
    host.write(f"{UNITS}/{MOUNT}", _MOUNT)
    host.write(f"{UNITS}/db.service", _SERVICE.format(name=host.name))
    host.sh("systemctl daemon-reload")


def is_mounted(host: Machine) -> bool:
    with suppress(OSError):  # the host is off
        return " /srv/data " in (host.process_directory() / "mountinfo").read_text()
    return False


def writers(host: Machine) -> list[str]:
    """Wait until db.service has written its row here, and return the hosts of all its runs."""
    host.until(f"systemctl is-active db && tail -1 /srv/data/rows | grep -x {host.name}")
    return host.sh("cat /srv/data/rows").split()


@contextmanager
def never_mounted_twice(hosts: Hosts) -> Iterator[None]:
    """Fail if two hosts have mounted the disk at the same time during the block."""
    is_over = threading.Event()

    def watch() -> list[list[str]]:
        samples = []
        while not is_over.wait(0.05):
            nodes = [node for node, host in hosts.items() if is_mounted(host)]
            if nodes and is_mounted(hosts[nodes[0]]):  # It has not moved during the sample.
                samples.append(nodes)
        return samples

    with ThreadPoolExecutor() as pool:
        watcher = pool.submit(watch)
        try:
            yield
        finally:
            is_over.set()
        samples = watcher.result()
    assert samples, "the disk was never mounted"
    overlaps = [nodes for nodes in samples if len(nodes) > 1]
    assert not overlaps, f"mounted on {overlaps[0]}, in {len(overlaps)} samples"
