"""Measures the data directory: `part_sizes` for the metrics, and `DataSize` for the status."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import trio

from raftd.node.core import Core

TIMEOUT_S = 0.2
"""Status requests wait for a measurement until this long after its start."""
_DIRECTORIES = {"log": "wal", "snapshots": "snapshots", "state": "state"}


def part_sizes(data: Path) -> dict[str, int]:
    """Return the bytes in each part of the data directory. Call it in a thread. Raises OSError."""
    parts = dict.fromkeys(_DIRECTORIES, 0)
    for part, directory in _DIRECTORIES.items():
        for file in (data / directory).rglob("*"):
            with suppress(FileNotFoundError):
                parts[part] += file.stat().st_size
    return parts


class DataSize:
    """The total size of all parts. A hung disk blocks only one thread."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._total_bytes: int | None = None
        self._deadline = 0.0
        self._measured = trio.Event()
        self._measured.set()

    def start(self) -> None:
        """Start a measurement, unless one is under way."""
        if self._measured.is_set():
            self._measured = trio.Event()
            self._deadline = trio.current_time() + TIMEOUT_S
            self._core.scheduler.in_task(self._measure)

    async def total_bytes(self) -> int | None:
        """Return the result, or the previous result if the disk is slow. None means unknown."""
        with trio.move_on_at(self._deadline):
            await self._measured.wait()
        return self._total_bytes

    async def _measure(self) -> None:
        try:
            parts = await self._core.scheduler.in_thread(part_sizes, self._core.disk.path)
        except OSError:
            self._total_bytes = None
        else:
            self._total_bytes = sum(parts.values())
        self._measured.set()
