"""Passes messages between the algorithm and the other members, without a task for each."""

from __future__ import annotations

import logging
from functools import partial

import trio

from raftd.errors import Busy, CallFailed
from raftd.node.applying.snapshots import Snapshots
from raftd.node.core import Core
from raftd.node.peers.peers import AnyMessage, PeerRefused, Peers
from raftd.node.requests.dispatch import Dispatcher
from raftd.node.requests.peer_calls import failed
from raftd.raft.messages import InstallSnapshotRequest, Request, Response
from raftd.raft.update import Outgoing
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Timer
from raftd.transport.transport import RECEIVERS, Unreachable
from raftd.transport.trust import VerifiedPeer
from raftd.wire.client_messages import RosterRequest, RosterResponse

log = logging.getLogger("raftd.raft")

TIMEOUT_FACTOR = 10
"""The election timeouts allowed for a snapshot chunk, and for the algorithm's response."""
MAX_CALLS = 64
"""The most outstanding requests to one peer. Further requests count as lost."""
MAX_WAITING = RECEIVERS // 2
"""Requests that may wait for this node's disk before heartbeats are refused. Each occupies one of
the transport's receivers, and a status must still find one."""
REFUSAL_DELAY = 1.0
"""Seconds after which a node without disk space refuses what it would have to save. After an
immediate refusal, the leader would resend it with each heartbeat. Without a response, the leader
would assume a slow network and wait longer and longer, even when there is space again."""


class Exchange:
    """`answers` handles the requests that nodes send for their clients."""

    def __init__(self, core: Core, peers: Peers, snapshots: Snapshots, answers: Dispatcher) -> None:
        self._raft = core.raft
        self._scheduler = core.scheduler
        self._health = core.health
        self._peers = peers
        self._snapshots = snapshots
        self._answers = answers
        self._timeout = core.settings.raft.election_timeout[1]
        self._inbox: list[tuple[str, Request]] = []
        self._unanswered: dict[tuple[str, int], tuple[Timer, Future[AnyMessage | None]]] = {}
        """Requests that the algorithm has not answered yet."""
        self._calls: dict[str, int] = {}

    # ---- to peers

    def send(self, outgoing: Outgoing) -> None:
        peer, message = outgoing.to, outgoing.message
        if isinstance(message, Response):
            unanswered = self._unanswered.pop((peer, message.request_id), None)
            if unanswered is not None:
                timer, answer = unanswered
                timer.cancel()
                answer.set(message)
            return
        calls = self._calls.get(peer, 0)
        if calls >= MAX_CALLS:
            self._raft.unanswered(peer, message.request_id)
            return
        self._calls[peer] = calls + 1
        if isinstance(message, InstallSnapshotRequest):
            failures = (Unreachable, PeerRefused)
            call = self._scheduler.in_task(self._install_snapshot, peer, message, failures=failures)
        else:
            call = self._peers.call(peer, message, self._timeout, bulk=_is_large(message))
        call.when_done(partial(self._answered, peer, message.request_id))

    async def _install_snapshot(self, peer: str, request: InstallSnapshotRequest) -> AnyMessage:
        filled = await self._snapshots.fill(peer, request)
        if filled is None:
            raise Unreachable("this snapshot no longer exists", sent=False)
        return await self._peers.call(peer, filled, TIMEOUT_FACTOR * self._timeout, bulk=True)

    def _answered(self, peer: str, request_id: int, call: Future[AnyMessage]) -> None:
        self._calls[peer] -= 1
        try:
            response = call.result()
        except (Unreachable, PeerRefused):
            response = None
        if isinstance(response, Response):
            self._raft.receive(peer, response)
        else:
            self._raft.unanswered(peer, request_id)

    # ---- from peers

    def handle(self, data: bytes, certified: VerifiedPeer | None) -> Future[bytes | None]:
        """Handle a peer's encoded request, and return the response, if there is one. `certified` is
        from the certificate of the connection, if that is encrypted."""
        return self._peers.handle(data, certified, self._answer)

    def _answer(self, sender: str, message: AnyMessage) -> Future[AnyMessage | None]:
        if isinstance(message, Request):
            return self._answer_request(sender, message)
        if isinstance(message, Response):
            return Future.done(None)
        if isinstance(message, RosterRequest):
            return Future.done(RosterResponse(self._peers.trusted.roster))
        answer: Future[AnyMessage | None] = Future()
        self._answers.answer(sender, message).when_done(
            partial(_answer_for_client, answer, message)
        )
        return answer

    def _answer_request(self, sender: str, request: Request) -> Future[AnyMessage | None]:
        key = (sender, request.request_id)
        if key in self._unanswered:
            return Future.done(None)
        answer: Future[AnyMessage | None] = Future()
        problem = self._health.problem
        if problem is not None and _is_large(request):
            refusal = partial(answer.set, failed(Busy(problem)))
            self._scheduler.at(trio.current_time() + REFUSAL_DELAY, refusal)
            return answer
        late = trio.current_time() + self._timeout_for(request)
        self._unanswered[key] = (self._scheduler.at(late, partial(self._drop, key)), answer)
        self._inbox.append((sender, request))
        self._scheduler.soon(self._take_inbox)
        return answer

    def _timeout_for(self, request: Request) -> float:
        """Return the seconds for which the response may wait for the disk."""
        if len(self._unanswered) >= MAX_WAITING and not _is_large(request):
            return 0.0
        return self._timeout * (TIMEOUT_FACTOR if self._health.problem is None else 0.5)

    def _take_inbox(self) -> None:
        """Pass requests that arrived together to the algorithm in the order in which they were
        sent. nng's threads deliver them in any order, and an AppendEntries that overtakes another
        is refused."""
        inbox, self._inbox = self._inbox, []
        if len(inbox) > 1:
            inbox.sort(key=lambda item: item[1].request_id)
        for sender, request in inbox:
            self._raft.receive(sender, request)

    def _drop(self, key: tuple[str, int]) -> None:
        """Refuse a request that the algorithm has not answered, because the disk hangs. Without a
        response, the sender would assume that the connection is dead."""
        self._unanswered.pop(key)[1].set(failed(Busy("the request is waiting for a disk write")))


def _answer_for_client(
    answer: Future[AnyMessage | None],
    message: AnyMessage,
    answered: Future[AnyMessage | None],
) -> None:
    error = answered.error
    if error is None:
        answer.set(answered.result())
    elif isinstance(error, CallFailed):
        answer.set(failed(error))
    else:
        log.error("cannot handle a %s", type(message).__name__, exc_info=error)
        answer.set(None)


def _is_large(request: Request) -> bool:
    """Return whether the request has data to save, and so needs disk space and may take longer."""
    return isinstance(request, InstallSnapshotRequest) or bool(getattr(request, "entries", ()))
