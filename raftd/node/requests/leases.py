"""Renews leases, and expires those that nobody has kept alive. Only the leader tracks their time.

The leader starts counting when it has applied the first entry of its term, and gives every lease
its full TTL again. It discards all times when it loses leadership. As a result, a lease can expire
later than promised, but never earlier:

* A holder relies on its lease for one TTL after it *sent* the newest keep-alive that was answered.
  The leader counts from when it *received* that, and waits for 1 % and 1 s more. With a TTL under
  7 s, that second shrinks in proportion. `until_ms` is 10 % earlier, to allow for slewed clocks.
* The leader responds when a majority has confirmed, after the keep-alive was sent, that it is still
  the leader. Every later leader therefore starts counting after the keep-alive was sent.
* The entry that expires a lease takes effect only in the term of the leader that proposed it.

If every new leader granted the full TTL again, a lease of several days might never expire. To
prevent this, the replicated state stores the age of long leases. The leader records it once a
minute, more often early in its term, and whenever such a lease is kept alive.

Direct leases have other rules (raftd.node.sessions). If a client sends an explicit keep-alive for
one, the leader checks it like any other, and then has the voters renew the lease.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import TypeVar

import trio

from raftd.errors import CallFailed, Code, NoQuorum, Refused
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.keep_alives import KeepAlives
from raftd.node.requests.lease_times import LeaseTimes, founding_wait, is_long
from raftd.node.requests.peer_calls import at_known_leader, at_leader, attempt
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.node.sessions.renewals import Renewals
from raftd.raft import raft as algorithm
from raftd.raft.state import LEADER
from raftd.scheduler.future import Future
from raftd.state_machine.kv import commands, guards, queries
from raftd.state_machine.kv.commands import LeaseAge, LeaseEnd, LeaseExpire
from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.kv.queries import Lease, LeasesFound
from raftd.wire.client_messages import (
    AgeRequest,
    AgeResponse,
    KeepAliveRequest,
    KeepAliveResponse,
)

T = TypeVar("T")

POLL_INTERVAL = 1.0
"""The most seconds between two checks for expired leases."""
MAX_IN_ENTRY = 1000
"""The most leases in one entry."""
MAX_ENDED = 2000
"""The most leases that expire in one check. Deleting them and their keys blocks each node for about
70 ms."""
_TIMEOUT = 5.0


class Leases:
    def __init__(
        self,
        core: Core,
        applier: Applier,
        reads: Reads,
        writes: Writes,
        peers: Peers,
        renewals: Renewals,
    ) -> None:
        self._core = core
        self._state = core.state
        self._applier = applier
        self._reads = reads
        self._writes = writes
        self._peers = peers
        self._renewals = renewals
        self._keep_alives = KeepAlives(core.scheduler)
        self._times: LeaseTimes | None = None
        """`None` unless this node is the leader."""
        self._old_cluster_until = -math.inf
        """Until when somebody may rely on a lease of the cluster that this one replaces."""

    def keep_alive(
        self,
        ids: Iterable[int],
        timeout: float,
        client: str = "",
        entry_revision: int = 0,
        *,
        has_long: bool = False,
    ) -> Future[KeepAliveResponse]:
        """Tell the leader that these leases are still needed. If this fails, nobody may rely on
        them for longer than before. It fails with Refused if the entry of the remote `client` no
        longer has `entry_revision`.

        A request that `has_long` leases waits for a commit, so others never queue behind it. Nor do
        they queue behind the requests to an earlier leader."""
        key = self._state.current_term, client, entry_revision, has_long
        send = partial(self._send_keep_alive, client, entry_revision)
        return self._keep_alives.add(key, send, tuple(ids), timeout)

    def renew_direct(
        self, ids: Iterable[int], timeout: float, *, grace: bool = False
    ) -> Future[KeepAliveResponse]:
        """Renew direct leases at a client's request. These renewals are merged, so that a flood of
        them cannot delay the regular renewals of sessions."""
        send = partial(self._renewals.renew, grace=grace)
        return self._keep_alives.add(grace, send, tuple(ids), timeout)

    def _send_keep_alive(
        self, client: str, entry_revision: int, ids: tuple[int, ...], timeout: float
    ) -> Future[KeepAliveResponse]:
        witness = self._core.raft.witness()
        timeout_ms = int(timeout * 1000)
        request = KeepAliveRequest(
            ids, timeout_ms, witness.term, witness.saved_index, client, entry_revision
        )
        return at_known_leader(
            self._core, self._peers, request, self.handle_keep_alive, KeepAliveResponse, timeout
        )

    async def age_ms(self, lease: Lease, timeout: float) -> int:
        """Return how much of the TTL has elapsed according to the leader. Raises CallFailed."""
        request = AgeRequest(lease.id, lease.granted)
        answer = await at_leader(
            self._core, self._peers, request, self.handle_age, AgeResponse, timeout
        )
        return lease.age_ms if answer.age_ms is None else answer.age_ms

    def wait_for_old_cluster(self) -> None:
        """Begin the wait after a restore again, because the old cluster can still renew leases."""
        self._old_cluster_until = trio.current_time() + founding_wait()

    @property
    def waits_for_old_cluster(self) -> bool:
        return trio.current_time() < self._old_cluster_until

    # ---- on the leader

    def restore_wait_ms(self) -> int:
        """Return for how long a restored cluster still grants no leases, or 0."""
        if self._times is None:
            return 0
        now = trio.current_time()
        return int(max(self._times.founding_left(now), self._old_cluster_until - now) * 1000)

    def handle_age(self, request: AgeRequest) -> Future[AgeResponse]:
        if (times := self._count()) is None:
            return Future.failed(NoQuorum(f"{self._state.name} is not the leader"))
        voter, now = self._renewals.voter, trio.current_time()
        if request.id in voter.leases:
            return Future.done(AgeResponse(max(0, int(voter.age(request.id, now) * 1000))))
        return Future.done(AgeResponse(times.age_ms(request.id, request.granted, now)))

    async def run(self) -> None:
        while True:
            await self._pause()
            times = self._count()
            if times is not None:
                with suppress(CallFailed, algorithm.Busy):  # the next check retries
                    await self._poll(times)

    async def _pause(self) -> None:
        """Wait for the next check. A new leader begins to count as soon as it may. Short election
        timeouts allow short leases, so it also looks for new ones more often."""
        seconds = min(POLL_INTERVAL, self._core.settings.raft.election_timeout[1] / 2)
        with trio.move_on_after(min(seconds, self._times.tick) if self._times else seconds):
            await self._core.roles_changed.park()
            if self._state.role is LEADER:
                await self._applier.when_applied(self._state.term_start_index)

    def _count(self) -> LeaseTimes | None:
        """Return the lease times of this term, or None if this node may not track them."""
        state = self._state
        if state.role is not LEADER:
            self._times = None
        elif self._times is None or self._times.term != state.current_term:
            may_count = self._applier.applied_index >= state.term_start_index
            now = trio.current_time()
            self._times = LeaseTimes(state.current_term, now) if may_count else None
        return self._times

    async def _poll(self, times: LeaseTimes) -> None:
        """Expire overdue leases. The leases are read again only if entries have been applied."""
        has_changed = self._applier.applied_index != times.applied_index
        if has_changed and times.may_learn(trio.current_time()):
            found = await self._find(None)
            if self._count() is not times:
                return
            times.learn(found, trio.current_time())
        now = trio.current_time()
        overdue = times.overdue(now)
        if self.waits_for_old_cluster:
            overdue = [lease for lease in overdue if lease.id != FOUNDING]
        for leases in _parts(overdue[:MAX_ENDED]):
            ended = tuple((lease.id, lease.granted) for lease in leases)
            times.ending(leases, self.append(LeaseEnd(times.term, ended)))
        for aged in _parts(times.ages(now)):
            ages = tuple((lease.id, lease.granted, age_ms) for lease, age_ms in aged)
            self.append(LeaseAge(times.term, ages))

    def handle_keep_alive(
        self, request: KeepAliveRequest, sender: str = ""
    ) -> Future[KeepAliveResponse]:
        """Renew leases, on the leader. Fails with NoQuorum if this node cannot confirm that it is
        the leader, which includes not having applied the first entry of its term in time."""
        return attempt(self._core, self._keep_alive, request, sender)

    async def _keep_alive(self, request: KeepAliveRequest, sender: str) -> KeepAliveResponse:
        with trio.move_on_after(request.timeout_ms / 1000):
            await self._applier.when_applied(self._state.term_start_index)
            times = self._count()
            if times is not None:
                return await self._confirm(times, request, sender)
        raise NoQuorum(f"{self._state.name} could not confirm in time that it is the leader")

    async def _confirm(
        self, times: LeaseTimes, request: KeepAliveRequest, sender: str
    ) -> KeepAliveResponse:
        """Renew the leases, and respond once a majority has confirmed that this node is the leader.
        Raises CallFailed."""
        read_index = await self._check_client(request, sender)
        times.renew(request.ids, trio.current_time())
        # `times` alone can answer for most leases. The others must be looked up in the state.
        uncertain = {id_ for id_ in request.ids if not times.is_alive(id_)}
        end_index = times.end_index(uncertain)
        may_lag = self._state.promised_index > self._state.commit_index
        if read_index is None:
            read_index = await self._ask_majority(request, sender, needs_index=bool(uncertain))
        if not uncertain:
            return KeepAliveResponse((), ())
        if may_lag:
            # A follower may already have committed a revocation, and reported it to a client.
            await self._applier.when_applied(read_index)
        # If the expiry of one of the leases is in the log, the response must reflect it.
        await self._applier.when_applied(end_index)
        return await self._renew_from_state(times, uncertain, read_index)

    async def _renew_from_state(
        self, times: LeaseTimes, ids: set[int], read_index: int
    ) -> KeepAliveResponse:
        """Look these leases up, and report which of them are gone or closed. Long leases are also
        renewed in the log, and direct leases by the voters. Raises CallFailed."""
        leases = await self._look_up(ids, read_index)
        long_leases = [lease for lease in leases if is_long(lease) and not lease.closed]
        if long_leases:
            await self._renew_long(times.term, long_leases)
            await self._applier.when_applied(read_index)
            leases = await self._look_up(ids, read_index)

        gone = ids - {lease.id for lease in leases}
        closed = [(lease.id, lease.closed) for lease in leases if lease.closed]
        alive = [lease for lease in leases if not lease.closed]
        direct_ids = [lease.id for lease in alive if lease.direct]
        if direct_ids:
            from_voters = await self._renewals.renew(direct_ids)
            gone = {*gone, *from_voters.gone}
            closed.extend(from_voters.closed)
        # A client can reuse an id that it has chosen, so the sender may know an outdated TTL.
        chosen = [(lease.id, lease.ttl_ms) for lease in alive if lease.id != lease.granted]
        return KeepAliveResponse(tuple(gone), tuple(closed), tuple(chosen))

    async def _check_client(self, request: KeepAliveRequest, sender: str) -> int | None:
        """Raise CallFailed unless the remote client, if there is one, still has the rights with
        which it was admitted. Returns the read index if a majority was asked for this."""
        if request.entry_revision is None:
            found_leases = await self._find(request.ids)
            if any(lease.client for lease in found_leases.leases):
                # A node of 0.7.0 repeats the request, with the revision once it has caught up.
                raise NoQuorum(f"{sender} has not applied feature level 4 yet")
        if not request.entry_revision:
            return None
        read_index = await self._ask_majority(request, sender, needs_index=True)
        await self._applier.when_applied(read_index)
        query = queries.encode(commands.Get(guards.entry_key(request.client)))
        found = queries.decode_items(await self._reads.read(query, stale=True, timeout=_TIMEOUT))
        if [item.modified for item in found.items] != [request.entry_revision]:
            raise Refused(guards.OUTDATED, code=Code.UNAVAILABLE)
        return read_index

    async def _ask_majority(
        self, request: KeepAliveRequest, sender: str, *, needs_index: bool
    ) -> int:
        """Return the read index once a majority has confirmed that this node is the leader."""
        confirmed = await self._reads.tickets.ask(request, sender, needs_index=needs_index)
        if confirmed.index is None:
            raise NoQuorum(f"{self._state.name} is no longer the leader")
        return confirmed.index

    async def _look_up(self, ids: Iterable[int], index: int) -> tuple[Lease, ...]:
        """Return the leases that exist. If one is missing, wait until `index` is applied and look
        again, because the lease may have been granted up to that entry."""
        wanted = tuple(ids)
        found = await self._find(wanted)
        if len(found.leases) < len(wanted):
            await self._applier.when_applied(index)
            found = await self._find(wanted)
        return found.leases

    async def _renew_long(self, term: int, leases: list[Lease]) -> None:
        """Write the renewal into the log, for the next leader. Returns when it is committed, which
        does not have to wait for this node's own disk."""
        for part in _parts(leases):
            ages = tuple((lease.id, lease.granted, 0) for lease in part)
            try:
                index = self.append(LeaseAge(term, ages))
            except (algorithm.Busy, algorithm.NotLeader) as error:
                raise NoQuorum(str(error)) from error
            while self._leads(term) and self._state.commit_index < index:
                await self._core.progressed.park()
            if not self._leads(term):
                # The entry at `index` may be another leader's.
                raise NoQuorum(f"{self._state.name} is no longer the leader")

    def _leads(self, term: int) -> bool:
        return self._state.role is LEADER and self._state.current_term == term

    async def _find(self, ids: tuple[int, ...] | None) -> LeasesFound:
        """Return the leases in this node's state."""
        query = queries.encode(queries.Leases(ids))
        answer = await self._reads.read(query, stale=True, timeout=_TIMEOUT)
        found: LeasesFound = queries.decode_answer(answer)
        return found

    def append(self, command: LeaseEnd | LeaseAge | LeaseExpire) -> int:
        """Append a command to this node's own log, and return its index. It is never forwarded:
        another leader knows other times. Raises Busy, NotLeader."""
        payload = self._writes.encode(commands.encode(command), os.geteuid())
        index, _ = self._core.raft.propose([payload])
        return index


def _parts(leases: list[T]) -> Iterable[list[T]]:
    return (leases[at : at + MAX_IN_ENTRY] for at in range(0, len(leases), MAX_IN_ENTRY))
