"""Safety margins: how long before a lease expires (`until`) raftctl stops the programs it protects.

    |◀──────────────────────── ttl_s ────────────────────────▶|
    keep-alive sent              SIGTERM ◀─ stop_s ─▶ SIGKILL  until

The defaults are 15 s and 4 s. With a shorter TTL, all times shrink in proportion. With fencing,
SIGKILL comes 10 s before `until`, so that the watchdog can reset the host in between. Floating
addresses need no time to stop, so a set of only addresses is removed one tick before `until`.
"""

from __future__ import annotations

from typing import NamedTuple

from raftd.client.leases import SESSION_TTL_S, tick

ADDRESS_TTL_S = 2.4
"""The default TTL for a set of only addresses. It must outlast TCP's retransmission delays after a
short network outage."""
CLOCK_FACTOR = 1.12
"""The voters multiply the TTL and the grace period by this factor, to allow for slewed clocks."""
FENCE_S = 10.0
"""The watchdog resets the host in the second half of this time: see raftd.ha.fence.feeder."""


class Margins(NamedTuple):
    """The timing of one lease, in seconds."""

    ttl_s: float = SESSION_TTL_S
    stop_s: float | None = None
    """The time that a program needs to stop. None means four ticks."""
    fences: bool = False
    only_addresses: bool = False
    """Whether the set consists only of floating addresses. Unlike the other fields, this can change
    during a lease, because it depends on the current set."""

    @property
    def stops_immediately(self) -> bool:
        """Whether the set is removed at `kill_s`, without an earlier request to stop."""
        return self.only_addresses and self.stop_s is None and not self.fences

    @property
    def tick_s(self) -> float:
        """One second, or less with a short TTL."""
        return tick(self.ttl_s)

    @property
    def kill_s(self) -> float:
        """How long before `until` the program receives SIGKILL."""
        return FENCE_S if self.fences else self.tick_s

    @property
    def term_s(self) -> float:
        """How long before `until` the program is asked to stop (SIGTERM, `systemctl stop`).

        This is the session's `reserve`. Even a program that stops immediately gets two ticks,
        because the request itself takes time."""
        if self.stops_immediately:
            return self.kill_s
        stop_s = 4 * self.tick_s if self.stop_s is None else self.stop_s
        return max(stop_s, 2 * self.tick_s) + self.kill_s

    @property
    def stop_time_s(self) -> float:
        """The time a program has to stop when its lease is not at risk: one tick longer."""
        return self.term_s - self.kill_s + self.tick_s


TERM_S = Margins().term_s
KILL_S = Margins().kill_s
