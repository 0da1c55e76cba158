"""Trims the key history: the leader proposes to delete versions beyond the age or size limit.

The command is in the log, so all nodes delete the same versions. Each command deletes only a few,
and pauses between commands leave time for clients. The pauses shrink if the history grows faster
than it is trimmed.

While disk space is short, history that is older than GRACE_S also gives way, but only if that gives
writes clearly more room, and only as much of it as is needed for that.
"""

from __future__ import annotations

import logging
import math
import os
from bisect import bisect, bisect_left
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

import msgspec
import trio

from raftd.errors import CallFailed
from raftd.node.core import Core
from raftd.node.events.recorder import Recorder
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.node.space.guard import SpaceGuard
from raftd.quantities import size
from raftd.raft.state import Role
from raftd.state_machine.kv.commands import Trim, encode
from raftd.state_machine.kv.queries import Extent, Latest, Span, Trimmed, decode_answer

log = logging.getLogger("raftd.node")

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
EPISODE_S = 60.0
"""Trimming for space is recorded again only after a pause of this length."""
_SMALL_PART_BYTES = 4096
_OVERDRAFT_STEPS = 1024
"""Trimming for updates and locks waits until it frees this fraction of the margin."""


class _Part(msgspec.Struct, frozen=True, gc=False):
    """One step of the history, with the running totals of bytes before it."""

    extent: Extent
    measured_at: float
    written: int
    retained: int
    freed: int

    @property
    def freed_after(self) -> int:
        return self.freed + self.extent.freed_bytes


