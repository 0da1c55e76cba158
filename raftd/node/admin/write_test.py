"""`WriteTest` checks, for a status request, whether writes through this node still fail.

Earlier failures say nothing about the present, because their clients may have given up. A status
request therefore makes a test write, which changes no key. It makes none while writes succeed.
"""

from __future__ import annotations

import os
from contextlib import suppress

import trio

from raftd.errors import CallFailed
from raftd.node.core import Core
from raftd.node.requests.writes import Writes
from raftd.state_machine.kv.commands import Delete, encode

OUTAGE_S = 5.0
"""The status reports that this node cannot write after this many seconds without progress."""
TEST_WRITE = Delete(b"raftd/write-test")


class WriteTest:
    def __init__(self, core: Core, writes: Writes) -> None:
        self._core = core
        self._writes = writes
        self._ended = trio.Event()
        self._ended.set()

    @property
    def failing_s(self) -> float:
        """For how long no write of this node has succeeded, or 0 if that is less than OUTAGE_S."""
        seconds = trio.current_time() - self._core.health.writes_late_since
        return seconds if seconds >= OUTAGE_S else 0.0

    def start(self) -> None:
        """Start a test if writes have been failing and no test is under way."""
        if self.failing_s and self._ended.is_set():
            self._ended = trio.Event()
            self._core.scheduler.in_task(self._write)

    async def wait(self, deadline: float) -> None:
        with trio.move_on_at(deadline):
            await self._ended.wait()

    async def _write(self) -> None:
        with suppress(CallFailed):
            await self._writes.propose(encode(TEST_WRITE), uid=os.geteuid(), timeout=OUTAGE_S)
        self._ended.set()
