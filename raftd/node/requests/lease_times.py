"""`LeaseTimes`: the leader's record of when each lease was renewed, for one term.

It starts empty, so every lease gets its full TTL again. Times are on CLOCK_MONOTONIC_RAW.
raftd.node.requests.leases uses it, and explains why a lease never expires too early.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from raftd.state_machine.kv.leases import FOUNDING, FOUNDING_TTL_MS
from raftd.state_machine.kv.queries import Lease, LeasesFound

LONG_TTL_MS = 60_000
"""A lease with a longer TTL is a long lease. A change of leader does not restart its TTL."""
CLOCK_ERROR = 0.01
"""The fraction by which the leader's clock may run faster than the holder's, without slewing."""
MAX_SLEW = 0.1
"""The fraction by which a time daemon can slow the holder's clock down: see adjtimex(2).
chrony slews by up to 8.3 % by default. etcd clients expect a lease to expire soon after its TTL, so
an ordinary lease gets an earlier deadline instead of a later expiry."""
SLEWED_CLOCK_ERROR = 0.12
"""The fraction by which a voter's clock may run faster than the holder's slewed clock."""
GRACE = 10.0
"""Seconds by which a direct lease is extended before a planned pause: see raftd.node.sessions."""
TICK = 1.0
TICKS_IN_TTL = 15
MARGIN = 1.0
MARGIN_PART = 7
"""The leader waits MARGIN seconds beyond the TTL, or 1/MARGIN_PART of the TTL if that is less."""
FREEZE_THRESHOLD = 2.0
"""A gap of more seconds between two checks means that the process was frozen. Keep-alives may then
be waiting in its sockets."""
LEARNED_A_SECOND = 1000
"""The leases to read per second. If there are more, they are read once a second, even if one of
them has a short TTL."""
AGE_INTERVAL = 60.0
"""Seconds after which the ages of long leases are recorded in the log again."""
AGE_PART = 4
"""Early in a term, ages are recorded sooner: after 1/AGE_PART of the term so far. This ensures that
most of a short term also counts toward the age of a lease."""


def is_long(lease: Lease) -> bool:
    return lease.ttl_ms > LONG_TTL_MS


def tick(ttl_ms: float) -> float:
    """Return the seconds between two checks of a lease, by its node and by the leader: one, or less
    with a TTL under 15 s."""
    return min(TICK, ttl_ms / 1000 / TICKS_IN_TTL)


def margin(ttl_ms: int, *, is_direct: bool = False) -> float:
    """Return the seconds that a lease lasts beyond its TTL and the clock error."""
    return tick(ttl_ms) / 2 if is_direct else min(MARGIN, ttl_ms / 1000 / MARGIN_PART)


def founding_wait() -> float:
    """Return the seconds for which the founding lease lasts. It represents all leases of the old
    cluster, including a direct lease with the grace period, so it lasts as long as that."""
    return (FOUNDING_TTL_MS / 1000 + GRACE) * (1 + SLEWED_CLOCK_ERROR) + MARGIN


def slew_allowance_ms(ttl_ms: int, *, is_direct: bool) -> int:
    """Return how long before the end of the TTL a holder must stop relying on its lease, because
    its clock may be slewed. A direct lease expires later instead."""
    return 0 if is_direct else math.ceil(ttl_ms * MAX_SLEW)


class LeaseTimes:
    def __init__(self, term: int, now: float) -> None:
        self.term = term
        self.applied_index = -1
        """The applied index at which the leases were last read."""
        self._leases: dict[int, Lease] = {}
        self._renewed: dict[int, float] = {}
        """When the TTL of each lease last started to run."""
        self._ends: dict[int, int] = {}
        """Leases whose end is in the log, and the index of that entry."""
        self.tick = TICK
        """The tick of the shortest lease: the seconds until the next check is due."""
        self._learned = -math.inf
        self._first_end = -math.inf
        """No lease expires before this time."""
        self._checked_at = -math.inf
        self._began = self._aged = now

    def may_learn(self, now: float) -> bool:
        """Return whether it is time to read all leases again."""
        return now >= self._learned + min(TICK, len(self._leases) / LEARNED_A_SECOND)

    def learn(self, found: LeasesFound, now: float) -> None:
        """Replace the known leases with those in this node's state, except for direct leases."""
        known, renewed = self._leases, self._renewed
        leases = [lease for lease in found.leases if not lease.direct]
        self.applied_index = found.applied_index
        self._leases = {lease.id: lease for lease in leases}
        self.tick = tick(min((lease.ttl_ms for lease in leases), default=math.inf))
        self._learned, self._first_end = now, -math.inf
        self._renewed = {}
        for lease in leases:
            began = renewed.get(lease.id, -math.inf)
            if lease.id not in known or known[lease.id].granted != lease.granted:
                began = max(began, now - lease.age_ms / 1000)
            self._renewed[lease.id] = began
        self._ends = {
            id_: index
            for id_, index in self._ends.items()
            if id_ in self._leases and index > found.applied_index
        }

    def renew(self, ids: Iterable[int], now: float) -> None:
        """Record a keep-alive. It has no effect on a closed lease."""
        for id_ in ids:
            if id_ not in self._leases or not self._leases[id_].closed:
                self._renewed[id_] = now

    def is_alive(self, id_: int) -> bool:
        """Return whether a keep-alive needs only a majority's confirmation, and no state lookup."""
        lease = self._leases.get(id_)
        if lease is None or lease.granted != id_:  # a client may choose the same id again
            return False
        return not (lease.closed or is_long(lease) or id_ in self._ends)

    def age_ms(self, id_: int, granted: int, now: float) -> int | None:
        """Return the time since the lease was renewed, or None if the lease is not known yet."""
        if id_ not in self._leases or self._leases[id_].granted != granted:
            return None
        return max(0, int((now - self._renewed[id_]) * 1000))

    def founding_left(self, now: float) -> float:
        """Return the seconds until the founding lease expires, or 0 if there is none."""
        return max(0, self._end(self._leases[FOUNDING]) - now) if FOUNDING in self._leases else 0

    def end_index(self, ids: Iterable[int]) -> int:
        """Return the index of the last entry that expires one of these leases, or 0."""
        return max((self._ends.get(id_, 0) for id_ in ids), default=0)

    def overdue(self, now: float) -> list[Lease]:
        """Return the leases that are due to expire. Call this once per `tick`."""
        gap, self._checked_at = now - self._checked_at, now
        if gap > FREEZE_THRESHOLD:
            short = (id_ for id_, lease in self._leases.items() if not is_long(lease))
            self._renewed |= dict.fromkeys(short, now)
            return []
        if gap > 2 * self.tick:
            self._discount(gap, now)
        if now <= self._first_end:
            return []
        ends = {id_: self._end(each) for id_, each in self._leases.items() if id_ not in self._ends}
        self._first_end = min(ends.values(), default=math.inf)
        return [self._leases[id_] for id_, end in ends.items() if now > end]

    def _discount(self, gap: float, now: float) -> None:
        """Count a gap of more than two of a lease's ticks as a single tick. A busy host has many
        such gaps: if each restarted the TTL, the lease would never expire."""
        for id_, lease in self._leases.items():
            if gap > 2 * (one := tick(lease.ttl_ms)):
                self._renewed[id_] = min(now, self._renewed[id_] + gap - one)

    def _end(self, lease: Lease) -> float:
        """Return when the lease expires."""
        if lease.id == FOUNDING:
            return self._renewed[lease.id] + founding_wait()
        ttl = lease.ttl_ms / 1000
        return self._renewed[lease.id] + ttl * (1 + CLOCK_ERROR) + margin(lease.ttl_ms)

    def ending(self, leases: Iterable[Lease], index: int) -> None:
        """Record that the entry `index` expires these leases."""
        self._ends |= dict.fromkeys([lease.id for lease in leases], index)

    def ages(self, now: float) -> list[tuple[Lease, int]]:
        """Return all long leases with their ages in milliseconds, if it is time to record them."""
        interval = min(AGE_INTERVAL, max(TICK, (self._aged - self._began) / AGE_PART))
        if now - self._aged < interval:
            return []
        self._aged = now
        return [
            (lease, int((now - self._renewed[id_]) * 1000))
            for id_, lease in self._leases.items()
            if is_long(lease)
        ]
