"""Serves read index requests on the leader: `Tickets.handle`."""

from __future__ import annotations

from functools import partial

import trio

from raftd.node.core import Core
from raftd.raft.raft import NotLeader
from raftd.raft.read_index import Witness
from raftd.raft.update import ReadReady
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Timer
from raftd.wire.client_messages import KeepAliveRequest, ReadIndexRequest, ReadIndexResponse

_NO_INDEX = ReadIndexResponse(None)


class Tickets:
    """The pending read index requests, by the algorithm's ticket. A response has no index if this
    node is no longer the leader, or if no majority confirms its leadership in time."""

    def __init__(self, core: Core) -> None:
        self._raft = core.raft
        self._scheduler = core.scheduler
        self._open: dict[int, tuple[Timer, Future[ReadIndexResponse]]] = {}

    def handle(self, request: ReadIndexRequest, sender: str = "") -> Future[ReadIndexResponse]:
        """Return a read index. The sender has reads waiting, so also send it entries and commits
        without delay."""
        if sender:
            self._raft.hurry(sender)
        return self.ask(request, sender, needs_index=True)

    def ask(
        self, request: ReadIndexRequest | KeepAliveRequest, sender: str, *, needs_index: bool
    ) -> Future[ReadIndexResponse]:
        witness = Witness(sender, request.term, request.saved_index)
        try:
            ticket = self._raft.read_index(witness, needs_index=needs_index)
        except NotLeader:
            return Future.done(_NO_INDEX)
        response: Future[ReadIndexResponse] = Future()
        late = trio.current_time() + request.timeout_ms / 1000
        timer = self._scheduler.at(late, partial(response.set, _NO_INDEX))
        self._open[ticket] = (timer, response)
        return response

    def ready(self, read: ReadReady) -> None:
        """Pass on the algorithm's answer to a ticket."""
        timer, response = self._open.pop(read.ticket)
        timer.cancel()
        response.set(ReadIndexResponse(read.index))
