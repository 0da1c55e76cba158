"""`Renewals`: renews direct leases for this node's clients, and answers other nodes about them."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

import trio

from raftd.errors import NoQuorum
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.lag import Lag
from raftd.node.peers.peers import Peers
from raftd.node.requests.peer_calls import ask, attempt
from raftd.node.requests.reads import Reads
from raftd.node.sessions.ballot import Ballot
from raftd.node.sessions.read_relay import ReadRelay
from raftd.node.sessions.voter import Voter
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Call
from raftd.wire.client_messages import (
    MAX_KEPT_ALIVE,
    KeepAliveResponse,
    SessionsAction,
    SessionsRequest,
    SessionsResponse,
)

CALL_TIMEOUT = 5.0
"""Seconds that a voter has for a response. A late one is still of use, and a call that times out
makes the transport give up a connection that would have survived a short outage."""
UNANSWERED_LIMIT = 0.5
"""After this many seconds without a majority's response, renewals are overdue. This node then
sends only empty requests, and tries spare connections."""
SPARE_AGES = (0.5, 5.0)
"""The minimum and maximum seconds after which a spare connection that has not helped is replaced.
Between these limits, it is the time that the most urgent lease has left."""
SPARE_ATTEMPTS = 20
"""The connection attempts to each voter within that time: 4 to 40 per second."""
ANNOUNCE_TIMEOUT = 1.0
"""The most seconds for which a stop or a change of voters waits for the other nodes."""


class Renewals:
    def __init__(self, core: Core, applier: Applier, reads: Reads, peers: Peers, lag: Lag) -> None:
        self._core = core
        self._state = core.state
        self._applier = applier
        self._peers = peers
        self._lag = lag
        self.voter = Voter(core, applier, reads)
        self._relay = ReadRelay(core, applier, reads, peers)
        self.on_announced: list[Callable[[], Awaitable[None]]] = []
        """Called when the voters may be about to pause. Renews sessions with the grace period."""
        self._unanswered_since = math.inf
        self._is_reconnecting = False

    def renew(
        self, ids: Iterable[int], timeout: float = CALL_TIMEOUT, *, grace: bool = False
    ) -> Future[KeepAliveResponse]:
        """Renew direct leases for their TTL, plus the grace period if `grace`. Fails with NoQuorum;
        nobody may then rely on them for longer than before."""
        return attempt(self._core, self._renew, tuple(ids), timeout, grace)

    async def _renew(self, ids: tuple[int, ...], timeout: float, grace: bool) -> KeepAliveResponse:
        """Send the renewal to the voters. After a period without responses, first check that they
        arrive again: a node that can send but not receive would otherwise keep its leases alive
        permanently, although their holders have stopped."""
        self._unanswered_since = min(self._unanswered_since, trio.current_time())
        with trio.move_on_after(timeout):
            if self._is_overdue:
                await self._majority(self.send("renew", ()))
            lost = await self._majority(self.send("renew", ids, grace=grace))
            gone = tuple(id_ for id_, why in lost.items() if not why)
            return KeepAliveResponse(gone, tuple(pair for pair in lost.items() if pair[1]))
        raise NoQuorum("timed out waiting for a majority of the voters")

    async def _majority(self, ballot: Ballot) -> dict[int, str]:
        """Return the leases that are lost. Raises NoQuorum."""
        if not await ballot.until(ballot.has_majority):
            raise NoQuorum("cannot reach a majority of the voters")
        self._unanswered_since = math.inf
        return ballot.lost

    def send(self, action: SessionsAction, ids: Iterable[int], *, grace: bool = False) -> Ballot:
        """Send a request to all voters that this node knows."""
        return self.to_voters(SessionsRequest(action, self._applier.applied_index, (*ids,), grace))

    def to_voters(self, request: SessionsRequest) -> Ballot:
        members = self._state.configuration
        return self._send_to(filter(members.is_voter, members.members), request)

    def _send_to(self, names: Iterable[str], request: SessionsRequest) -> Ballot:
        calls = []
        for name in names:
            call = partial(ask, self._peers, name, request, SessionsResponse, CALL_TIMEOUT)
            calls.append((name, self.handle(request) if name == self._state.name else call()))
            if request.action == "renew" and self._peers.has_spare(name):
                calls.append((name, call(spare=True)))
        return Ballot(calls, self._lag, self._relay.call_failed)

    def handle(self, request: SessionsRequest) -> Future[SessionsResponse]:
        self._lag.saw_applied(request.applied_index)
        if request.action == "announce":
            return attempt(self._core, self._prepare_for_pause)
        return self.voter.handle(request)

    # ---- network outages

    @property
    def _is_overdue(self) -> bool:
        return trio.current_time() - self._unanswered_since > UNANSWERED_LIMIT

    def reconnect_if_overdue(self, time_left: Callable[[], float | None], renew: Call) -> None:
        """Try to open spare connections until a majority responds, and call `renew` for each one.
        `time_left` returns the seconds until the most urgent deadline, or None to give up."""
        if self._is_overdue and not self._is_reconnecting:
            self._is_reconnecting = True
            self._core.scheduler.in_task(self._reconnect, time_left, renew)

    async def _reconnect(self, time_left: Callable[[], float | None], renew: Call) -> None:
        async def try_voter(name: str, max_age: float) -> None:
            if await self._peers.open_spare(name, max_age):
                renew()

        while self._is_overdue and (left := time_left()) is not None:
            max_age = min(max(left, SPARE_AGES[0]), SPARE_AGES[1])
            for name in filter(self._state.configuration.is_voter, self._state.peers):
                self._core.scheduler.in_task(try_voter, name, max_age)
            await trio.sleep(max_age / SPARE_ATTEMPTS)
        self._is_reconnecting = False

    # ---- planned pauses

    async def announce(self) -> None:
        """Have all nodes renew their sessions with the grace period, because this voter is about to
        stop, or the voters are about to change. No majority may respond for a while after that."""
        owners = {lease.node for lease in self.voter.leases.values() if not lease.closed}
        names = filter(owners.__contains__, self._state.configuration.members)
        ballot = self._send_to(names, SessionsRequest("announce", self._applier.applied_index))
        with trio.move_on_after(ANNOUNCE_TIMEOUT):
            await ballot.until(lambda: False)

    async def _prepare_for_pause(self) -> SessionsResponse:
        for renew in self.on_announced:
            await renew()
        return SessionsResponse(((), ()), self._applier.applied_index)

    # ---- a voter that cannot apply

    async def run(self) -> None:
        """While this node lags, ask the other members which leases are lost. Otherwise two lagging
        voters could renew a revoked lease indefinitely, while the lock has a new holder."""
        while True:
            await self._lag.until_behind()
            if ids := sorted(self.voter.ids)[:MAX_KEPT_ALIVE]:
                self._core.scheduler.in_task(self._ask_for_losses, ids)

    async def _ask_for_losses(self, ids: list[int]) -> None:
        request = SessionsRequest("list", self._applier.applied_index, tuple(ids))
        ballot = self._send_to(self._state.configuration.members, request)
        await ballot.until(lambda: bool(ballot.lost.keys() & self.voter.ids))
        self.voter.refuse(ballot.lost)
