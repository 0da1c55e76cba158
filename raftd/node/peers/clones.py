"""`Clones` stops a node that was started at another address from a copy of a member's disk.

To the members, a clone looks like a restart: they would admit it, and refuse the original from then
on. They must not choose between the two, because two quorums could commit if they disagreed. The
clone therefore detects the duplication itself:

1. Before a starting node sends a member any other request, it sends a `CloneRequest`.
2. The member forwards the request to the address that it has for that node.
3. If another incarnation of the same data directory responds there, the starting node exits.

None of this requires admission or causes it. If nothing responds at the address, as after a move,
the node continues. A member may simply fail to reach the original, so a node that no member has
reached yet also waits briefly for the responses of the others.

Copies of several members can have each other's addresses in their configuration files, and would
then clear each other. Steps 1 and 2 therefore try the stored address first, even while the address
from the file is in use (raftd.node.peers.fallback).

The check shows that two instances are running, but not which of them has the newer data: after a
move by copying disks, that is the copy. A node that has already served with a majority at new
addresses therefore does not exit if the old hosts start again. It stays apart from them, and
reports them (raftd.node.peers.duplicates).
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import msgspec
import trio

from raftd.node.core import Core
from raftd.node.peers.duplicates import SAVE_AND_COMPARE, Duplicates
from raftd.node.peers.routes import Routes
from raftd.raft import quorum
from raftd.state_machine import features, formats
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import CloneRequest, CloneResponse, Start
from raftd.wire.codec import Envelope

log = logging.getLogger("raftd.transport")

_RETRY_INTERVAL = 0.05
_PAUSE = 10
"""The election timeouts before a node that stays running repeats a check that it has failed."""

Ask = Callable[[str, CloneRequest, float, str | None], Awaitable[Envelope]]


class IsClone(Exception):
    """Another instance of this node is running, and one of the two has a copy of the data."""


class Clones:
    """Runs both ends of the check. `ask` sends a request without admission, to the given
    address or else to the one in use, and may raise Unreachable."""

    def __init__(self, core: Core, routes: Routes, ask: Ask) -> None:
        self._core = core
        self._routes = routes
        self._ask = ask
        self._timeout = core.settings.raft.election_timeout[0]
        identity = core.disk.identity
        self._request = CloneRequest(identity.node_id, identity.incarnation)
        self._must_ask = core.disk.document.format >= formats.at_level(features.RELEASE_0_3)
        """False for a new data directory, so that a new cluster starts without delay."""
        self._answered: set[str] = set()
        """The members that have found no other incarnation of this node."""
        self._asking: dict[str, trio.Event] = {}
        self._has_waited = trio.Event()
        self._has_served_after_move = False
        """Whether this node has had a leader while a majority was at addresses from the file."""
        self.duplicates = Duplicates(core, routes, self._start_at)
        self.on_found: Callable[[str, str], object] = lambda name, address: None
        """Called with the member that was copied, and the address of the copy."""

    # ---- on the node that starts

    def may_call(self, peer: str) -> bool:
        if not self._must_ask:
            return True
        return peer in self._answered and self._has_waited.is_set()

    async def clear(self, peer: str) -> None:
        """Run the check with this member, unless it has passed. `may_call` then has the result."""
        await self._ask_member(peer)
        if peer in self._answered:
            await self._has_waited.wait()

    def repeat(self, peer: str) -> None:
        """Run the check again before the next call to this member."""
        self._answered.discard(peer)

    def note_moved_majority(self) -> None:
        """Note whether this node now serves with a majority that is at addresses from the file."""
        state = self._core.state
        voters = state.configuration.voters
        moved = [name for name in voters if name == state.name or self._has_moved(name)]
        if state.leader is not None and len(moved) >= quorum.size(voters):
            self._has_served_after_move = True

    def _has_moved(self, peer: str) -> bool:
        route = self._routes.get(peer)
        return route is not None and route.is_confirmed

    async def run(self) -> None:
        """Ask all members at the start, without waiting for anything to send."""
        if self._must_ask:
            with trio.move_on_after(self._timeout / 2):
                async with trio.open_nursery() as nursery:
                    for peer in self._core.state.peers:
                        nursery.start_soon(self._ask_with_retries, peer)
        self._has_waited.set()

    async def _ask_with_retries(self, peer: str) -> None:
        await self._ask_member(peer)
        while peer not in self._answered:
            await trio.sleep(_RETRY_INTERVAL)
            await self._ask_member(peer)

    async def _ask_member(self, peer: str) -> None:
        if peer in self._answered:
            return
        if peer not in self._asking:
            self._asking[peer] = trio.Event()
            self._core.scheduler.in_task(self._take_answer, peer)
        await self._asking[peer].wait()

    async def _take_answer(self, peer: str) -> None:
        """Run one check and record the result. Raises IsClone, which stops the node."""
        start = await self._check_with(peer)
        if start == "other":
            await trio.sleep(_PAUSE * self._timeout)
        elif start is not None:
            self._answered.add(peer)
        if start == "same":
            self._has_waited.set()
        self._asking.pop(peer).set()

    async def _check_with(self, peer: str) -> Start | None:
        """Return which instance of this node the member at the address in use reaches, or None
        without a response. Raises IsClone unless this node has served since it moved."""
        route = self._routes.get(peer)
        timeout = 2 * self._timeout
        uses_file = route is not None and route.uses_file
        if route is not None and route.uses_file and not self._has_served_after_move:
            at_stored = await self._start_at(peer, self._request, timeout, route.stored)
            if at_stored == "other" and not self._has_served_after_move:
                raise IsClone(self._explanation(peer, has_moved=False))
        if route is not None and route.avoids_stored and not uses_file:
            return None
        start = await self._start_at(peer, self._request, timeout)
        if start != "other":
            return start
        if not self._has_served_after_move:
            raise IsClone(self._explanation(peer, has_moved=uses_file))
        if route is not None and not uses_file:
            route.avoids_stored = True
        return start

    async def _start_at(
        self, peer: str, request: CloneRequest, timeout: float, address: str | None = None
    ) -> Start | None:
        """Send the request to `address`, or to the one in use. Return None without a response."""
        try:
            answer = await self._ask(peer, request, timeout, address)
        except Unreachable:
            return None
        return answer.message.start if isinstance(answer.message, CloneResponse) else None

    def _explanation(self, peer: str, *, has_moved: bool) -> str:
        state = self._core.state
        address = state.configuration.addresses.get(state.name, "its address")
        if has_moved:
            address += f" or at the address in the configuration file of {peer}"
        return (
            f"another instance of {state.name} is running: {peer} can reach it at {address}. Its"
            f" data directory and {self._core.disk.path} have the same identity, so one is a copy"
            f" of the other. {SAVE_AND_COMPARE}"
        )

    # ---- on a member, and on the node at the registered address

    async def answer(self, envelope: Envelope, origin: str) -> CloneResponse:
        """Forward a `CloneRequest` to its sender's registered address, or respond to one that was
        forwarded here. `origin` is the IP address of the sender, or empty."""
        own, sender, request = self._core.disk.identity, envelope.sender, envelope.message
        assert isinstance(request, CloneRequest)
        if envelope.cluster_id != own.cluster_id:
            return CloneResponse("none")
        if request.is_passed_on:
            self.duplicates.note_probe(envelope, origin)
            return CloneResponse(self._compare(request))
        passed_on = msgspec.structs.replace(request, is_passed_on=True)
        start = await self._pass_on(sender, passed_on)
        if start == "other":
            origin = origin or "an unknown address"
            log.warning(
                "%s has called from %s while another instance of it is running; either instance"
                " can have the newer data",
                sender,
                origin,
            )
            self.on_found(sender, origin)
        return CloneResponse(start)

    async def _pass_on(self, sender: str, request: CloneRequest) -> Start:
        """Return which instance of the sender runs at its stored address, or else at the address
        from the file, if that is in use."""
        route = self._routes.get(sender)
        if route is None or not route.uses_file:
            return await self._start_at(sender, request, self._timeout) or "none"
        at_stored = await self._start_at(sender, request, self._timeout, route.stored)
        if at_stored == "other":
            return at_stored
        # If the member works at its new address, the instance at the stored one is the copy.
        if at_stored == "same" and not route.is_confirmed:
            return at_stored
        return await self._start_at(sender, request, self._timeout / 2) or at_stored or "none"

    def _compare(self, request: CloneRequest) -> Start:
        own = self._core.disk.identity
        if request.node_id != own.node_id:
            return "none"
        return "same" if request.incarnation == own.incarnation else "other"
