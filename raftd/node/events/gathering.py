"""`Gathering` collects the events of all members, and sends this node's events on request."""

from __future__ import annotations

import msgspec
import trio

from raftd.node.events.recorder import Recorder
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.raft.view import View
from raftd.reports import MemberEvents, RecordedEvent
from raftd.scheduler.future import Future
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReportRequest, ReportResponse


class Gathering:
    def __init__(self, state: View, peers: Peers, recorder: Recorder) -> None:
        self._state = state
        self._peers = peers
        self._events = recorder.events

    def handle(self) -> Future[ReportResponse]:
        return Future.done(ReportResponse(b"", msgspec.msgpack.encode(tuple(self._events))))

    async def records(self, timeout: float) -> list[MemberEvents]:
        """Return one record for each member, starting with this node's. No quorum is needed."""
        found: dict[str, MemberEvents] = {}

        async def ask(name: str) -> None:
            found[name] = await self._ask(name, timeout)

        async with trio.open_nursery() as nursery:
            for name in self._state.peers:
                nursery.start_soon(ask, name)
        own = MemberEvents(self._state.name, tuple(self._events))
        return [own, *(found[name] for name in sorted(found))]

    async def _ask(self, name: str, timeout: float) -> MemberEvents:
        try:
            response = await self._peers.call(name, ReportRequest(events=True), timeout)
            if not isinstance(response, ReportResponse):
                return MemberEvents(name, (), "refused the request")
            return MemberEvents(
                name, msgspec.msgpack.decode(response.events, type=tuple[RecordedEvent, ...])
            )
        except PeerRefused as error:
            return MemberEvents(name, (), f"refuses this node ({error})")
        except Unreachable:
            return MemberEvents(name, (), self._why_silent(name))
        except ValueError:
            return MemberEvents(name, (), "sent an unreadable event record")

    def _why_silent(self, name: str) -> str:
        if refusal := self._peers.refused.get(name):
            return f"is refused ({refusal})"
        trouble = self._peers.trouble_with(name)
        return "does not respond" + (f" ({trouble})" if trouble else "")
