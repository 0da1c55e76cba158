"""Adds a floating address to an interface, keeps it there, and announces it.

Call `turn` at the start, whenever something may have changed, and at the time that it returns.
The maintainer removes the address at the lease's deadline. It adds the address again if the
deadline advances, which happens if the agent was only delayed and this host still has the lock.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress

from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import Place, hides_permanent_address
from raftd.ha.address.kernel import LIFETIME_S, Kernel, Link
from raftd.ha.address.neighbours import Neighbours

GAPS_S = (0.2, 0.8, 1, 3, 5, 20)
"""The intervals between announcements. The first ones are short, because packets can be lost. The
last interval repeats, because another host may have overwritten the neighbors' caches."""
MIN_SPARE_S, MAX_SPARE_S = 2, 5
"""The address's lifetime in the kernel ends this long after the deadline, as a backstop for when no
process can run. The difference is the time between renewals, which wake all netlink listeners."""
RENEWAL_S = 20
"""The longest interval between renewals."""
WARNING_INTERVAL_S = 60
"""The minimum interval between warnings about an address conflict."""
CONFLICT_S = 25
"""A conflicting device is forgotten after this time. While present, it answers each probe."""
LINK_TIMEOUT_S = 5
"""How long the interface may be down, for example while the network is restarted."""
MAX_REMOVALS = 10
"""The maintainer gives up if the address is removed more often than this in quick succession."""
POLL_S = 0.5
"""How often the deadline is read. A deadline can appear or move closer, and a timeout does not
count the time during which the host is suspended."""
WITHDRAWN_S = 0.05
"""How often the deadline is read after it has passed."""
SEARCH_S = 0.2
"""How often a deleted interface is looked for."""
MIN_ORDER_GAP_S, MAX_ORDER_GAP_S = 0.25, 20
"""The order of the interface's addresses is checked soon after each event, and then at doubling
intervals. A new address is not an event: see `Changes`."""


