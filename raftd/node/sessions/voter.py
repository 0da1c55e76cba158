"""`Voter`: one voter's record of when it last renewed each direct lease.

Requests are answered from memory, so that a hanging disk does not delay them. A voter renews
nothing and reports no ages unless its copy of the leases is recent enough:

* After its start, it waits for one linearizable read. It may have refused a lease before. If it
  cannot call the leader, another node relays the read index (read_relay.py).
* It waits while its log has a change of voters that is newer than the copy. A committed change is
  in the logs of a majority, so the former voters cannot renew anything afterwards.

After its start and after a change of voters, it cannot know what was promised. It then assumes that
each existing lease has just been renewed with the grace period. evidence.py explains how a lease
expires although a voter keeps restarting.
"""

from __future__ import annotations

import math
from contextlib import suppress

import trio
from msgspec.structs import replace

from raftd.errors import EXPIRED, CallFailed, NoQuorum
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.requests.lease_times import GRACE, SLEWED_CLOCK_ERROR
from raftd.node.requests.reads import Reads
from raftd.node.sessions.evidence import MAX_GAP, Evidence
from raftd.raft.configuration import Configuration
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.queries import Lease, LeasesFound
from raftd.state_machine.state_hash import context_of
from raftd.wire.client_messages import RelayedRead, SessionsRequest, SessionsResponse, Voters

READ_TIMEOUT = 5.0
REFRESH_INTERVALS = (0.05, 1.0)
"""The minimum and maximum seconds between two reads of the leases, while entries are applied."""
READ_A_SECOND = 2000
"""How many leases are read in a second at most, within those intervals."""
_GRACE = GRACE * (1 + SLEWED_CLOCK_ERROR)
_QUERY = queries.encode(queries.DirectLeases())


def voters_of(members: Configuration) -> Voters:
    """Return both halves, with membership indexes, because a name can be used again."""
    return (
        tuple((name, members.since.get(name, 0)) for name in members.voters),
        tuple((name, members.since.get(name, 0)) for name in members.outgoing_voters),
    )