class Trimming:
    """Trims the history while this node is the leader."""

    def __init__(
        self, core: Core, reads: Reads, writes: Writes, space: SpaceGuard, recorder: Recorder
    ) -> None:
        settings = core.settings
        self._state = core.state
        self._machine = core.machine
        self._clock = core.clock
        self._reads = reads
        self._writes = writes
        self._space = space
        self._recorder = recorder
        self._max_bytes = settings.history_bytes
        self._longest_ms = int(settings.history_age * 1000)
        self._step = self._max_bytes // _STEPS, self._longest_ms // _STEPS
        self._parts: deque[_Part] = deque()
        """The history, divided into parts of one step each, oldest first."""
        self._written = self._retained = self._freed = 0
        """The running totals of bytes after the last part."""
        self._seen = -1
        """The applied index at the last measurement."""
        self._short_since = math.inf
        self._gives_way_to = 0
        """The revision up to which the history is trimmed for space."""
        self._gave_way_at = -math.inf
        self._trimmed_index = 0
        """The applied index after the last step. Earlier measurements of the room are outdated."""

    @property
    def old_versions_bytes(self) -> int:
        """How much the store would shrink without any history. Only the leader knows that."""
        return self._freed - self._parts[0].freed if self._parts else 0

    async def run(self) -> None:
        while True:
            await trio.sleep(POLL_INTERVAL)
            if self._state.role is Role.LEADER:
                with suppress(CallFailed):  # the next check retries
                    await self._poll()
            else:
                self._parts.clear()
                self._seen = -1
                self._short_since = math.inf
                self._gives_way_to = 0

    async def _poll(self) -> None:
        next_check = -math.inf
        while self._state.role is Role.LEADER:
            began, applied = trio.current_time(), self._machine.last_applied
            if began >= next_check and applied != self._seen:
                await self._measure()
                self._seen, next_check = applied, trio.current_time() + POLL_INTERVAL
            await self._plan_for_space()
            # A deletion does not make the store grow, so only writes are a reason to hurry.
            growth = min(self._sizes_from(0))
            behind = max(0.0, growth / (RECENT_FACTOR * self._max_bytes or 1) - 1) / SLACK
            due = [*islice(self._due(), min(_MAX_STEPS, 1 + int(behind)))]
            if not due:
                return
            await self._writes.propose(encode(Trim(due[-1])), uid=os.geteuid(), timeout=_TIMEOUT)
            self._trimmed_index = self._machine.last_applied
            for _ in due:
                self._parts.popleft()
            await trio.sleep(max(0.0, began + STEP_INTERVAL * (1 - behind) - trio.current_time()))

    async def _measure(self) -> None:
        """Add new history to `_parts`. The last part is measured again: it may have grown."""
        # A part that keeps growing stays fresh, and would keep its space.
        may_grow = self._parts and (
            self._parts[-1].extent.freed_bytes < _SMALL_PART_BYTES or not self._space.is_short
        )
        known = self._parts.pop() if may_grow else None
        if known:
            self._written, self._retained = known.written, known.retained
            self._freed = known.freed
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
            self._parts.append(_Part(extent, since, self._written, self._retained, self._freed))
            self._written += extent.written_bytes
            self._retained += extent.retained_bytes
            self._freed += extent.freed_bytes

    async def _plan_for_space(self) -> None:
        """Decide up to which revision the history gives way to a shortage of disk space."""
        now = trio.current_time()
        if not self._space.is_short:
            self._short_since = math.inf
            self._gives_way_to = 0
            return
        self._short_since = min(self._short_since, now)
        if not self._parts or self._parts[0].extent.last <= self._gives_way_to:
            return
        await self._forget_trimmed()
        old = self._old_parts()
        if not old or not self._space.is_short:
            return
        available_bytes = self._parts[old - 1].freed_after - self._parts[0].freed
        wanted_bytes = self._wanted_bytes(available_bytes)
        # A shortage that the recent writes do not explain may pass, like that of a temporary file.
        recent_bytes, _ = self._sizes_from(old)
        is_lasting = now - self._short_since >= GRACE_S or recent_bytes >= wanted_bytes
        if wanted_bytes and is_lasting:
            goal_bytes = self._parts[0].freed + wanted_bytes
            last = bisect_left(self._parts, goal_bytes, key=lambda part: part.freed_after)
            self._give_way_to(self._parts[last])

    def _wanted_bytes(self, available_bytes: int) -> int:
        """Return how much to free, or 0 if `available_bytes` would make no real difference."""
        excess_bytes = self._space.excess_bytes(self._trimmed_index)
        if not excess_bytes or available_bytes >= excess_bytes:
            return excess_bytes
        least_bytes = self._space.ledger.margin_bytes // _OVERDRAFT_STEPS
        if available_bytes < least_bytes:
            return 0
        return min(available_bytes, self._space.overdraft_bytes)

    def _give_way_to(self, part: _Part) -> None:
        self._gives_way_to = part.extent.last
        now = trio.current_time()
        if now - self._gave_way_at > EPISODE_S:
            freed = size(part.freed_after - self._parts[0].freed)
            text = f"first up to revision {part.extent.last}, which frees {freed}"
            log.warning("trimming the key history for lack of disk space: %s", text)
            self._recorder.trimmed(text)
        self._gave_way_at = now

    async def _forget_trimmed(self) -> None:
        """Drop the parts that an administrator or a client has trimmed. They free nothing."""
        answer = await self._reads.read(encode(Latest(0)), stale=True, timeout=_TIMEOUT)
        trimmed = decode_answer(answer)
        first = trimmed.first if isinstance(trimmed, Trimmed) else 0
        while self._parts and self._parts[0].extent.last <= first:
            self._parts.popleft()

    def _old_parts(self) -> int:
        """Return the number of parts that are older than GRACE_S."""
        return bisect(self._parts, trio.current_time() - GRACE_S, key=lambda p: p.measured_at)

    def _sizes_from(self, number: int) -> tuple[int, int]:
        """Return the written and the retained bytes of the parts from this one to the last."""
        if number == len(self._parts):
            return 0, 0
        part = self._parts[number]
        return self._written - part.written, self._retained - part.retained

    def _due(self) -> Iterator[int]:
        """Yield the revisions up to which the history must be trimmed, one for each step. An age
        counts only as far as a majority's clocks agree on it."""
        fresh = self._old_parts()
        now, reached = self._clock.now(), self._clock.reached()
        for number, part in enumerate(self._parts):
            extent = part.extent
            written, retained = self._sizes_from(max(number, fresh))
            left = self._retained - part.retained - max(0, retained - written)
            age_ms = 0 if reached is None else reached * 1000 - extent.time_ms
            is_recent = min(abs(age_ms), abs(now * 1000 - extent.time_ms)) < RECENT_MS
            factor = RECENT_FACTOR if is_recent else 1
            is_spared = number >= fresh and part is self._parts[-1]
            is_large = left > factor * self._max_bytes and not is_spared
            gives_way = extent.last <= self._gives_way_to
            if not (is_large or gives_way or age_ms > self._longest_ms):
                return
            yield extent.last