class AddressMaintainer:
    """Maintains one floating address.

    `choose` returns where to add the address, and `time_left` the seconds until its deadline."""

    def __init__(
        self,
        choose: Callable[[], Place],
        kernel: Kernel,
        neighbours: Neighbours,
        warn: Callable[[str], None],
        time_left: Callable[[], float],
        debug: Callable[[str, str], None] = lambda *_: None,
    ) -> None:
        self._choose = choose
        self.place = choose()
        self._ip = self.place.ip
        self._is_attached = False
        self._kernel = kernel
        self._neighbours = neighbours
        self._warn, self._debug = warn, debug
        self._time_left = time_left
        self._due = 0.0
        """When the address next needs attention, apart from its deadline."""
        self._is_withdrawn = False
        self.link: Link | None = None
        """The link's state in the last turn, or None if it was down."""
        self._link_deadline = 0.0
        self.is_added = False
        self.expires = math.inf
        """When the kernel will remove the address, at the earliest."""
        self._next_renewal = 0.0
        self._removals = 0
        self._gap = 0
        self._next_announcement = 0.0
        self._next_warning = 0.0
        self._order_gap_s = MIN_ORDER_GAP_S
        self._next_order_check = 0.0
        self.conflicts: dict[bytes, float] = {}
        """The MAC address of each other device that uses the address, and when it was last seen."""

    def turn(self, now: float, *, has_events: bool = True) -> float:
        """Do any work that is due, and return the time of the next turn.

        `has_events` is False if neither the kernel nor a neighbor has reported anything. Raises
        AddressError and OSError."""
        if has_events or now >= self._due:
            self._due = self._keep(now)
        if self._ip.version == 4 and self.is_added:
            self._keep_order(now, has_events=has_events)
        if (left_s := self._time_left()) > 0 and self._needs_renewal(now, left_s):
            self._renew(now, left_s)
            left_s = self._time_left()
        if left_s > 0:
            where = f"is on {self.link.name}" if self.link else "waits for its interface to come up"
            why = "the agent confirms the lock" if left_s < math.inf else "no deadline applies"
            self._debug(f"{self._ip} {where}, and {why}", "state")
            return min(self._due, now + min(left_s, POLL_S))
        if not self._is_withdrawn:
            self._kernel.remove(*self.place)
            self._is_withdrawn, self.is_added, self._due = True, False, now
            self.expires = math.inf
            self._warn(f"removed {self._ip}: the agent did not confirm the lock in time")
        return now + WITHDRAWN_S

    def _needs_renewal(self, now: float, left_s: float) -> bool:
        least_s = min(left_s + MIN_SPARE_S, LIFETIME_S - RENEWAL_S)
        fits = least_s <= self.expires - now <= left_s + MAX_SPARE_S
        return self.is_added and (now >= self._next_renewal or not fits)

    def _renew(self, now: float, left_s: float) -> None:
        with suppress(OSError):  # if the address expires, `_add` restores it or reports the error
            self._kernel.renew(*self.place, _lifetime_s(left_s))
        self.expires, self._next_renewal = now + _lifetime_s(left_s), now + RENEWAL_S

    def _keep(self, now: float) -> float:
        """Add and announce the address as needed, and return when to do so again.

        The deadline is checked directly before each action, because any call may be slow."""
        owners = self._neighbours.owners()
        link = self._find_link()
        if link is None or not link.is_up:
            return self._wait(now, link)
        if (left_s := self._time_left()) <= 0:
            return now
        was_missing = self._add(link, left_s)
        if self._record_conflicts(now, owners) or was_missing or link != self.link:
            self._gap = 0
            self._next_announcement = self._next_renewal = now
        self.link = link
        if now >= self._next_announcement:
            self._announce(now, link)
        expiries = [each + CONFLICT_S for each in self.conflicts.values()]
        return min([self._next_announcement, *expiries])

    def _keep_order(self, now: float, *, has_events: bool) -> None:
        """Keep the address behind the host's own, which returns later after a network restart."""
        if has_events:
            self._order_gap_s = MIN_ORDER_GAP_S
            self._next_order_check = min(self._next_order_check, now + MIN_ORDER_GAP_S)
        if now < self._next_order_check:
            return
        self._next_order_check = now + self._order_gap_s
        self._order_gap_s = min(2 * self._order_gap_s, MAX_ORDER_GAP_S)
        with suppress(OSError):  # the next check tries again, and `_add` restores a lost address
            is_misplaced = hides_permanent_address(self.place, self._kernel.addresses(4))
            left_s = self._time_left()
            if is_misplaced and left_s > 0:
                self._next_renewal = now
                self._kernel.move_to_end(*self.place, _lifetime_s(left_s))
                self._debug(f"moved {self._ip} behind the host's permanent address", "")

    def _find_link(self) -> Link | None:
        """Return the state of the interface. If it was deleted, look for its replacement."""
        if (link := self._kernel.link(self.place.interface)) is None:
            self._is_attached = False
            with suppress(AddressError):
                # The prefix length stays, because the host's own address may not be back yet.
                self.place = self.place._replace(interface=self._choose().interface)
                link = self._kernel.link(self.place.interface)
        if link is not None and not self._is_attached:
            self._neighbours.attach(link)
            self._is_attached = True
        return link

    def _wait(self, now: float, link: Link | None) -> float:
        if self.link is not None:
            self.link = None
            self._link_deadline = now + LINK_TIMEOUT_S
        if now >= self._link_deadline:
            name = link.name if link else "the interface"
            raise AddressError(f"cannot assign {self._ip}: {name} is down")
        return self._link_deadline if link else min(self._link_deadline, now + SEARCH_S)

    def _record_conflicts(self, now: float, owners: set[bytes]) -> bool:
        """Record address conflicts, and return whether to restart the announcements.

        That happens once in WARNING_INTERVAL_S, or two hosts would answer each other forever."""
        others = owners - self._kernel.macs() if owners - self.conflicts.keys() else owners
        heard = self.conflicts | dict.fromkeys(others, now)
        self.conflicts = {mac: time for mac, time in heard.items() if now < time + CONFLICT_S}
        if now < self._next_warning:
            return False
        if others:
            macs = ", ".join(mac.hex(":") for mac in sorted(others))
            self._warn(f"address conflict: another host uses {self._ip} (MAC address {macs})")
            self._next_warning = now + WARNING_INTERVAL_S
        return bool(others)

    def _add(self, link: Link, left_s: float) -> bool:
        """Add the address if it is missing, and return whether it was."""
        try:
            is_missing = self._kernel.add(*self.place, _lifetime_s(left_s))
        except OSError as error:
            raise AddressError(f"cannot add {self._ip} to {link.name}: {error.strerror}") from error
        if is_missing and self.is_added:
            self._removals += 1
            if self._removals > MAX_REMOVALS:
                raise AddressError(f"another program keeps removing {self._ip} from {link.name}")
            self._warn(f"{self._ip} was removed from {link.name}, and has been added again")
        if self._is_withdrawn:
            self._warn(f"restored {self._ip}: this host still holds the lock")
        self._is_withdrawn, self.is_added = False, True
        return is_missing

    def _announce(self, now: float, link: Link) -> None:
        try:
            if self._time_left() > 0:
                self._neighbours.announce(link)
                self._debug(f"announced {self._ip} on {link.name}, and probed for conflicts", "")
        except OSError as error:
            self._warn(f"cannot announce {self._ip} on {link.name}: {error.strerror}")
        self._next_announcement = now + GAPS_S[self._gap]
        if self._gap < len(GAPS_S) - 1:
            self._gap += 1
        else:
            self._removals = 0


def _lifetime_s(left_s: float) -> int:
    return int(min(LIFETIME_S, left_s + MAX_SPARE_S))
