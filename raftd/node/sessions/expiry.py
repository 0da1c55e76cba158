"""`Expiry`: on the leader, expires the direct leases that a majority no longer renews.

The first question only prevents a needless close, for example if the holder cannot reach the leader
but does reach a majority. Safety depends on the second one: see raftd.node.sessions.

After an outage of all hosts, a leader finds every lease overdue, although the holders' renewals are
about to arrive. A holder therefore has a head start of three ticks after the first question about
its silence. That delays only a leader that is new or was paused, because any other leader has been
asking for much longer. If a voter already remembers the silence (evidence.py), the holder has had
its head start, so leaders that keep crashing cannot postpone a failover.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

import trio

from raftd.errors import CallFailed, NoQuorum
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.requests.lease_times import GRACE, SLEWED_CLOCK_ERROR, margin, tick
from raftd.node.sessions.ballot import Ballot
from raftd.node.sessions.evidence import silence_in
from raftd.node.sessions.renewals import CALL_TIMEOUT, Renewals
from raftd.node.sessions.voter import READ_A_SECOND
from raftd.raft import raft as algorithm
from raftd.raft.state import LEADER
from raftd.state_machine.kv.commands import LeaseEnd, LeaseExpire
from raftd.state_machine.kv.queries import Lease
from raftd.wire.client_messages import SessionsAction, SessionsRequest

POLL_INTERVAL = 0.5
"""The most seconds between two checks. It is less than the shortest TTL of a new lease."""
MAX_ENDED = 1000
"""The most leases in one question and one entry."""
HEAD_START_TICKS = 3


def limit(lease: Lease) -> float:
    """Return the seconds without a renewal after which a voter reports the lease as overdue."""
    return lease.ttl_ms / 1000 * (1 + SLEWED_CLOCK_ERROR) + margin(lease.ttl_ms, is_direct=True)


def late(lease: Lease) -> float:
    """Return the seconds without a renewal after which the holder has missed at least one."""
    return lease.ttl_ms / 1000 / 3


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
        """When to ask again about leases that were not overdue on a majority."""
        self._head_starts: dict[int, float] = {}
        """For leases that are late: until when this leader does not close them."""

    async def run(self) -> None:
        while True:
            if self._state.role is not LEADER:
                self._head_starts.clear()
                await self._core.roles_changed.park()
            elif not self._voter.leases:
                await self._voter.refreshed.park()
            else:
                with suppress(CallFailed, algorithm.Busy, algorithm.NotLeader):
                    await self._poll()

    async def _poll(self) -> None:
        """Ask about the leases that are late by this node's own notes, or wait for the next one."""
        now = trio.current_time()
        self._postponed = {id_: time for id_, time in self._postponed.items() if time > now}
        left = {
            id_: max(self._until_late(lease, now), self._postponed.get(id_, now) - now)
            for id_, lease in self._voter.leases.items()
        }
        self._head_starts = {
            lease.id: self._head_starts[lease.id]
            for lease in self._leases(self._head_starts)
            if self._until_late(lease, now) <= 0
        }
        due = [id_ for id_, seconds in left.items() if seconds <= 0][:MAX_ENDED]
        if not due:
            await trio.sleep(max(0.001, min(POLL_INTERVAL, *left.values())))
            return
        for lease in self._leases(due):
            self._postponed[lease.id] = now + tick(lease.ttl_ms) / 2
        still_open = [lease for lease in self._leases(due) if not lease.closed]
        overdue = await self._overdue("ask", still_open)
        # `now` is from before the question, so only a question after the head start counts.
        if ids := [lease.id for lease in overdue if self._head_starts.get(lease.id, now) <= now]:
            await self._commit(LeaseExpire(tuple(ids)))
        closed = [lease for lease in self._leases(due) if lease.closed]
        if overdue := await self._overdue("refuse", closed):
            ended = tuple((lease.id, lease.granted) for lease in overdue)
            await self._commit(LeaseEnd(self._state.current_term, ended))

    def _until_late(self, lease: Lease, now: float) -> float:
        """Return the seconds until the voters must be asked. If a silence has ended, they are asked
        once more, so that they forget it."""
        if lease.id in self._voter.evidence.silences:
            return 0
        return late(lease) - self._voter.heard_age(lease.id, now)

    def _leases(self, ids: Iterable[int]) -> list[Lease]:
        """Return the leases that still exist. If one is closed, a committed entry has closed it."""
        return [self._voter.leases[id_] for id_ in ids if id_ in self._voter.leases]

    async def _commit(self, command: LeaseExpire | LeaseEnd) -> None:
        """Append the command, and wait until its effect is visible or the term has changed."""
        term = self._state.current_term
        index = self._append(command)
        while self._state.current_term == term and self._applier.applied_index < index:
            await self._core.progressed.park()
        await self._voter.refresh()

    async def _overdue(self, action: SessionsAction, leases: list[Lease]) -> list[Lease]:
        """Return the leases that a majority of the voters has not renewed within their limit."""
        if not leases:
            return []
        ballot = await self._ask(action, leases)
        now = trio.current_time()
        judge = self._until_close if action == "ask" else self._until_end
        left = judge(ballot, leases)
        interval = max(POLL_INTERVAL, len(self._voter.leases) / READ_A_SECOND)
        # The leases that only some voters report as overdue, by their position in the question.
        # A response that is still on its way can complete a majority for them.
        disputed: dict[int, Lease] = {}
        for at, lease in enumerate(leases):
            if left[at] <= 0:
                continue
            ages = [response.ages_ms[at] / 1000 for response in ballot.responses]
            waits = [limit(lease) - age for age in ages]
            soonest = min(interval, left[at], *(wait for wait in waits if wait > 0))
            self._postponed[lease.id] = now + max(0.001, soonest)  # ages are in whole ms
            if min(waits) <= 0:
                disputed[at] = lease

        def confirmed() -> list[Lease]:
            return [lease for at, lease in disputed.items() if _is_overdue(ballot, at, lease)]

        # A dead voter never responds, so the wait ends when the next question is due.
        next_question_at = min(
            min(self._postponed[lease.id], now + tick(lease.ttl_ms) / 2) for lease in leases
        )
        with trio.move_on_at(next_question_at):
            await ballot.until(lambda: len(confirmed()) == len(disputed))
        overdue = [lease for at, lease in enumerate(leases) if left[at] <= 0]
        return overdue + confirmed()

    async def _ask(self, action: SessionsAction, leases: list[Lease]) -> Ballot:
        """Return a majority's responses. The question is repeated, so that a voter that was
        restarting is asked again before the call to a dead voter times out. Raises NoQuorum."""
        ballots = []
        with trio.move_on_after(CALL_TIMEOUT):
            while self._state.role is LEADER:
                latest = self._renewals.send(action, (lease.id for lease in leases))
                ballots.append(latest)
                with trio.move_on_after(POLL_INTERVAL) as waiting:
                    await latest.until(latest.has_majority)
                for ballot in reversed(ballots):
                    if ballot.has_majority():
                        return ballot
                if not waiting.cancelled_caught:
                    break
        raise NoQuorum("cannot reach a majority of the voters")

    def _until_close(self, ballot: Ballot, leases: list[Lease]) -> list[float]:
        """Return the seconds until each lease may be closed, and tell the voters the silences. A
        restarted voter may have promised the grace period, so a silence must outlast that too."""
        responses = ballot.responses
        silences = []
        left = []
        for at, lease in enumerate(leases):
            silence_ms = silence_in(responses, at, late(lease) * 1000)
            is_remembered = any(response.silences_ms[at] for response in responses)
            if not is_remembered:
                ends_at = trio.current_time() + HEAD_START_TICKS * tick(lease.ttl_ms)
                self._head_starts.setdefault(lease.id, ends_at)
            # A silence of 0 is sent too if a voter remembers an earlier one, which it then forgets.
            if silence_ms or is_remembered:
                silences.append((lease.id, silence_ms))
            enough = max(limit(lease), lease.ttl_ms / 1000 + GRACE)
            left.append(0 if _is_overdue(ballot, at, lease) else enough - silence_ms / 1000)
        if silences:
            index = self._applier.applied_index
            self._renewals.to_voters(SessionsRequest("list", index, silences_ms=(*silences,)))
        return left

    def _until_end(self, ballot: Ballot, leases: list[Lease]) -> list[float]:
        """Return the seconds until each lease may end, and tell the voters the final ages."""
        ages_ms = {}
        for at, lease in enumerate(leases):
            age_ms = ballot.age_ms(at)
            # A restarted voter reports a low age, but a final age from before remains valid.
            for response in ballot.responses:
                final_age_ms = response.final_ages_ms[at]
                if final_age_ms is not None:
                    age_ms = max(age_ms, final_age_ms)
            ages_ms[lease.id] = age_ms
        index = self._applier.applied_index
        request = SessionsRequest("list", index, final_ages_ms=tuple(ages_ms.items()))
        self._renewals.to_voters(request)
        return [limit(lease) - ages_ms[lease.id] / 1000 for lease in leases]


def _is_overdue(ballot: Ballot, position: int, lease: Lease) -> bool:
    return ballot.has_majority(lambda response: response.ages_ms[position] >= limit(lease) * 1000)
