"""`Duplicates` reports members that also run at the addresses from which the cluster has moved.

After a move by copying disks, the old hosts can boot again. They form a second cluster with the
same identity, which never calls the new addresses. A node therefore probes the stored address of
each member that it reaches at the address from its file, and its own stored address if the file has
another one. The old instance of a node reports the duplicate too, when it receives that last probe.

A probe is a `CloneRequest` that is marked as passed on, so its recipient only compares IDs. The
result is a finding. It never stops a node or switches a route, because it does not show which
instance has the data that the administrator wants to keep.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

import trio

from raftd.findings import Fact
from raftd.node.core import Core
from raftd.node.peers.routes import Routes
from raftd.wire.client_messages import CloneRequest, Start
from raftd.wire.codec import Envelope

log = logging.getLogger("raftd.transport")

# Both of these count election timeouts.
INTERVAL = 2
"""The pause before each round of probes. A copy that exits at its start sends none."""
MEMORY = 10
"""How long a duplicate is reported after its last response, so that a lost probe hides nothing."""

SAVE_AND_COMPARE = (
    "Either side can have writes that the other lacks, so delete no data before you have saved and"
    ' compared both: follow "If a member runs twice" in operations/members.md in the manual'
)

Probe = Callable[[str, CloneRequest, float, str | None], Awaitable[Start | None]]


class _Sighting(NamedTuple):
    address: str
    """The member's address, or the IP address from which a duplicate has called this node."""
    time: float


class Duplicates:
    """`probe` sends a request to an address, and returns None if nothing responds there."""

    def __init__(self, core: Core, routes: Routes, probe: Probe) -> None:
        self._disk = core.disk
        self._name = core.disk.identity.name
        self._routes = routes
        self._probe = probe
        self._timeout = core.settings.raft.election_timeout[0]
        self._found: dict[str, _Sighting] = {}
        """By member, the duplicates that have responded to this node's probes."""
        self._caller: _Sighting | None = None
        """The last probe that a duplicate of this node has sent here."""

    def facts(self) -> Iterator[Fact]:
        for name, sighting in self._found.items():
            yield _fact_about(name, sighting.address)
        if self._caller is not None and self._is_recent(self._caller):
            yield _fact_about(self._name, self._caller.address)

    def note_probe(self, envelope: Envelope, origin: str) -> None:
        """Note whether a probe from this cluster was sent by another instance of this node."""
        own = self._disk.identity
        if envelope.node_id != own.node_id or envelope.incarnation == own.incarnation:
            return
        if self._caller is None or not self._is_recent(self._caller):
            log.warning("%s", _fact_about(self._name, origin).cause)
        self._caller = _Sighting(origin, trio.current_time())

    async def run(self) -> None:
        while True:
            await trio.sleep(INTERVAL * self._timeout)
            await self.survey()

    async def survey(self) -> bool:
        """Probe the old addresses once, and return whether a duplicate is known at any of them."""
        async with trio.open_nursery() as nursery:
            for name, address in self._old_addresses().items():
                nursery.start_soon(self._look_for, name, address)
        return bool(self._found)

    def _old_addresses(self) -> dict[str, str]:
        addresses = {}
        for name, stored in self._routes.stored.items():
            route = self._routes.get(name)
            if name == self._name:
                if stored and self._routes.configured.get(name, stored) != stored:
                    addresses[name] = stored
            elif route is not None and (route.uses_file or route.avoids_stored):
                addresses[name] = route.stored
        # Storing the new address of a member does not stop its duplicate.
        return addresses | {name: sighting.address for name, sighting in self._found.items()}

    async def _look_for(self, name: str, address: str) -> None:
        is_there = await self._is_duplicate_at(name, address)
        route = self._routes.get(name)
        if is_there:
            if name not in self._found:
                log.warning("%s", _fact_about(name, address).cause)
            self._found[name] = _Sighting(address, trio.current_time())
            if route is not None and route.stored == address:
                route.avoids_stored = True
            return
        if name in self._found and not self._is_recent(self._found[name]):
            del self._found[name]
            log.info("the other instance of %s no longer responds at %s", name, address)
        if name not in self._found and route is not None and route.is_confirmed:
            route.avoids_stored = False

    async def _is_duplicate_at(self, name: str, address: str) -> bool:
        """Return whether the address has an instance of the member other than the one in use."""
        known = self._disk.identity if name == self._name else self._disk.known_peers.get(name)
        if known is None:
            return False
        request = CloneRequest(known.node_id, known.incarnation, is_passed_on=True)
        if await self._probe(name, request, self._timeout, address) != "other":
            return False
        if name == self._name:
            return True
        route = self._routes.get(name)
        if route is None:
            return False
        was_seen = route.avoids_stored if route.stored == address else name in self._found
        # A member that responds at both addresses may just have restarted. Only a later response of
        # the known instance proves that there are two.
        return was_seen or await self._probe(name, request, self._timeout, None) == "same"

    def _is_recent(self, sighting: _Sighting) -> bool:
        return trio.current_time() - sighting.time < MEMORY * self._timeout


def _fact_about(name: str, address: str) -> Fact:
    """All nodes on one side use the same words, so that a status shows the cause only once."""
    cause = (
        f"an instance of {name} with the same identity is running outside this cluster, at"
        f" {address or 'an unknown address'}. A majority of such instances is a second cluster,"
        f" which accepts writes and starts services (split-brain). {SAVE_AND_COMPARE}"
    )
    return Fact("member-duplicated", cause, "raftctl snapshot save --stale raftd.backup", name)
