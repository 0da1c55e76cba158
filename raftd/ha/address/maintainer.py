"""Adds a floating address to an interface, keeps it there, and announces it.

Call `turn` at the start, whenever something may have changed, and at the time that it returns.
Two times limit how long the address stays:

- The *deadline* is shortly before the agent's lease expires, and the maintainer then removes the
  address. It adds the address again if the deadline advances, which happens if the agent was only
  delayed and this host still has the lock.
- The *lifetime* is stored in the kernel, which removes the address even if no process can run. A
  *renewal* sets the lifetime again, so that it ends a few seconds after the current deadline.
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

    `choose` returns where to add the address. `time_left` returns the seconds until its deadline,
    or infinity if there is none. `debug` takes a line and a topic, and omits a line that repeats
    the last one of its topic."""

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
        self._kernel = kernel
        self._neighbours = neighbours
        self._warn = warn
        self._time_left = time_left
        self._debug = debug

        self.place = choose()
        self._ip = self.place.ip
        self._next_upkeep = 0.0
        """When `_add_and_announce` must run again, even without an event."""

        self.link: Link | None = None
        """The link's state in the last turn, or None if it was down."""
        self._link_deadline = 0.0
        """When to give up on a link that is down. At the start, that is immediately."""
        self._is_attached = False
        """`_neighbours` is bound to the current interface."""

        self.is_added = False
        self._is_withdrawn = False
        """The address was removed at its deadline, and has not been added since."""
        self._removals = 0
        """How often another program has recently removed the address."""
        self.expires = math.inf
        """When the kernel will remove the address, at the earliest."""
        self._next_renewal = 0.0

        self._next_announcement = 0.0
        self._gap_index = 0
        """The position in GAPS_S of the interval that follows the next announcement."""

        self._next_order_check = 0.0
        self._order_gap_s = MIN_ORDER_GAP_S

        self.conflicts: dict[bytes, float] = {}
        """The MAC address of each other device that uses the address, and when it was last seen."""
        self._next_conflict_warning = 0.0

    def turn(self, now: float, *, has_events: bool = True) -> float:
        """Do any work that is due, and return the time of the next turn.

        `has_events` is False if neither the kernel nor a neighbor has reported anything. Raises
        AddressError and OSError."""
        if has_events or now >= self._next_upkeep:
            self._next_upkeep = self._add_and_announce(now)
        if self._ip.version == 4 and self.is_added:
            self._keep_order(now, has_events=has_events)
        left_s = self._time_left()
        if left_s > 0 and self._needs_renewal(now, left_s):
            self._renew(now, left_s)
            left_s = self._time_left()  # The deadline may have passed during the renewal.
        if left_s <= 0:
            self._withdraw(now)
            return now + WITHDRAWN_S
        where = f"is on {self.link.name}" if self.link else "waits for its interface to come up"
        why = "the agent confirms the lock" if left_s < math.inf else "no deadline applies"
        self._debug(f"{self._ip} {where}, and {why}", "state")
        next_deadline_check = now + min(left_s, POLL_S)
        return min(self._next_upkeep, next_deadline_check)

    def _withdraw(self, now: float) -> None:
        """Remove the address because its deadline has passed, unless that is already done."""
        if self._is_withdrawn:
            return
        self._kernel.remove(*self.place)
        self._is_withdrawn = True
        self.is_added = False
        self.expires = math.inf
        self._next_upkeep = now  # The next turn adds the address if the deadline has advanced.
        self._warn(f"removed {self._ip}: the agent did not confirm the lock in time")

    def _needs_renewal(self, now: float, left_s: float) -> bool:
        """Return whether a renewal is due, or the lifetime no longer matches the deadline."""
        if not self.is_added:
            return False
        if now >= self._next_renewal:
            return True
        remaining_s = self.expires - now
        # No lifetime can outlast a distant deadline. It is then enough to have as much left as the
        # longest lifetime has when its regular renewal is due.
        shortest_s = min(left_s + MIN_SPARE_S, LIFETIME_S - RENEWAL_S)
        longest_s = left_s + MAX_SPARE_S
        return remaining_s < shortest_s or remaining_s > longest_s

    def _renew(self, now: float, left_s: float) -> None:
        """Set the address's lifetime in the kernel for a deadline that is `left_s` away."""
        lifetime_s = _lifetime_s(left_s)
        # If this fails and the address expires, `_add` restores the address or reports the error.
        with suppress(OSError):
            self._kernel.renew(*self.place, lifetime_s)
        self.expires = now + lifetime_s
        self._next_renewal = now + RENEWAL_S

    def _add_and_announce(self, now: float) -> float:
        """Add and announce the address as needed, and return when to call this method again.

        The deadline is checked directly before each action, because any call may be slow."""
        owners = self._neighbours.owners()
        link = self._find_link()
        if link is None or not link.is_up:
            return self._wait_for_link(now, link)
        left_s = self._time_left()
        if left_s <= 0:
            return now
        was_missing = self._add(link, left_s)
        has_reported_conflict = self._record_conflicts(now, owners)
        if has_reported_conflict or was_missing or link != self.link:
            # The neighbors may have no MAC address or a wrong one, so the announcements restart.
            self._gap_index = 0
            self._next_announcement = now
            self._next_renewal = now
        self.link = link
        if now >= self._next_announcement:
            self._announce(now, link)
        conflict_expiries = [last_seen + CONFLICT_S for last_seen in self.conflicts.values()]
        return min([self._next_announcement, *conflict_expiries])

    def _keep_order(self, now: float, *, has_events: bool) -> None:
        """Move an IPv4 address behind the host's permanent address, if a check is due and finds
        the floating address in front.

        After a network restart, the floating address can return first. Outgoing connections would
        then use it as their source, and would break in a failover."""
        if has_events:
            self._order_gap_s = MIN_ORDER_GAP_S
            self._next_order_check = min(self._next_order_check, now + MIN_ORDER_GAP_S)
        if now < self._next_order_check:
            return
        self._next_order_check = now + self._order_gap_s
        self._order_gap_s = min(2 * self._order_gap_s, MAX_ORDER_GAP_S)
        # After an error, the next check tries again, and `_add` restores a lost address.
        with suppress(OSError):
            is_misplaced = hides_permanent_address(self.place, self._kernel.addresses(4))
            left_s = self._time_left()
            # The move adds the address again, which is forbidden after the deadline.
            if is_misplaced and left_s > 0:
                self._next_renewal = now  # The move changes the lifetime, but not `expires`.
                self._kernel.move_to_end(*self.place, _lifetime_s(left_s))
                self._debug(f"moved {self._ip} behind the host's permanent address", "")

    def _find_link(self) -> Link | None:
        """Return the state of the interface, or None if it is missing.

        If the interface was deleted, look for its replacement, which has another index. Also bind
        `_neighbours` to an interface that is used for the first time."""
        link = self._kernel.link(self.place.interface)
        if link is None:
            self._is_attached = False
            with suppress(AddressError):
                new_index = self._choose().interface
                # The prefix length stays, because the host's own address may not be back yet.
                self.place = self.place._replace(interface=new_index)
                link = self._kernel.link(new_index)
        if link is not None and not self._is_attached:
            self._neighbours.attach(link)
            self._is_attached = True
        return link

    def _wait_for_link(self, now: float, link: Link | None) -> float:
        """Return when to look again at an interface that is down, or missing if `link` is None.

        Raises AddressError if it has never been up. After LINK_TIMEOUT_S, this also raises the
        error to cause a failover. That is pointless while no deadline applies, and while the set is
        suspended, because the switch may be down for all hosts."""
        was_up = self.link is not None
        has_been_up = was_up or self._link_deadline > 0
        if was_up or (has_been_up and not 0 < self._time_left() < math.inf):
            self.link = None
            self._link_deadline = now + LINK_TIMEOUT_S
        if now >= self._link_deadline:
            name = link.name if link else "the interface"
            raise AddressError(f"cannot assign {self._ip}: {name} is down")
        if link is None:
            return min(self._link_deadline, now + SEARCH_S)
        return self._link_deadline  # If the link comes up earlier, an event causes a turn.

    def _record_conflicts(self, now: float, owners: set[bytes]) -> bool:
        """Update `conflicts` with `owners`, the MAC addresses that have just claimed the address.

        Return whether a conflict was logged, in which case the caller restarts the announcements.
        That happens once in WARNING_INTERVAL_S, or two hosts would answer each other forever."""
        # Another interface of this host can answer a probe, which is no conflict. Listing the
        # interfaces is unnecessary if all owners are already known to be other devices.
        has_new_owner = any(mac not in self.conflicts for mac in owners)
        other_devices = owners - self._kernel.macs() if has_new_owner else owners
        last_seen = dict(self.conflicts)
        for mac in other_devices:
            last_seen[mac] = now
        self.conflicts = {mac: time for mac, time in last_seen.items() if now < time + CONFLICT_S}
        if not other_devices or now < self._next_conflict_warning:
            return False
        macs = ", ".join(mac.hex(":") for mac in sorted(other_devices))
        self._warn(f"address conflict: another host uses {self._ip} (MAC address {macs})")
        self._next_conflict_warning = now + WARNING_INTERVAL_S
        return True

    def _add(self, link: Link, left_s: float) -> bool:
        """Add the address if it is missing, and return whether it was.

        Raises AddressError if the kernel rejects it, or if another program keeps removing it."""
        try:
            was_missing = self._kernel.add(*self.place, _lifetime_s(left_s))
        except OSError as error:
            raise AddressError(f"cannot add {self._ip} to {link.name}: {error.strerror}") from error
        if was_missing and self.is_added:
            self._removals += 1
            if self._removals > MAX_REMOVALS:
                raise AddressError(f"another program keeps removing {self._ip} from {link.name}")
            self._warn(f"{self._ip} was removed from {link.name}, and has been added again")
        if self._is_withdrawn:
            self._warn(f"restored {self._ip}: this host still holds the lock")
        self._is_withdrawn = False
        self.is_added = True
        return was_missing

    def _announce(self, now: float, link: Link) -> None:
        """Announce the address unless its deadline has passed, and schedule the next time."""
        try:
            if self._time_left() > 0:
                self._neighbours.announce(link)
                self._debug(f"announced {self._ip} on {link.name}, and probed for conflicts", "")
        except OSError as error:
            self._warn(f"cannot announce {self._ip} on {link.name}: {error.strerror}")
        self._next_announcement = now + GAPS_S[self._gap_index]
        if self._gap_index < len(GAPS_S) - 1:
            self._gap_index += 1
        else:
            # Each removal restarts the announcements. They have reached their last interval, so
            # the address has stayed for a while, and earlier removals no longer count.
            self._removals = 0


def _lifetime_s(left_s: float) -> int:
    """Return the lifetime, in whole seconds, for an address whose deadline is `left_s` away."""
    return int(min(LIFETIME_S, left_s + MAX_SPARE_S))
