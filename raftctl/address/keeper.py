"""`Keeper`: adds an address to an interface, keeps it there, and announces it.

Call `turn` at the start, whenever something may have changed, and at the time that it returns.
"""

from __future__ import annotations

from collections.abc import Callable

from raftctl.address.interface import Place
from raftctl.address.kernel import Kernel, Link
from raftctl.address.neighbours import Neighbours
from raftctl.address.problem import CannotHave

GAPS_S = (0.2, 0.8, 1, 3, 5, 20)
"""The times between announcements. There are several at first, because packets can be lost. The
last gap is repeated, because another host may have told the neighbours something else meanwhile. It
must be shorter than half of LIFETIME_S."""
COMPLAINTS_S = 60
"""The time between warnings about another host."""
RIVAL_S = 25
"""Another device is forgotten after so long. It answers each announcement."""
PATIENCE_S = 5
"""How long the interface may be down, for example while the network is restarted."""
MOST_REMOVALS = 10
"""If the address is removed more often within seconds, there is no point in going on."""


class Keeper:
    """`rivals` are the MAC addresses of other devices that have the address, too."""

    def __init__(
        self, place: Place, kernel: Kernel, neighbours: Neighbours, warn: Callable[[str], None]
    ) -> None:
        self._ip = place.ip
        self._place = place
        self._kernel = kernel
        self._neighbours = neighbours
        self._warn = warn
        self._link: Link | None = None
        """As it was in the last turn. None if it was down."""
        self._patience_ends = 0.0
        self._is_added = False
        self._removals = 0
        self._gap = 0
        self._next_announcement = 0.0
        self._next_complaint = 0.0
        self.rivals: dict[bytes, float] = {}
        """With the time when each was last heard."""

    def turn(self, now: float) -> float:
        """Returns when the next turn is due. Raises CannotHave."""
        owners = self._neighbours.owners()
        link = self._kernel.link(self._place.interface)
        if link is None or not link.is_up:
            return self._wait(now, link)
        was_missing = self._add(link)
        if self._is_disputed(now, owners) or was_missing or link != self._link:
            self._gap = 0
            self._next_announcement = now
        self._link = link
        if now >= self._next_announcement:
            self._announce(now, link)
        return min([self._next_announcement, *(each + RIVAL_S for each in self.rivals.values())])

    def _wait(self, now: float, link: Link | None) -> float:
        if self._link is not None:
            self._link = None
            self._patience_ends = now + PATIENCE_S
        if now >= self._patience_ends:
            name = link.name if link else "the interface"
            raise CannotHave(f"{name} is down, so this host cannot have {self._ip}")
        return self._patience_ends

    def _is_disputed(self, now: float, owners: set[bytes]) -> bool:
        """Not always True then, because two hosts would answer each other without end."""
        others = owners - self._kernel.macs() if owners - self.rivals.keys() else owners
        heard = self.rivals | dict.fromkeys(others, now)
        self.rivals = {mac: time for mac, time in heard.items() if now < time + RIVAL_S}
        if now < self._next_complaint:
            return False
        if others:
            macs = ", ".join(mac.hex(":") for mac in sorted(others))
            self._warn(f"another host uses {self._ip}, too. Its MAC address is {macs}")
            self._next_complaint = now + COMPLAINTS_S
        return bool(others)

    def _add(self, link: Link) -> bool:
        """Returns True if the address was missing."""
        try:
            is_missing = self._kernel.add(*self._place)
        except OSError as error:
            raise CannotHave(f"{link.name} refuses {self._ip}: {error.strerror}") from error
        if is_missing and self._is_added:
            self._removals += 1
            if self._removals > MOST_REMOVALS:
                raise CannotHave(f"something removes {self._ip} from {link.name} again and again")
            self._warn(f"{self._ip} was removed from {link.name}, and has been added again")
        self._is_added = True
        return is_missing

    def _announce(self, now: float, link: Link) -> None:
        try:
            self._kernel.renew(*self._place)
            self._neighbours.announce(link)
        except OSError as error:
            self._warn(f"{self._ip} cannot be announced on {link.name}: {error.strerror}")
        self._next_announcement = now + GAPS_S[self._gap]
        if self._gap < len(GAPS_S) - 1:
            self._gap += 1
        else:
            self._removals = 0
