"""`ReadRelay`: gets a read index for a restarted voter that cannot call the leader.

A voter renews nothing until it has applied every entry that was committed before its start. It
usually asks the leader for a read index. Behind a firewall that blocks its outgoing calls, the
voter still receives the log, so any node whose request it rejects can ask in its place:

1. The node asks the voter for its incarnation, which changes at every start.
2. The node gets a read index. That read begins after the voter's start, as the voter's own would.
3. The node sends both values to the voter, which ignores an index for another incarnation.
"""

from __future__ import annotations

import math
from contextlib import suppress

import trio

from raftd.errors import CallFailed
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.peer_calls import ask
from raftd.node.requests.reads import Reads
from raftd.wire.client_messages import RelayedRead, SessionsRequest, SessionsResponse

CALL_TIMEOUT_S = 5.0
PAUSE_S = 0.25
"""The least time between two attempts for one voter."""
JUST_HEARD_S = 0.1
"""If a voter has been silent for longer, a failed call has not reached it."""


class ReadRelay:
    def __init__(self, core: Core, applier: Applier, reads: Reads, peers: Peers) -> None:
        self._scheduler = core.scheduler
        self._applier = applier
        self._reads = reads
        self._peers = peers
        self._in_progress: set[str] = set()
        """The voters for which an attempt, or the pause after it, is in progress."""

    def call_failed(self, name: str) -> None:
        """Start an attempt if the voter is reachable, and has therefore rejected the request."""
        silence_s = trio.current_time() - self._peers.heard.get(name, -math.inf)
        if silence_s <= JUST_HEARD_S and name not in self._in_progress:
            self._in_progress.add(name)
            self._scheduler.in_task(self._attempt, name)

    async def _attempt(self, name: str) -> None:
        with suppress(CallFailed):  # the next rejected request starts another attempt
            await self._relay(name)
        await trio.sleep(PAUSE_S)
        self._in_progress.remove(name)

    async def _relay(self, name: str) -> None:
        response = await self._send(name, None)
        if response.starting_incarnation is None:
            return
        read = await self._reads.request_index()
        if read.index is not None:
            await self._send(name, RelayedRead(response.starting_incarnation, read.index))

    async def _send(self, name: str, read: RelayedRead | None) -> SessionsResponse:
        request = SessionsRequest("list", self._applier.applied_index, relayed_read=read)
        return await ask(self._peers, name, request, SessionsResponse, CALL_TIMEOUT_S)
