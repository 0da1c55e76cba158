"""`Degradation` replaces a leader whose heartbeats succeed, but that makes little or no progress.

A healthy cluster sends no messages for this. The leader becomes suspicious if it does not commit,
if its disk is slow, or if a follower complains (raftd.node.peers.contacts). It then compares itself
with the other voters (speeds.py), and steps down only if one of them would do much better. So
nothing happens when all nodes are equally slow. raftd.node.backoff keeps it from coming back.

Times in constants are multiples of the longest election timeout.
"""

from __future__ import annotations

import logging
import math
from contextlib import suppress
from functools import partial
from typing import Literal, NamedTuple

import trio

from raftd.journal import events
from raftd.node.admin import speeds
from raftd.node.admin.poll import poll
from raftd.node.admin.speeds import FACTOR, Speeds
from raftd.node.core import Core
from raftd.node.lag import Lag
from raftd.node.peers.peers import Peers
from raftd.quantities import duration
from raftd.raft import quorum
from raftd.raft.raft import Busy, NotLeader, TransferRefused
from raftd.raft.state import LEADER

log = logging.getLogger("raftd.node")

STALLED = 2
"""A leader that has committed nothing for so long may step down."""
SUSTAINED = 3
"""A leader must be much slower than another voter for so long before it transfers leadership."""
MAX_PAUSE = 10
"""The longest time between two comparisons while a suspicion lasts."""
ENTRY_COST_BYTES = 512
"""In a backlog, each entry counts as this many extra bytes, for the CPU time that it needs."""

Reason = Literal["no-progress", "slow"]


class _Suspicion(NamedTuple):
    """When one source first and last reported this leader as slow, in trio's seconds."""

    first: float
    last: float


