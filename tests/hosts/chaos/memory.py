"""Memory pressure: the kernel evicts a host's code, and a slow disk has to supply it again.

`disks` gives each host a system disk, so that the hosts share no page cache. `pressure` acts on the
control groups that `Machine` creates for a host with such a disk.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.hosts.package.faults import loop_device
from tests.hosts.package.hosts import ADDRESSES
from tests.hosts.package.machine import Machine

READS_PER_S = 100
EVICT_S = 0.5
_READ_AHEAD_KB = 128
_MAY_LOCK = "[Service]\nCapabilityBoundingSet=CAP_IPC_LOCK\nAmbientCapabilities=CAP_IPC_LOCK\n"


def _permit_locking(tree: Path) -> None:
    """If this machine cannot raise LimitMEMLOCK=, give CAP_IPC_LOCK to the units that set it."""
    if subprocess.call(["prlimit", "--memlock=unlimited", "true"], stderr=subprocess.DEVNULL) == 0:
        return
    for unit in (tree / "lib/systemd/system").glob("raftd*.service"):
        text = unit.read_text()
        if "\nLimitMEMLOCK=infinity" in text and "\nCapabilityBoundingSet=" in text:
            directory = tree / f"etc/systemd/system/{unit.name}.d"
            directory.mkdir(exist_ok=True)
            (directory / "lock.conf").write_text(_MAY_LOCK)


@contextmanager
def disks(tree: Path, nodes: Iterable[str] = ADDRESSES) -> Iterator[dict[str, Path]]:
    """Yield a read-only block device with the files of `tree` for each host."""
    _permit_locking(tree)
    with ExitStack() as stack:
        with tempfile.NamedTemporaryFile(dir="/var/tmp", prefix="raftd-disk-") as image:
            image.truncate(2 << 30)
            mkfs = ["mkfs.ext4", "-q", "-O", "^has_journal", "-d", tree, image.name]
            subprocess.run(mkfs, check=True)
            devices = {
                node: stack.enter_context(loop_device(image.name, "--read-only")) for node in nodes
            }
        for device in devices.values():
            read_ahead = Path(f"/sys/block/{device.name}/queue/read_ahead_kb")
            stack.callback(read_ahead.write_text, read_ahead.read_text())
            read_ahead.write_text(str(_READ_AHEAD_KB))
        yield devices


def major_faults(host: Machine) -> int:
    """Return how often the host's processes have had to wait for a page from the disk."""
    words = (host.resources["memory"] / "memory.stat").read_text().split()
    return int(words[words.index("total_pgmajfault") + 1])


@contextmanager
def pressure(host: Machine) -> Iterator[None]:
    """Throttle the host's disk, and repeatedly reclaim all memory that the kernel can reclaim.

    A memory limit would also cause OOM kills, which are a different fault."""
    number = host.root.stat().st_rdev
    device = f"{os.major(number)}:{os.minor(number)}"
    throttle = host.resources["blkio"] / "blkio.throttle.read_iops_device"
    is_over = threading.Event()

    def evict() -> None:
        while not is_over.is_set():
            (host.resources["memory"] / "memory.force_empty").write_text("1")
            is_over.wait(EVICT_S)

    with ThreadPoolExecutor() as pool:
        try:
            throttle.write_text(f"{device} {READS_PER_S}")
            evicting = pool.submit(evict)
            yield
        finally:
            is_over.set()
            throttle.write_text(f"{device} 0")
        evicting.result()
