"""`Expiry`: on the leader, expires the direct leases that a majority no longer renews.

The first question only prevents a needless close, for example if the holder cannot reach the leader
but does reach a majority. Safety depends on the second one: see raftd.node.sessions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

import trio

from raftd.errors import CallFailed
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.requests.lease_times import SLEWED_CLOCK_ERROR, margin, tick
from raftd.node.sessions.ballot import Ballot
from raftd.node.sessions.renewals import Renewals
from raftd.raft import raft as algorithm
from raftd.raft.state import LEADER
from raftd.state_machine.kv.commands import LeaseEnd, LeaseExpire
from raftd.state_machine.kv.queries import Lease
from raftd.wire.client_messages import SessionsAction

LOOK_INTERVAL = 0.5
"""The most seconds between two checks. It is less than the shortest TTL of a new lease."""
MAX_ENDED = 1000
"""The most leases in one question and one entry."""


def limit(lease: Lease) -> float:
    """Return the seconds without a renewal after which a voter reports the lease as overdue."""
    return lease.ttl_ms / 1000 * (1 + SLEWED_CLOCK_ERROR) + margin(lease.ttl_ms, is_direct=True)


class Expiry:
    """Expires overdue leases. `append` adds a command to this node's log and returns its index."""

    def __init__(
        self,
        core: Core,
        applier: Applier,
        renewals: Renewals,
        append: Callable[[LeaseExpire | LeaseEnd], int],
    ) -> None:
        self._core = core
        self._state = core.state
        self._applier = applier
        self._renewals = renewals
        self._voter = renewals.voter
        self._append = append
        self._postponed: dict[int, float] = {}
        """When to ask again about leases that other voters have renewed later than this one."""

    async def run(self) -> None:
        while True:
            if self._state.role is not LEADER:
                await self._core.roles_changed.park()
            elif not self._voter.leases:
                await self._voter.refreshed.park()
            else:
                with suppress(CallFailed, algorithm.Busy, algorithm.NotLeader):
                    await self._look()

    async def _look(self) -> None:
        """Expire the leases that are overdue by this node's own notes, or wait for the next one."""
        now = trio.current_time()
        self._postponed = {id_: time for id_, time in self._postponed.items() if time > now}
        left = {
            id_: max(limit(lease) - self._voter.age(id_, now), self._postponed.get(id_, now) - now)
            for id_, lease in self._voter.leases.items()
        }
        due = [id_ for id_, seconds in left.items() if seconds <= 0][:MAX_ENDED]
        if not due:
            await trio.sleep(max(0.001, min(LOOK_INTERVAL, *left.values())))
            return
        for lease in self._leases(due):
            self._postponed[lease.id] = now + tick(lease.ttl_ms) / 2
        still_open = [each for each in self._leases(due) if not each.closed]
        if overdue := await self._overdue("ask", still_open):
            await self._commit(LeaseExpire(tuple(each.id for each in overdue)))
        closed = [each for each in self._leases(due) if each.closed]
        if overdue := await self._overdue("refuse", closed):
            ended = tuple((each.id, each.granted) for each in overdue)
            await self._commit(LeaseEnd(self._state.current_term, ended))

    def _leases(self, ids: Iterable[int]) -> list[Lease]:
        """Return the leases that still exist. If one is closed, a committed entry has closed it."""
        return [self._voter.leases[id_] for id_ in ids if id_ in self._voter.leases]

    async def _commit(self, command: LeaseExpire | LeaseEnd) -> None:
        """Append the command, and wait until its effect is visible or the term has changed."""
        term, index = self._state.current_term, self._append(command)
        while self._state.current_term == term and self._applier.applied_index < index:
            await self._core.progressed.park()
        await self._voter.refresh()

    async def _overdue(self, action: SessionsAction, leases: list[Lease]) -> list[Lease]:
        """Return the leases that a majority of the voters has not renewed within their limit."""
        if not leases:
            return []
        ballot = self._renewals.send(action, (each.id for each in leases))

        def overdue() -> list[Lease]:
            return [each for at, each in enumerate(leases) if _is_overdue(ballot, at, each)]

        await ballot.until(ballot.has_majority)
        now, responses = trio.current_time(), ballot.responses
        for at, lease in enumerate(leases):
            left = (limit(lease) - response.ages_ms[at] / 1000 for response in responses)
            if soonest := min((seconds for seconds in left if seconds > 0), default=0):
                self._postponed[lease.id] = now + min(soonest, LOOK_INTERVAL)
        again = min(min(self._postponed[each.id], now + tick(each.ttl_ms) / 2) for each in leases)
        with trio.move_on_at(again):  # a dead voter never responds
            await ballot.until(lambda: len(overdue()) == len(leases))
        return overdue()


def _is_overdue(ballot: Ballot, position: int, lease: Lease) -> bool:
    return ballot.has_majority(lambda response: response.ages_ms[position] >= limit(lease) * 1000)
