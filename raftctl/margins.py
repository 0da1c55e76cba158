"""`Margins`: how long before `until` raftctl stops what must not outlive its lock.

    |◀──────────────────────── ttl_s ────────────────────────▶|
    keep-alive sent              SIGTERM ◀─ stop_s ─▶ SIGKILL  until

The defaults are 15 s and 4 s. With a shorter TTL, all times shrink in proportion.
"""

from __future__ import annotations

from typing import NamedTuple

from raftd.client.leases import SESSION_TTL_S, tick


class Margins(NamedTuple):
    ttl_s: float = SESSION_TTL_S
    stop_s: float | None = None
    """The time that a program needs to stop. None: four ticks."""

    @property
    def tick_s(self) -> float:
        """One second, or less with a short TTL."""
        return tick(self.ttl_s)

    @property
    def kill_s(self) -> float:
        """The program gets SIGKILL so long before `until`."""
        return self.tick_s

    @property
    def term_s(self) -> float:
        """It is asked to stop (SIGTERM, `systemctl stop`) so long before `until`. This is the
        session's `reserve`. Even a program that stops at once gets two ticks: asking takes time."""
        stop_s = 4 * self.tick_s if self.stop_s is None else self.stop_s
        return max(stop_s, 2 * self.tick_s) + self.kill_s


TERM_S = Margins().term_s
KILL_S = Margins().kill_s
