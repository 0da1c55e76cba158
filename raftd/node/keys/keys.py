"""`Keys.run` saves the roster, fetches a newer one, serves anonymous calls and rotates the key.

In a cluster without own keys, it only waits.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import trio

from raftd.findings import Fact
from raftd.node.admin.members import Members
from raftd.node.core import Core
from raftd.node.keys.joining import Joining
from raftd.node.keys.rotation import KeyRotation
from raftd.node.peers.network import Network
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.raft import changes, membership
from raftd.raft.state import LEADER
from raftd.storage.disk import DiskFull
from raftd.transport.transport import Unreachable
from raftd.wire import joining
from raftd.wire.client_messages import RosterRequest, RosterResponse
from raftd.wire.joining import RemovedRequest, RemovedResponse


class Keys:
    def __init__(
        self,
        core: Core,
        network: Network,
        peers: Peers,
        members: Members,
        settings: dict[str, int | list[int]],
    ) -> None:
        self._core = core
        self._state = core.state
        self._network = network
        self._peers = peers
        self._trusted = peers.trusted
        self._timeout = core.settings.raft.election_timeout[0]
        self._renewal: KeyRotation | None = None
        self._members = members
        self._asked: set[str] = set()
        self.joining = Joining(core, peers.trusted, members, settings)

    def facts(self) -> Iterator[Fact]:
        """Report what a promotion or a key rotation is waiting for."""
        if self._renewal is None:
            return
        if cause := self._promotion_waits():
            yield Fact("member-warning", cause)
        if self._renewal.warning:
            yield Fact("certificate", self._renewal.warning)

    async def run(self) -> None:
        if self._trusted.roster is None:
            await self._trusted.changed.wait()
        self._network.serve_anonymous(self.joining.answer)
        self._renewal = KeyRotation(self._core, self._peers, self._members, self._network.use_key)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._renewal.run)
            nursery.start_soon(self._save_rosters)
            while True:
                await trio.sleep(self._timeout)
                for name in self._roster_sources():
                    self._asked.add(name)
                    nursery.start_soon(self._ask, name)

    async def _save_rosters(self) -> None:
        while True:
            changed = self._trusted.changed
            try:
                await self._trusted.save()
            except DiskFull:
                await trio.sleep(self._timeout)
            else:
                await changed.wait()

    def _roster_sources(self) -> list[str]:
        state, roster = self._state, self._trusted.roster
        if roster is None or state.is_removed or state.has_leader(trio.current_time()):
            return []
        names = {*roster.members.joined, *state.configuration.joined}
        return sorted(names - {state.name} - self._asked)

    async def _ask(self, name: str) -> None:
        """Ask for a newer roster or, if that member refuses this node's certificate, why."""
        own = self._core.disk.identity
        with suppress(Unreachable, PeerRefused):
            answer = await self._peers.call(name, RosterRequest(), self._timeout)
            if isinstance(answer, RosterResponse) and answer.roster is not None:
                self._trusted.adopt(answer.roster)
                self._core.raft.changed()  # it may have new addresses
        if self._network.is_refused_by(name):
            request = joining.encode(RemovedRequest(own.cluster_id, own.name, own.membership_index))
            with suppress(Unreachable):
                why = joining.decode(await self._network.call_anonymous(name, request))
                if isinstance(why, RemovedResponse):
                    await self._peers.note_removal(why.removed_at)
        self._asked.remove(name)

    def _promotion_waits(self) -> str | None:
        state, members = self._state, self._state.configuration
        if state.role is not LEADER or members.is_joint:
            return None
        silent = {name for name, each in state.progress.items() if not each.answers}
        ready = [name for name in members.joined if name in members.promotions.keys() - silent]
        for name in ready:
            if len(ready) == 1 and membership.needs_partner(members, name):
                return (
                    f"it remains the only voter until a second learner has joined, because a"
                    " cluster of two voters stops if either fails; to promote the learner now, run"
                    f" `raftctl members promote {name}`"
                )
            late = silent & set(membership.unaware(state, changes.promoted(members, name)))
            if late:
                return (
                    f"the promotion of {name} is waiting for {', '.join(sorted(late))}, which must"
                    " be started or removed"
                )
        return None
