"""`Trusted`: decides whose certificates this node accepts, and tells the transport.

These are the certificates in its roster and in all later configurations of its log. The **roster**
is the newest committed configuration that the node has heard of: from its log, from `raftd join`,
or from a member. It is saved and never goes back, so a node that replays an old part of the log
does not trust a removed host again.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
import trio

from raftd.node.core import Core
from raftd.node.keys.keyring import KeyStore
from raftd.node.peers.network import Network
from raftd.raft.configuration import AUTHORITY, Configuration, Roster
from raftd.storage.disk import membership_index
from raftd.transport.trust import Trust, VerifiedPeer
from raftd.wire.codec import Envelope


class Trusted:
    """The certificates that this node trusts. `roster` is None in a cluster without own keys."""

    def __init__(self, core: Core, store: KeyStore, network: Network) -> None:
        self._core = core
        self._state = core.state
        self._network = network
        self._saving = trio.Lock()
        self._since: dict[bytes, int] = {}
        """The membership index for each listed certificate."""
        self._leaving: tuple[str, Configuration] | None = None
        """A removed leader that is still transferring leadership, and its last configuration."""
        self.store = store
        self.roster = store.keyring.roster
        self.changed = trio.Event()
        """Set, and replaced by a new event, when the roster changes."""

    def update(self) -> None:
        """Update the roster after a configuration was appended, truncated or committed."""
        state = self._state
        index, members = state.configurations[-1]
        if index > state.commit_index:
            # There is one change at a time, so the one before is committed.
            index, members = state.configurations[-2]
        self.adopt(Roster(index, members))

    def adopt(self, roster: Roster) -> None:
        """Use a committed configuration, unless a newer one is known."""
        old = self.roster
        if roster.members.keys and (old is None or roster.index > old.index):
            self.roster = roster
            if old is not None:
                self._allow_transfer(old.members, roster.members)
            self.changed.set()
            self.changed = trio.Event()
        if self.roster is not None:
            self._update_trust(self.roster)

    def vouches(self, certified: VerifiedPeer | None, envelope: Envelope) -> bool:
        """Return whether the certificate belongs to the sender's membership index. The transport
        checks only the name, which an earlier member may have had."""
        if certified is None:
            return self.roster is None
        shown = certified.certificate
        return shown == AUTHORITY or self._since.get(shown) == membership_index(envelope.node_id)

    def vouches_for_answer(self, peer: str, envelope: Envelope) -> bool:
        return self.roster is None or self.vouches(self._network.certified(peer), envelope)

    async def save(self, **fields: object) -> None:
        """Save the roster, and these fields of the keyring. Raises DiskFull, StorageFailed."""
        async with self._saving:
            new = msgspec.structs.replace(self.store.keyring, roster=self.roster, **fields)
            if new != self.store.keyring:
                await self._core.scheduler.in_thread(self.store.save, new)

    def _allow_transfer(self, old: Configuration, new: Configuration) -> None:
        leader = self._state.leader
        if leader is not None and old.has(leader) and not new.has(leader):
            self._leaving = leader, old
            end = trio.current_time() + self._core.settings.raft.election_timeout[0]
            self._core.scheduler.at(end, self._has_left)

    def _has_left(self) -> None:
        self._leaving = None
        self.update()

    def _update_trust(self, roster: Roster) -> None:
        listed: dict[bytes, str] = {}
        by_authority: set[str] = set()
        self._since = {}
        for name, members in self._members(roster):
            for certificate in members.keys[name].certificates:
                if certificate == AUTHORITY:
                    by_authority.add(name)
                else:
                    listed[certificate] = name
                    self._since[certificate] = members.since.get(name, 0)
        self._network.set_trust(Trust(listed, frozenset(by_authority)))

    def _members(self, roster: Roster) -> Iterator[tuple[str, Configuration]]:
        if self._leaving is not None:
            yield self._leaving
        later = [members for index, members in self._state.configurations if index > roster.index]
        for members in (roster.members, *later):
            for name in members.keys:
                yield name, members
