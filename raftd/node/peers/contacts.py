"""Keeps the addresses of the other members up to date, and asks for their ids.

The addresses come from the log. Those in the configuration file come first until the members are
changed for the first time, and on a new node, which does not know the others yet. Otherwise they
are used only if a stored address fails (raftd.node.peers.fallback).

This node asks every new member for its id, so that a member cannot return with an empty disk and be
mistaken for the one that promised its votes and entries. If a node hears from no leader, it asks
the others whether it is still a member. A follower also calls its leader periodically, which shows
the leader that it is reachable (raftd.node.admin.leadership). If that call or a write was slow, the
next call reports that (raftd.node.admin.degradation).
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import suppress
from itertools import count

import trio

from raftd.journal import events
from raftd.node.admin.speeds import noticeable
from raftd.node.core import Core
from raftd.node.peers.fallback import Fallback
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.raft.configuration import Configuration
from raftd.raft.membership import describe
from raftd.raft.state import Role
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReportRequest

log = logging.getLogger("raftd.raft")

LEADERLESS = 3
"""After this many election timeouts without a leader, a node asks whether it is still a member."""
_GOLDEN_RATIO = 0.618034


class Contacts:
    def __init__(self, core: Core, peers: Peers, configured: Mapping[str, str]) -> None:
        """`configured` has the addresses in the configuration file."""
        self._state = core.state
        self._initial = core.disk.initial
        self._peers = peers
        self._configured = {
            name: url for name, url in configured.items() if name != core.state.name
        }
        peers.routes.configured = configured
        self._fallback = Fallback(core, peers)
        self._timeout = core.settings.raft.election_timeout[0]
        self._health = core.health
        self._noticeable = noticeable(core.settings.raft)
        self._last_call = ("", 0.0, 0.0)
        """The last call to a leader: the leader's name, when it began, and how long it took."""
        self._latest: tuple[int, Configuration] | None = None
        self._since: Mapping[str, int] = {}
        self._is_open = True
        """Whether the latest configuration was still uncommitted at the last update."""
        self._trusted = peers.trusted
        self._roster = peers.trusted.roster
        self._changed = trio.Event()
        self._logged = core.state.committed_configuration
        # This must come before the first connection, although the list may not be committed yet.
        peers.refuse_revoked(core.state.configuration.revoked)
        self.addresses: dict[str, str] = {}
        """The stored addresses of all other nodes that this node may have to contact."""

    def update(self) -> None:
        """Use the current members. This is cheap if nothing has changed."""
        state = self._state
        latest = state.configurations[-1]
        if latest is self._latest and not self._is_open and self._roster is self._trusted.roster:
            return
        self._latest = latest
        self._is_open = latest[0] > state.commit_index
        self._log_members(state.committed_configuration)
        self._peers.refuse_revoked(state.committed_configuration.revoked)
        self._trusted.update()
        self._roster = self._trusted.roster
        wanted = dict(self._configured) if not latest[1].members else {}
        for _, members in [(0, state.committed_configuration), *self._uncommitted()]:
            wanted.update(self._addresses_of(members))
        if self._roster is not None and self._roster.index > latest[0]:
            wanted.update(self._addresses_of(self._roster.members))
        since = latest[1].since
        for name in [name for name in self.addresses if name not in wanted]:
            self._peers.forget(name)
        has_newer_roster = self._roster is not None and self._roster.index > latest[0]
        prefers_file = latest[1] == self._initial and not has_newer_roster
        self._peers.routes.stored = latest[1].addresses
        for name, address in wanted.items():
            if since.get(name, 0) != self._since.get(name, 0):
                self._peers.forget(name)
            self._peers.routes.store(name, address, prefers_file=prefers_file)
        if wanted != self.addresses or since != self._since:
            self._changed.set()
        self.addresses, self._since = wanted, since

    def _log_members(self, members: Configuration) -> None:
        """Log the new voters as soon as they are committed."""
        if members.is_joint or members == self._logged:
            return
        before, self._logged = self._logged, members
        if members.keys and describe(members) == describe(before):
            return
        about = events.fields("member-changed", index=self._state.commit_index)
        log.info("the voters are now %s", describe(members), extra=about)

    def _uncommitted(self) -> list[tuple[int, Configuration]]:
        state = self._state
        return [pair for pair in state.configurations if pair[0] > state.commit_index]

    def _addresses_of(self, members: Configuration) -> dict[str, str]:
        found = dict(members.addresses)
        if members == self._initial:
            for name, url in self._configured.items():
                found[name] = found.get(name) or url
        own = self._state.name
        return {name: found[name] for name in members.joined if name != own and name in found}

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for name in self._configured:
                nursery.start_soon(self._fallback.watch, name)
            nursery.start_soon(self._peers.clones.duplicates.run)
            await self._call_members()

    async def _call_members(self) -> None:
        """Periodically call the leader and new members. Without a leader, call all members, to find
        out whether this node was removed."""
        asked = trio.current_time()
        for number in count():
            self._changed = trio.Event()
            unknown = [name for name in self.addresses if not self._peers.has_met(name)]
            now = trio.current_time()
            if self._hears_no_leader(now) and now - asked >= LEADERLESS * self._timeout:
                asked = now
                unknown = list(self.addresses)
            leader = self._state.leader or ""
            if leader in self.addresses and leader not in unknown:
                unknown.append(leader)
            async with trio.open_nursery() as nursery:
                for name in unknown:
                    nursery.start_soon(self._ask, name)
            # The pause varies, so that calls cannot keep in step with a leader's periodic stops.
            with trio.move_on_after(self._timeout * (0.75 + number * _GOLDEN_RATIO % 1 / 2)):
                await self._changed.wait()

    def _hears_no_leader(self, now: float) -> bool:
        state = self._state
        return (
            state.role is not Role.LEADER
            and not state.is_removed
            and now - state.last_leader_contact > LEADERLESS * self._timeout
        )

    async def _ask(self, name: str) -> None:
        called, before, took = self._last_call
        is_slow = took >= self._noticeable or self._health.write_late_at >= before
        leads, began = name == self._state.leader, trio.current_time()
        request = ReportRequest(is_slow=leads and name == called and is_slow)
        with suppress(Unreachable, PeerRefused):
            await self._peers.call(name, request, self._timeout)
        if leads:
            self._last_call = (name, began, trio.current_time() - began)
