"""Trims the key history: the leader proposes to delete versions beyond the age or size limit.

The command is in the log, so all nodes delete the same versions. Each command deletes only a few,
and pauses between commands leave time for clients. The pauses shrink if the history grows faster
than it is trimmed.
"""

from __future__ import annotations

import math
import os
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import trio

from raftd.errors import CallFailed
from raftd.node.core import Core
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.raft.state import Role
from raftd.state_machine.kv.commands import Trim, encode
from raftd.state_machine.kv.queries import Extent, Span, decode_answer

POLL_INTERVAL = 1.0
"""Seconds between two measurements of the history's size."""
STEP_EVENTS = 500
"""The approximate number of events that one command deletes."""
STEP_INTERVAL = 0.025
"""Seconds from one command to the next, unless trimming is behind."""
SLACK = 0.25
"""The fraction by which the history may exceed its maximum size before commands follow each other
without a pause. Beyond that, each command takes several steps."""
_MAX_STEPS = 8
RECENT_MS = 300_000
RECENT_FACTOR = 4
"""Recent history may be this many times the allowed size. Otherwise a burst of large writes would
abort the watches and paged reads that are in progress."""
_STEPS = 32
"""One step deletes at most 1/_STEPS of the allowed size and of the allowed age."""
_TIMEOUT = 5.0


class Trimming:
    """Trims the history while this node is the leader."""

    def __init__(self, core: Core, reads: Reads, writes: Writes) -> None:
        settings = core.settings
        self._state = core.state
        self._machine = core.machine
        self._clock = core.clock
        self._reads = reads
        self._writes = writes
        self._max_bytes = settings.history_bytes
        self._longest_ms = int(settings.history_age * 1000)
        self._step = STEP_EVENTS, self._max_bytes // _STEPS, self._longest_ms // _STEPS
        self._extents: deque[Extent] = deque()
        """The history, divided into parts of one step each, oldest first."""
        self._bytes = 0
        """The total size of `_extents`."""
        self._seen = -1
        """The applied index at the last measurement."""

    async def run(self) -> None:
        while True:
            await trio.sleep(POLL_INTERVAL)
            if self._state.role is Role.LEADER:
                with suppress(CallFailed):  # the next check retries
                    await self._poll()
            elif self._extents:
                self._extents.clear()
                self._bytes, self._seen = 0, -1

    async def _poll(self) -> None:
        next_check = -math.inf
        while self._state.role is Role.LEADER:
            began, applied = trio.current_time(), self._machine.last_applied
            if began >= next_check and applied != self._seen:
                await self._measure()
                self._seen, next_check = applied, trio.current_time() + POLL_INTERVAL
            behind = max(0.0, self._bytes / (RECENT_FACTOR * self._max_bytes or 1) - 1) / SLACK
            due = [*islice(self._due(), min(_MAX_STEPS, 1 + int(behind)))]
            if not due:
                return
            await self._writes.propose(encode(Trim(due[-1])), uid=os.geteuid(), timeout=_TIMEOUT)
            self._bytes -= sum(self._extents.popleft().bytes for _ in due)
            await trio.sleep(max(0.0, began + STEP_INTERVAL * (1 - behind) - trio.current_time()))

    async def _measure(self) -> None:
        """Add new history to `_extents`. The last extent is measured again: it may have grown."""
        if self._extents:
            self._bytes -= self._extents.pop().bytes
        while True:
            after = self._extents[-1].last if self._extents else 0
            span = Span(after, *self._step)
            answer = await self._reads.read(encode(span), stale=True, timeout=_TIMEOUT)
            extent: Extent = decode_answer(answer)
            if not extent.count:
                return
            self._extents.append(extent)
            self._bytes += extent.bytes

    def _due(self) -> Iterator[int]:
        """Yield the revisions up to which the history must be trimmed, one for each step. An age
        counts only as far as a majority's clocks agree on it."""
        left = self._bytes
        now, reached = self._clock.now(), self._clock.reached()
        for extent in self._extents:
            age_ms = 0 if reached is None else reached * 1000 - extent.time_ms
            is_recent = min(abs(age_ms), abs(now * 1000 - extent.time_ms)) < RECENT_MS
            factor = RECENT_FACTOR if is_recent else 1
            is_large = left > factor * self._max_bytes and extent is not self._extents[-1]
            if not (is_large or age_ms > self._longest_ms):
                return
            yield extent.last
            left -= extent.bytes