class Degradation:
    def __init__(self, core: Core, peers: Peers, lag: Lag) -> None:
        self._core = core
        self._state = core.state
        self._health = core.health
        self._peers = peers
        self._lag = lag
        self._timeout = core.settings.raft.election_timeout[1]
        self._noticeable = speeds.noticeable(core.settings.raft)
        self._suspicions: dict[str, _Suspicion] = {}
        self._compared_at = -math.inf
        self._slow_since = math.inf
        """Since when the comparisons have found a much quicker voter."""
        self._slow_index = 0
        """The commit index at that time. A successor must have applied it."""
        self._was_slow = False
        """Whether the last comparison found a much quicker voter."""

    def suspect(self, source: str) -> None:
        """Record that `source`, which is a follower or a local symptom, finds this leader slow."""
        now, known = trio.current_time(), self._suspicions.get(source)
        goes_on = known is not None and now - known.last <= SUSTAINED * self._timeout
        self._suspicions[source] = _Suspicion(known.first if known and goes_on else now, now)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_terms)
            nursery.start_soon(self._watch_disk)
            nursery.start_soon(self._watch_speed)

    async def _follow_terms(self) -> None:
        """Count the terms that this node loses, and let its back-off expire."""
        core, state, backoff = self._core, self._state, self._health.backoff
        while True:
            led = state.current_term if self._may_step_down else 0
            with trio.move_on_at(backoff.until if backoff.is_active else math.inf):
                await core.roles_changed.park()
            if led and (state.role is not LEADER or state.current_term != led):
                self._lost_leadership()
            if state.leader is not None:
                backoff.leader_elected(is_other=state.leader != state.name)
            if not self._may_step_down:
                self._suspicions, self._slow_since = {}, math.inf
            self._health.update()

    def _lost_leadership(self) -> None:
        """Record the loss. A leader on a lossy link may lose its quorum before it has been slow for
        long, so that case begins a back-off immediately."""
        if self._slow_since < math.inf:
            self._health.backoff.begin("it lost leadership while another voter was much quicker")
        else:
            self._health.backoff.lost_leadership()

    async def _watch_disk(self) -> None:
        """Resign if the disk hangs. This is a separate task, because a speed comparison can take
        several election timeouts."""
        while True:
            await self._next_check()
            if self._may_step_down and self._health.is_stalled:
                await self._resign_if_hung()

    async def _watch_speed(self) -> None:
        while True:
            await self._next_check()
            if self._may_step_down and self._is_comparison_due():
                await self._compare()

    async def _next_check(self) -> None:
        while self._state.role is not LEADER:
            await self._core.roles_changed.park()
        interval = self._core.settings.raft.election_timeout[0] / 4
        await self._core.scheduler.within(interval)

    @property
    def _may_step_down(self) -> bool:
        return self._state.role is LEADER and self._state.transfer is None

    @property
    def _voters(self) -> list[str]:
        return [name for name in self._state.peers if self._state.configuration.is_voter(name)]

    async def _resign_if_hung(self) -> None:
        """Resign, unless so many other disks hang that nobody could be elected. In that case this
        leader can at least serve reads and keep leases alive."""
        able = set(self._voters) - await self._hung_voters()
        members = self._state.configuration
        if self._health.is_stalled and quorum.has_majority(members, able.__contains__):
            self._core.raft.set_may_lead(False)

    async def _hung_voters(self) -> set[str]:
        """Return the voters that report a disk that is no better than this node's. Silence proves
        nothing, because a voter that this node cannot reach may still elect another leader."""
        reports = await poll(self._peers, self._voters, self._timeout / 4)
        return {
            name
            for name, report in reports.items()
            if report.problem or FACTOR * report.last_save_ms / 1000 >= self._health.last_save_s
        }

    def _is_comparison_due(self) -> bool:
        """Return whether to compare the voters now. The interval doubles while comparisons find no
        better voter."""
        if self._lag.uncommitted_s >= self._timeout:
            self.suspect("no commits")
        if self._has_slow_disk:
            self.suspect("slow disk")
        before, now = self._compared_at, trio.current_time()
        if self._slow_since < math.inf:
            return now - before >= self._timeout / 2
        return any(
            last > before and now - before >= min(before - first, MAX_PAUSE * self._timeout)
            for first, last in self._suspicions.values()
        )

    @property
    def _has_slow_disk(self) -> bool:
        is_busy = self._health.saves_within(SUSTAINED * self._timeout) > 1
        return is_busy and self._health.typical_save_s >= self._noticeable

    async def _compare(self) -> None:
        state, term = self._state, self._state.current_term
        began, committed = trio.current_time(), state.commit_index
        found = await speeds.measure(self._core, self._peers, self._voters)
        self._compared_at = began
        if not self._may_step_down or state.current_term != term or not found.reports:
            return
        if self._resign_if_stalled(found):
            return
        better = self._faster_voters(found)
        if not better:  # one exception is tolerated, because packet loss and stops are irregular
            self._slow_since = self._slow_since if self._was_slow else math.inf
        elif self._slow_since == math.inf:
            self._slow_since, self._slow_index = began, committed
        else:
            self._resign_if_slow(found, better, began - self._slow_since)
        self._was_slow = bool(better)

    def _faster_voters(self, found: Speeds) -> list[str]:
        own = found.commit_time(self._state.name)
        is_idle_disk = own <= self._health.typical_save_s and not self._has_slow_disk
        if own < self._noticeable or is_idle_disk:
            return []
        time_of = partial(found.commit_time, backlog_bytes=self._backlog)
        return [name for name in found.reports if FACTOR * time_of(name) < own]

    def _resign_if_slow(self, found: Speeds, better: list[str], slow_s: float) -> None:
        able = [name for name in better if found.reports[name].applied_index >= self._slow_index]
        if name := self._successor(found, able, slow_s / SUSTAINED):
            own, other = found.commit_time(self._state.name), found.commit_time(name)
            part = "disk" if own <= self._health.typical_save_s else "network or process"
            cause = f"its {part} is slow: a commit took {_time(own)}"
            self._step_down(name, "slow", f"{cause}, and would take {_time(other)} with {name}")

    def _resign_if_stalled(self, found: Speeds) -> bool:
        """Step down if nothing commits and another voter would do better. Returns whether it did.

        The others must form a majority without this node, because its longer log makes it refuse
        them its vote."""
        own = self._state.name
        waited = self._lag.uncommitted_s

        def time_of(name: str) -> float:
            return found.commit_time(name, backlog_bytes=self._backlog, without=own)

        better = [name for name in found.reports if FACTOR * time_of(name) < waited]
        name = self._successor(found, better, waited / STALLED)
        if name is None:
            return False
        cause = f"it could not commit for {_time(waited)}, although its heartbeats were answered"
        lost = [peer for peer in sorted(found.reports) if found.has_failed(own, peer)]
        if lost:
            cause += f": large messages to {', '.join(lost)} are lost; compare the MTUs"
        self._step_down(name, "no-progress", cause)
        return True

    @property
    def _backlog(self) -> int:
        """The bytes that a successor would have to send, too. A busy leader is not degraded."""
        state = self._state
        entries = state.log.last_index - state.commit_index
        size = state.uncommitted_bytes + entries * ENTRY_COST_BYTES
        return min(size, self._core.settings.entry_bytes)

    def _successor(self, found: Speeds, better: list[str], evidence_s: float) -> str | None:
        """Return the best of these voters for which there is enough evidence: one election timeout,
        and twice as much for each recent failure of that voter."""
        reports = [found.reports[name] for name in better]
        eligible = [each for each in reports if evidence_s >= self._timeout * 2**each.failures]
        ranked = [(-each.failures, each.rank, each.last_index, each.name) for each in eligible]
        return max(ranked)[-1] if ranked else None

    def _step_down(self, successor: str, reason: Reason, cause: str) -> None:
        """Transfer leadership and back off. This node resigns even if the transfer times out."""
        with suppress(NotLeader, Busy, TransferRefused):
            self._core.raft.transfer_leadership(successor, reason, resign=True)
            about = events.fields(term=self._state.current_term, peer=successor)
            log.warning("%s is stepping down because %s", self._state.name, cause, extra=about)
            self._health.backoff.begin(cause)


def _time(seconds: float) -> str:
    if seconds == math.inf:
        return "too long"
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else duration(int(seconds * 1000))
