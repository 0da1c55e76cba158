"""Trims the key history: the leader proposes to delete versions beyond the age or size limit.

The command is in the log, so all nodes delete the same versions. Each command deletes only a few,
and pauses between commands leave time for clients. The pauses shrink if the history grows faster
than it is trimmed. While disk space is tight, only the last GRACE_S seconds of history are kept.
"""

from __future__ import annotations

import math
import os
from bisect import bisect
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import msgspec
import trio

from raftd.errors import CallFailed
from raftd.node.core import Core
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.node.space.guard import SpaceGuard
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
GRACE_S = 15.0
"""For this long, changes count for no more than they wrote, so that watchers can read a large
deletion. The time runs on the leader's monotonic clock, and starts again with a new leader."""
_STEPS = 32
"""One step deletes at most 1/_STEPS of the allowed size and of the allowed age."""
_TIMEOUT = 5.0


class _Part(msgspec.Struct, frozen=True, gc=False):
    """One step of the history, with the running totals of bytes before it."""

    extent: Extent
    measured_at: float
    written: int
    retained: int


class Trimming:
    """Trims the history while this node is the leader."""

    def __init__(self, core: Core, reads: Reads, writes: Writes, space: SpaceGuard) -> None:
        settings = core.settings
        self._state = core.state
        self._machine = core.machine
        self._clock = core.clock
        self._reads = reads
        self._writes = writes
        self._space = space
        self._max_bytes = settings.history_bytes
        self._longest_ms = int(settings.history_age * 1000)
        self._step = self._max_bytes // _STEPS, self._longest_ms // _STEPS
        self._parts: deque[_Part] = deque()
        """The history, divided into parts of one step each, oldest first."""
        self._written = self._retained = 0
        """The running totals of bytes after the last part."""
        self._seen = -1
        """The applied index at the last measurement."""

    async def run(self) -> None:
        while True:
            await trio.sleep(POLL_INTERVAL)
            if self._state.role is Role.LEADER:
                with suppress(CallFailed):  # the next check retries
                    await self._poll()
            else:
                self._parts.clear()
                self._seen = -1

    async def _poll(self) -> None:
        next_check = -math.inf
        while self._state.role is Role.LEADER:
            began, applied = trio.current_time(), self._machine.last_applied
            if began >= next_check and applied != self._seen:
                await self._measure()
                self._seen, next_check = applied, trio.current_time() + POLL_INTERVAL
            # A deletion does not make the store grow, so only writes are a reason to hurry.
            growth = min(self._sizes_from(0))
            behind = max(0.0, growth / (RECENT_FACTOR * self._max_bytes or 1) - 1) / SLACK
            due = [*islice(self._due(), min(_MAX_STEPS, 1 + int(behind)))]
            if not due:
                return
            await self._writes.propose(encode(Trim(due[-1])), uid=os.geteuid(), timeout=_TIMEOUT)
            for _ in due:
                self._parts.popleft()
            await trio.sleep(max(0.0, began + STEP_INTERVAL * (1 - behind) - trio.current_time()))

    async def _measure(self) -> None:
        """Add new history to `_parts`. The last part is measured again: it may have grown."""
        # A part that keeps growing stays fresh, and would keep its space.
        may_grow = self._parts and not self._space.wants_trimming
        known = self._parts.pop() if may_grow else None
        if known:
            self._written, self._retained = known.written, known.retained
        while True:
            span = Span(0, STEP_EVENTS, *self._step)
            if self._parts:
                # SQLite first reads as many events as we ask for, even if far fewer fill a step.
                before = self._parts[-1].extent
                span = Span(before.last, min(STEP_EVENTS, 2 * before.count + 8), *self._step)
            answer = await self._reads.read(encode(span), stale=True, timeout=_TIMEOUT)
            extent: Extent = decode_answer(answer)
            if not extent.count:
                return
            since = known.measured_at if known and known.extent == extent else trio.current_time()
            self._parts.append(_Part(extent, since, self._written, self._retained))
            self._written += extent.written_bytes
            self._retained += extent.retained_bytes

    def _sizes_from(self, number: int) -> tuple[int, int]:
        """Return the written and the retained bytes of the parts from this one to the last."""
        if number == len(self._parts):
            return 0, 0
        part = self._parts[number]
        return self._written - part.written, self._retained - part.retained

    def _due(self) -> Iterator[int]:
        """Yield the revisions up to which the history must be trimmed, one for each step. An age
        counts only as far as a majority's clocks agree on it."""
        fresh = bisect(self._parts, trio.current_time() - GRACE_S, key=lambda p: p.measured_at)
        now, reached = self._clock.now(), self._clock.reached()
        needs_space = self._space.wants_trimming
        for number, part in enumerate(self._parts):
            extent = part.extent
            written, retained = self._sizes_from(max(number, fresh))
            left = self._retained - part.retained - max(0, retained - written)
            age_ms = 0 if reached is None else reached * 1000 - extent.time_ms
            is_recent = min(abs(age_ms), abs(now * 1000 - extent.time_ms)) < RECENT_MS
            factor = RECENT_FACTOR if is_recent else 1
            is_spared = number >= fresh and part is self._parts[-1]
            is_large = left > factor * self._max_bytes and not is_spared
            gives_way = needs_space and number < fresh
            if not (is_large or gives_way or age_ms > self._longest_ms):
                return
            yield extent.last
