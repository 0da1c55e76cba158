"""`Host`: a real AddressMaintainer with a fake kernel and network, in virtual time."""

from __future__ import annotations

import math
from ipaddress import ip_address, ip_network

from raftd.ha.address.interface import Place
from raftd.ha.address.kernel import Assigned, Kernel, Link
from raftd.ha.address.maintainer import (
    AddressMaintainer,
)
from raftd.ha.address.name import Address
from raftd.ha.address.neighbours import Neighbours

PLACE = Place(ip_address("192.0.2.10"), 2, 32)
OWN, OTHER = bytes.fromhex("020000000001"), bytes.fromhex("020000000002")
UP = Link("eth0", is_up=True, mac=OWN)
DOWN = UP._replace(is_up=False)
FLOATING = Assigned(PLACE.ip, ip_network(PLACE.ip), 2, is_floating=True)
PERMANENT = Assigned(ip_address("192.0.2.1"), ip_network("192.0.2.0/24"), 2, is_floating=False)


class Host(Kernel, Neighbours):
    """A host in its network, with a clock."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.state: Link | None = UP
        self.has_address = False
        self.refuses: OSError | None = None
        self.expires = 0.0
        self.renewals = 0
        self.order = [PERMANENT, FLOATING]
        self.moves = 0
        self.announced: list[float] = []
        self.claims: set[bytes] = set()
        self.warnings: list[str] = []
        self.deadline = math.inf
        self.stalls_in = ""
        """The call that takes until after the deadline."""
        self.maintainer = AddressMaintainer(
            lambda: PLACE, self, self, self.warnings.append, self.time_left
        )
        self.due = self.now

    def run(self, seconds: float) -> None:
        """Let time pass, with a turn whenever one is due."""
        end = self.now + seconds
        while self.due <= end:
            self.now = max(self.now, self.due)
            assert not self.has_address or self.now < self.expires
            self.turn(has_events=False)
        self.now = end

    def turn(self, *, has_events: bool = True) -> None:
        """Call the maintainer, by default as if the kernel or a neighbor had reported something."""
        began = self.now
        self.due = self.maintainer.turn(began, has_events=has_events)
        assert self.due > began

    def time_left(self) -> float:
        return self.deadline - self.now

    def _call(self, name: str) -> None:
        assert name in {"link", "addresses"} or self.time_left() > 0, f"{name} after the deadline"
        if name == self.stalls_in:
            self.now = self.deadline + 1

    def remove(self, ip: Address, index: int, length: int) -> None:
        assert (ip, index, length) == PLACE
        self.has_address = False

    def link(self, index: int) -> Link | None:
        assert index == PLACE.interface
        self._call("link")
        return self.state

    def addresses(self, version: int) -> list[Assigned]:
        self._call("addresses")
        return self.order

    def move_to_end(self, ip: Address, index: int, length: int, valid_s: int) -> None:
        self._call("move")
        self.order.remove(FLOATING)
        self.order.append(FLOATING)
        self.moves += 1

    def attach(self, link: Link) -> None:
        pass

    def macs(self) -> set[bytes]:
        return {OWN}

    def add(self, ip: Address, index: int, length: int, valid_s: int) -> bool:
        assert (ip, index, length) == PLACE
        self._call("add")
        if self.refuses is not None:
            raise self.refuses
        was_missing, self.has_address = not self.has_address, True
        if was_missing:
            self.expires = self.now + valid_s
        return was_missing

    def renew(self, ip: Address, index: int, length: int, valid_s: int) -> None:
        assert self.has_address
        self._call("renew")
        self.expires = self.now + valid_s
        self.renewals += 1

    def announce(self, link: Link) -> None:
        assert self.has_address
        self._call("announce")
        self.announced.append(self.now - 1000)

    def owners(self) -> set[bytes]:
        claims, self.claims = self.claims, set()
        return claims
