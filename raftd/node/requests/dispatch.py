"""Dispatches the requests that other nodes send for their clients: `Dispatcher.answer`."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftd.errors import Busy
from raftd.node.admin.checks import Checks
from raftd.node.admin.degradation import Degradation
from raftd.node.admin.leadership import Leadership
from raftd.node.admin.members import Members
from raftd.node.admin.reseeding import Reseeding
from raftd.node.admin.status import StatusReporter
from raftd.node.events.gathering import Gathering
from raftd.node.requests.forwarding import Forwarding
from raftd.node.requests.leases import Leases
from raftd.node.requests.reads import Reads
from raftd.node.sessions.handovers import Handovers
from raftd.node.sessions.renewals import Renewals
from raftd.node.space.guard import SpaceGuard
from raftd.scheduler.future import Future
from raftd.wire.client_messages import (
    AgeRequest,
    ClientMessage,
    DrainRequest,
    FetchRequest,
    ForwardRequest,
    KeepAliveRequest,
    MembersRequest,
    ReadIndexRequest,
    ReportRequest,
    ReportResponse,
    SessionsRequest,
    TransferRequest,
)

MAX_WAITING = 256
"""The most requests that may wait here for a commit, a majority or a disk. Each occupies a receiver
of the transport, which has more than that."""


class Dispatcher:
    def __init__(
        self,
        forwarding: Forwarding,
        reads: Reads,
        leases: Leases,
        renewals: Renewals,
        status: StatusReporter,
        leadership: Leadership,
        degradation: Degradation,
        members: Members,
        reseeding: Reseeding,
        events: Gathering,
        handovers: Handovers,
        space: SpaceGuard,
        checks: Checks,
    ) -> None:
        self._forwarding = forwarding
        self._reads = reads
        self._leases = leases
        self._renewals = renewals
        self._status = status
        self._leadership = leadership
        self._degradation = degradation
        self._members = members
        self._reseeding = reseeding
        self._events = events
        self._handovers = handovers
        self._space = space
        self._checks = checks
        self._waiting = 0

    def answer(self, sender: str, message: ClientMessage) -> Future[Any]:
        """Return the response, or `None` if the message is not a request. A failure is meant for
        the sender."""
        if _is_always_admitted(message):
            return self._dispatch(sender, message)
        if self._waiting >= MAX_WAITING:
            return Future.failed(Busy("too many requests from other nodes"))
        response: Future[Any] = Future()
        handled = self._dispatch(sender, message)
        self._waiting += 1
        handled.when_done(partial(self._ended, response))
        return response

    def _ended(self, response: Future[Any], handled: Future[Any]) -> None:
        self._waiting -= 1
        response.follow(handled)

    def _dispatch(self, sender: str, message: ClientMessage) -> Future[Any]:  # noqa: C901
        future: Future[Any]
        match message:
            case ForwardRequest():
                future = self._forwarding.handle(sender, message)
            case ReadIndexRequest():
                future = self._reads.tickets.handle(message, sender)
            case KeepAliveRequest():
                future = self._leases.handle_keep_alive(message, sender)
            case SessionsRequest():
                future = self._renewals.handle(message)
            case AgeRequest():
                future = self._leases.handle_age(message)
            case ReportRequest():
                future = self._report(sender, message)
            case TransferRequest():
                future = self._leadership.handle_transfer(message)
            case DrainRequest():
                future = self._leadership.handle_drain(message)
            case MembersRequest():
                future = self._members.handle(message)
            case FetchRequest():
                future = self._reseeding.handle_fetch(message)
            case _:
                future = Future.done(None)
        return future

    def _report(self, sender: str, request: ReportRequest) -> Future[ReportResponse]:
        if request.handover is not None:
            return self._handovers.handle(sender, request.handover)
        if request.room:
            return self._space.handle_report(request)
        if request.compare:
            self._checks.mark_tables()
        if request.is_slow:
            self._degradation.suspect(sender)
        return self._events.handle() if request.events else self._status.handle_report(request)


def _is_always_admitted(message: ClientMessage) -> bool:
    """Return whether the request never waits, or its sender has only a few of its kind in flight,
    whatever its clients do."""
    if isinstance(message, ReportRequest):
        return not message.vitals and message.handover is None
    return isinstance(message, (ForwardRequest, ReadIndexRequest, SessionsRequest))
