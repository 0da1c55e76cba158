"""`Usage.add_to`: the disk space, memory and CPU time that the node uses."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

import trio

from raftd.api.metrics.families import Samples
from raftd.node.admin.data_size import part_sizes
from raftd.node.core import Core
from raftd.scheduler.future import Future

Sizes = tuple[dict[str, int], int]
"""The size of each part of the data directory, and the free space, in bytes."""


class Usage:
    def __init__(self) -> None:
        self._sizes: Future[Sizes] | None = None

    async def add_to(self, samples: Samples, core: Core, timeout: float) -> None:
        """Add the usage metrics that can be read in time. A hung disk blocks only one thread."""

        async def measure() -> Sizes:
            return await core.scheduler.in_thread(_sizes, core.disk.path)

        samples.add("process_cpu_seconds_total", time.process_time())
        with suppress(OSError):
            samples.add("process_resident_memory_bytes", _resident_bytes())
        if self._sizes is None or self._sizes.is_done:
            self._sizes = core.scheduler.in_task(measure, failures=(Exception,))
        with trio.move_on_after(timeout), suppress(OSError):
            parts, free = await self._sizes
            samples.add("disk_free_bytes", free)
            for part, size in parts.items():
                samples.add("data_bytes", size, part=part)


def _resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def _sizes(data: Path) -> Sizes:
    parts = part_sizes(data)
    disk = os.statvfs(data)
    return parts, disk.f_bavail * disk.f_frsize
