"""`Routes`: the address at which this node calls each member.

A member has the address that is *stored* in the log, and may have another one in this node's
configuration file. raftd.node.peers.fallback chooses between the two.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from shlex import quote

from trio.lowlevel import ParkingLot

from raftd.findings import Fact
from raftd.node.peers.network import Network

_UNUSED_PORT = 7999
_SEE_MANUAL = 'see "Move the cluster to a new network" in operations/members.md in the manual'


@dataclass(slots=True)
class Route:
    """The addresses of one member. A change of the stored address replaces the object."""

    name: str
    stored: str
    configured: str | None
    """The address in the file, or None unless it is a usable alternative to `stored`."""
    uses_file: bool
    is_confirmed: bool = False
    """Whether the member responded to the latest check at the address in the file."""
    both_fail: bool = False
    """Whether the stored address is in use and fails, and the one in the file has failed too."""
    avoids_stored: bool = False
    """Whether an instance that is not part of this node's cluster was found at the stored address.
    This node sends it nothing but probes (raftd.node.peers.duplicates)."""

    @property
    def address(self) -> str:
        """The address in use."""
        if self.uses_file and self.configured is not None:
            return self.configured
        return self.stored


class Routes:
    def __init__(self, network: Network) -> None:
        self._network = network
        self._routes: dict[str, Route] = {}
        self.configured: Mapping[str, str] = {}
        """The addresses in the configuration file, including this node's."""
        self.stored: Mapping[str, str] = {}
        """The addresses in the latest configuration, including this node's."""
        self.changed = ParkingLot()
        """Wakes tasks when a route is added or replaced."""

    def get(self, name: str) -> Route | None:
        return self._routes.get(name)

    def is_current(self, route: Route) -> bool:
        return self._routes.get(route.name) is route

    def store(self, name: str, stored: str, *, prefers_file: bool) -> None:
        """Note the member's stored address. If it is new, use it, unless `prefers_file` is set."""
        known = self._routes.get(name)
        if known is not None and known.stored == stored:
            return
        configured = self.configured.get(name)
        if not configured or configured == stored:
            configured = None
        elif _is_encrypted(stored) and not _is_encrypted(configured) and not prefers_file:
            configured = None  # an outage must not turn off encryption
        route = Route(name, stored, configured, uses_file=prefers_file and configured is not None)
        self._routes[name] = route
        self._network.set_peer(name, route.address)
        self.changed.unpark_all()

    def switch(self, route: Route, *, to_file: bool) -> None:
        """Use the other address of a current route."""
        route.uses_file = to_file
        route.is_confirmed = False
        route.both_fail = False
        self._network.set_peer(route.name, route.address)

    def remove(self, name: str) -> None:
        self._routes.pop(name, None)
        self._network.remove_peer(name)

    def facts(self) -> Iterator[Fact]:
        """Report the members that respond at the address in the file."""
        for route in self._routes.values():
            if route.is_confirmed:
                yield self._outdated(route)

    def _outdated(self, route: Route) -> Fact:
        """All nodes use the same words, so that a status shows the cause only once."""
        name = route.name
        cause = (
            f"{name} is reached at {route.address}, an address from a configuration file, but the"
            f" cluster has stored {route.stored}. If {name} has moved, store its new address;"
            " otherwise, correct [members] in the files and restart those nodes"
        )
        command = _set_address(name, route.address)
        if swapped := self._swapped_with(name):
            first = swapped[0]
            cause += (
                f". {' and '.join(swapped)} have swapped their addresses, so wait until all members"
                f" are running, and first give {first} an unused port: {_SEE_MANUAL}"
            )
            command = _set_address(first, _temporary(self.configured[first]))
        elif other := self._previous_owner(name):
            cause += (
                f". The new address is still stored for {other}, so change the address of"
                f" {other} first: {_SEE_MANUAL}"
            )
        return Fact("address-outdated", cause, command, subject=name)

    def _previous_owner(self, name: str) -> str | None:
        """Return the other member whose stored address the file gives to this member, or None."""
        for other, stored in self.stored.items():
            if other != name and stored == self.configured.get(name):
                return other
        return None

    def _swapped_with(self, name: str) -> list[str]:
        """Return the sorted members that have passed their addresses around in a cycle, or an empty
        list if this member is not in such a cycle."""
        members = [name]
        owner = self._previous_owner(name)
        while owner is not None and owner not in members:
            members.append(owner)
            owner = self._previous_owner(owner)
        return sorted(members) if owner == name else []


def _set_address(name: str, address: str) -> str:
    return f"raftctl members set-address {name} {quote(address)}"


def _temporary(address: str) -> str:
    """Return an address on the same host at which no member is expected."""
    if address.startswith("ipc://"):
        return f"{address}.unused"
    without_port, _, _ = address.rpartition(":")
    return f"{without_port}:{_UNUSED_PORT}"


def _is_encrypted(address: str) -> bool:
    return address.startswith("tls+")
