"""`Fallback`: finds members that have moved to the addresses in the configuration file.

Changing a stored address needs a quorum, which a cluster lacks if it has moved while it was off.
Every node therefore watches the members for which its file has another address than the log. If the
stored address fails for several election timeouts, the node tries the other one, and keeps it while
it works.

The file may also be outdated, have a typing error, or point to a copy of the member. These rules
keep such a file from harming a working cluster:

* The node probes the other address on a separate connection and without admission. Calls to the
  address in use continue, and whoever responds saves nothing.
* It switches only if the member's data directory responds there twice, an election timeout apart.
  In that time, a copy of a running member stops itself (raftd.node.peers.clones).
* It does not switch if the member responds to a new connection at the address in use.
* After a switch, it repeats its own clone check with the member, because it may now be calling
  another instance.
* It does not return to a stored address while the old hosts are running
  (raftd.node.peers.duplicates), because that would connect two clusters with different logs.
"""

from __future__ import annotations

import logging

import trio

from raftd.node.core import Core
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.node.peers.routes import Route
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import CloneRequest, CloneResponse, ReportRequest

log = logging.getLogger("raftd.transport")

# All of these count election timeouts.
PATIENCE = 3
"""How long the stored address must fail before the address in the file is tried."""
TRIAL = 5
"""How long the member has for its first regular response at the address in the file."""
BACKOFF = 10
"""The pause after a failed trial."""
_RETRY = 0.1


class Fallback:
    def __init__(self, core: Core, peers: Peers) -> None:
        self._peers = peers
        self._routes = peers.routes
        self._timeout = core.settings.raft.election_timeout[0]

    async def watch(self, name: str) -> None:
        """Choose the address of this member, whenever it has two. Runs until cancelled."""
        while True:
            route = self._routes.get(name)
            if route is None or route.configured is None:
                await self._routes.changed.park()
            elif route.uses_file:
                await self._use_file(route, route.configured)
            else:
                await self._use_stored(route, route.configured)

    async def _use_stored(self, route: Route, configured: str) -> None:
        """Return after a trial of the address in the file, or when the route is replaced."""
        worked_at = trio.current_time()
        while self._routes.is_current(route):
            if await self._responds(route.name):
                worked_at = trio.current_time()
            has_failed = trio.current_time() - worked_at >= PATIENCE * self._timeout
            if has_failed and await self._has_moved(route, configured):
                await self._try_file(route)
                return
            route.both_fail = has_failed
            await trio.sleep(self._timeout)

    async def _try_file(self, route: Route) -> None:
        """Switch to the address in the file, and back unless the node there is admitted."""
        name = route.name
        self._switch(route, to_file=True)
        with trio.move_on_after(TRIAL * self._timeout):
            while not await self._responds(name):
                if name in self._peers.refused:
                    break
                await trio.sleep(_RETRY * self._timeout)
            else:
                route.is_confirmed = True
        if not self._routes.is_current(route):
            return
        if route.is_confirmed:
            log.warning(
                "%s does not respond at %s; using %s from the configuration file",
                name,
                route.stored,
                route.address,
            )
            return
        self._switch(route, to_file=False)
        await trio.sleep(BACKOFF * self._timeout)

    async def _use_file(self, route: Route, configured: str) -> None:
        """Return when the member is back at its stored address, or the route is replaced."""
        name = route.name
        while self._routes.is_current(route):
            route.is_confirmed = await self._responds(name)
            if route.is_confirmed:
                self._peers.clones.note_moved_majority()
            elif await self._has_returned(route):
                log.info("%s does not respond at %s; using %s", name, configured, route.stored)
                self._switch(route, to_file=False)
                return
            await trio.sleep(self._timeout)

    async def _has_returned(self, route: Route) -> bool:
        """Return whether the member is back at its stored address, and no old host is running."""
        if route.avoids_stored or not await self._has_moved(route, route.stored):
            return False
        has_duplicates = await self._peers.clones.duplicates.survey()
        return not has_duplicates and self._routes.is_current(route)

    def _switch(self, route: Route, *, to_file: bool) -> None:
        self._routes.switch(route, to_file=to_file)
        self._peers.clones.repeat(route.name)
        self._peers.refused.pop(route.name, None)  # that was about the node at the other address

    async def _responds(self, name: str) -> bool:
        """Return whether the member responds at the address in use, and this node admits it."""
        try:
            await self._peers.call(name, ReportRequest(), self._timeout)
        except Unreachable:
            return False
        except PeerRefused:
            return True
        return True

    async def _has_moved(self, route: Route, other: str) -> bool:
        """Return whether the member is at the `other` address, and not at the one in use."""
        name = route.name
        if not await self._is_at(name, other):
            return False
        await trio.sleep(self._timeout)
        if not await self._is_at(name, other):
            return False
        # An old copy at the address in the file must not hide the member at its stored address.
        is_old_copy = route.uses_file and name in self._peers.refused
        # The regular connection can take seconds to notice that an outage is over.
        if not is_old_copy and await self._is_at(name, route.address):
            return False
        return self._routes.is_current(route)

    async def _is_at(self, name: str, address: str) -> bool:
        """Return whether a node with the member's data directory responds at the address. If this
        node has not met the member yet, the name is all that it can compare."""
        known = self._peers.identity_of(name)
        request = CloneRequest(known.node_id if known else bytes(16), 0, is_passed_on=True)
        try:
            answer = await self._peers.call_unadmitted(name, request, self._timeout, address)
        except Unreachable:
            return False
        if answer.sender != name or not isinstance(answer.message, CloneResponse):
            return False
        return known is None or answer.message.start != "none"


async def has_moved_to(core: Core, peers: Peers, name: str, address: str) -> bool:
    """Return whether there is evidence that the member already responds at this address."""
    own = core.disk.identity
    if name != own.name:
        route = peers.routes.get(name)
        return route is not None and route.is_confirmed and route.address == address
    if peers.routes.configured.get(name) != address:
        return False
    # The file is not enough, because `listen` may still have another address.
    request = CloneRequest(own.node_id, own.incarnation, is_passed_on=True)
    timeout = core.settings.raft.election_timeout[0] / 2
    try:
        answer = await peers.call_unadmitted(name, request, timeout, address)
    except Unreachable:
        return False
    return answer.message == CloneResponse("same")