class Voter:
    """This node's copy of the direct leases, and their renewal times. Learners keep one too,
    because they can become voters at any time."""

    def __init__(self, core: Core, applier: Applier, reads: Reads) -> None:
        self._core = core
        self._state = core.state
        self._applier = applier
        self._reads = reads
        self.leases: dict[int, Lease] = {}
        """The direct leases as they were after the entry `_index`."""
        self._index = -1
        self._voters: Voters = (), ()
        """The voters after that entry."""
        self.first_lease = trio.Event()
        """Set when this node first knows of a direct lease."""
        self._has_started = False
        """Whether the copy is as new as a linearizable read made after this node's start."""
        self._first_read_index = math.inf
        """The lowest index of such a read, or infinity while there has been none."""
        self._waiting_since = -math.inf
        """When this voter began to wait for that read."""
        self._pause = trio.CancelScope()
        self.refreshed = trio.lowlevel.ParkingLot()
        self._renewed: dict[int, float] = {}
        """When each lease was last renewed here, plus any grace period. It never decreases."""
        self._heard: dict[int, float] = {}
        """For leases that existed at the start: the same without the assumed renewal, or -inf."""
        self._started_at = -math.inf
        self.evidence = Evidence()
        self._refused: dict[int, str] = {}
        """Leases that are known to be lost although the copy may not show it, with the reasons."""

    # ---- requests

    def handle(self, request: SessionsRequest) -> Future[SessionsResponse]:
        """Handle a request about leases. Fails with NoQuorum if the copy of them is too old."""
        if request.action != "list" and not self._is_settled:
            return Future.failed(NoQuorum(f"{self._state.name} is not up to date"))
        now = trio.current_time()
        ids = request.ids
        self.evidence.record(request, now)
        if request.relayed_read is not None:
            self._take_relayed_read(request.relayed_read)
        if request.action == "refuse":
            self.refuse({id_: self._why_lost(id_) or EXPIRED for id_ in ids})
        lost = {id_: why for id_ in ids if (why := self._why_lost(id_)) is not None}
        response = SessionsResponse(self._voters, self._applier.applied_index, tuple(lost.items()))
        if request.action == "renew":
            renewed_at = now + _GRACE if request.grace else now
            self._renew({*ids} - lost.keys(), renewed_at)
        elif request.action in {"ask", "refuse"}:
            response = self._with_ages(response, request, now)
        elif request.action == "list" and not self._has_started:
            response = replace(response, starting_incarnation=self._core.disk.identity.incarnation)
        return Future.done(response)

    def _with_ages(
        self, response: SessionsResponse, request: SessionsRequest, now: float
    ) -> SessionsResponse:
        """Add the ages of the leases to the response, and the evidence for the leader's next step:
        silences to close a lease, or final ages to end it (see evidence.py)."""
        ages_ms = tuple(math.floor(self.age(id_, now) * 1000) for id_ in request.ids)
        if request.action == "refuse":
            final = tuple(self.evidence.final_age_ms(id_, now) for id_ in request.ids)
            return replace(response, ages_ms=ages_ms, final_ages_ms=final)
        heard_ms: list[int | None] = []
        for id_ in request.ids:
            age = self.heard_age(id_, now)
            heard_ms.append(None if age == math.inf else math.floor(age * 1000))
        return replace(
            response,
            ages_ms=ages_ms,
            heard_ms=tuple(heard_ms),
            uptime_ms=int((now - self._started_at) * 1000),
            silences_ms=tuple(self.evidence.silence_ms(id_, now) for id_ in request.ids),
        )

    def _renew(self, ids: set[int], time: float) -> None:
        for id_ in ids:
            self._applier.no_sessions_at = -1  # even if this node has yet to apply the grant
            self.first_lease.set()
            self._renewed[id_] = max(self._renewed.get(id_, time), time)
            if id_ in self._heard:
                self._heard[id_] = max(self._heard[id_], time)

    def refuse(self, lost: dict[int, str]) -> None:
        """Never renew these leases again. Committed entries have closed or ended them."""
        self._refused |= lost

    def age(self, id_: int, now: float) -> float:
        """Return the seconds since the last renewal; negative during a grace period. A lease that
        was never renewed here counts from when it is first seen, because its grant is a promise."""
        return now - self._renewed.setdefault(id_, now)

    def heard_age(self, id_: int, now: float) -> float:
        """Return the age without the renewal that was assumed at the start. It can be infinite."""
        return now - self._heard[id_] if id_ in self._heard else self.age(id_, now)

    @property
    def ids(self) -> set[int]:
        """All leases that this voter might renew, also those that are newer than its copy."""
        return self._renewed.keys() - self._refused.keys()

    @property
    def grace_left(self) -> float:
        """For how many more seconds a grace period delays the expiry of some lease."""
        if self.leases and not self._has_started:
            return _GRACE
        now = trio.current_time()
        return max(0.0, max(self._renewed.values(), default=now) - now)

    def _why_lost(self, id_: int) -> str | None:
        """Return the reason; "" if the lease no longer exists, and None if it can be renewed. An id
        is the index of the grant, so a larger one than `_index` is not known here yet."""
        lease = self.leases.get(id_)
        if lease is None and id_ <= self._index:
            return ""
        return lease.closed if lease and lease.closed else self._refused.get(id_)

    @property
    def _is_settled(self) -> bool:
        """Whether the copy is recent enough to act on. A snapshot that is newer than the copy could
        hide a change of voters."""
        known = self._state.configurations
        later = (voters_of(members) for index, members in known if index > self._index)
        is_recent = self._has_started and self._core.raft.snapshot_voters_since <= self._index
        return is_recent and all(voters == self._voters for voters in later)

    # ---- the copy of the leases

    async def run(self) -> None:
        while context_of(self._core.machine).level < features.RELEASE_0_4:
            await self._core.progressed.park()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._start)
            nursery.start_soon(self._follow)

    async def _start(self) -> None:
        self._waiting_since = trio.current_time()
        while not self._has_started:
            with suppress(CallFailed):
                if await self.refresh(stale=False):
                    self._take_read_index(self._index)
            await trio.sleep(REFRESH_INTERVALS[0])

    def _take_relayed_read(self, read: RelayedRead) -> None:
        if read.incarnation == self._core.disk.identity.incarnation:
            self._take_read_index(read.index)

    def _take_read_index(self, index: int) -> None:
        self._first_read_index = min(self._first_read_index, index)
        self._finish_start()

    def _finish_start(self) -> None:
        """Begin to answer requests, if the copy has just become as new as the first read."""
        if self._has_started or self._index < self._first_read_index:
            return
        self._renew({*self.leases}, trio.current_time() + _GRACE)
        self._heard = dict.fromkeys(self.leases, -math.inf)
        self._started_at = max(self._waiting_since, trio.current_time() - MAX_GAP)
        self._has_started = True

    async def _follow(self) -> None:
        least, most = REFRESH_INTERVALS
        self._applier.on_applied.append(self._end_pause)
        self._applier.on_skipped.append(self._end_pause)
        while True:
            if not self._may_have_changed:
                with trio.move_on_after(most) as self._pause:
                    await trio.sleep_forever()
            await self._applier.when_applied(self._index + 1)
            with suppress(CallFailed):
                await self.refresh()
            await trio.sleep(min(most, max(least, len(self.leases) / READ_A_SECOND)))

    @property
    def _may_have_changed(self) -> bool:
        """Whether the leases or the voters may differ from the copy. Frequent reads of an empty
        list would add about 8 % to the CPU time of a single client's puts."""
        return self._applier.has_sessions or self._state.configurations[-1][0] > self._index

    def _end_pause(self, *_: object) -> None:
        if self._may_have_changed:
            self._pause.cancel()

    async def refresh(self, *, stale: bool = True) -> bool:
        """Read the leases from this node's state. Return whether the copy is now at least as new as
        that read. Raises CallFailed."""
        answer = await self._reads.read(_QUERY, stale=stale, timeout=READ_TIMEOUT)
        found: LeasesFound = queries.decode_answer(answer)
        is_trusted = self._core.health.wrong_state is None
        if is_trusted and found.applied_index >= max(self._index, self._state.configurations[0][0]):
            self._learn(found, trio.current_time())
            self._finish_start()
            self.refreshed.unpark_all()
        return self._index >= found.applied_index

    def _learn(self, found: LeasesFound, now: float) -> None:
        """Replace the copy of the leases, and forget the notes about leases that are gone."""
        before = self._index
        index = found.applied_index
        self._index = index
        self.leases = {lease.id: lease for lease in found.leases}
        # An id is the index of the grant, so a larger id is missing only because it is too new.
        not_yet_applied = [id_ for id_ in self._renewed if id_ > index]
        ids = {*self.leases, *not_yet_applied}
        self._applier.no_sessions_at = -1 if ids else index
        if ids:
            self.first_lease.set()
        self._renewed = {id_: self._renewed.get(id_, now) for id_ in ids}
        self._refused = {id_: why for id_, why in self._refused.items() if id_ in ids}
        self._heard = {id_: time for id_, time in self._heard.items() if id_ in ids}
        self.evidence.keep_only(ids)

        # After a change of voters, this node cannot know what the earlier voters have promised.
        # A snapshot can hide such a change, even if it ends with the same voters.
        configurations = self._state.configurations
        passed = [voters_of(members) for at, members in configurations if before < at <= index]
        may_hide_change = self._core.raft.snapshot_voters_since > before
        if may_hide_change or any(voters != self._voters for voters in passed):
            self._voters = passed[-1]
            self._renew({*self.leases}, now + _GRACE)
