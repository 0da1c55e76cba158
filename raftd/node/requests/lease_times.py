"""What a leader knows about the time of leases, for one term: `LeaseTimes`.

It starts with nothing, so it gives every lease its full time again. Times are in monotonic seconds.
raftd.node.requests.leases uses it, and explains why a lease never ends too early.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.kv.queries import Lease, LeasesFound

LONG_TTL_MS = 60_000
"""A lease with a longer TTL is a long lease. Changes of leader do not start its time again."""
CLOCK_ERROR = 0.01
"""By so much may the leader's clock be faster than the holder's."""
GRACE = 10.0
"""Seconds by which a direct lease is extended before a planned pause: see raftd.node.sessions."""
TICK = 1.0
TICKS_IN_TTL = 15
MARGIN = 1.0
MARGIN_PART = 7
"""The leader waits for MARGIN seconds more in any case, or for this part of a shorter TTL."""
STANDSTILL = 2.0
"""If the last look was more seconds ago, the process stood still. Keep-alives may wait in its
sockets."""
LEARNED_A_SECOND = 1000
"""Leases. If there are more, they are read only once a second, however short one of them is."""
AGE_INTERVAL = 60.0
"""Seconds after which the ages of long leases are written down again."""
AGE_PART = 4
"""Early in a term they are written sooner: after this part of the term so far. So most of a short
term counts, too."""


def is_long(lease: Lease) -> bool:
    return lease.ttl_ms > LONG_TTL_MS


def tick(ttl_ms: float) -> float:
    """The seconds between two looks at a lease, by its node and by the leader: one, or less with a
    TTL under 15 s."""
    return min(TICK, ttl_ms / 1000 / TICKS_IN_TTL)


def margin(ttl_ms: int, *, is_direct: bool = False) -> float:
    """Return the seconds that a lease lasts beyond its TTL and the clock error."""
    return tick(ttl_ms) / 2 if is_direct else min(MARGIN, ttl_ms / 1000 / MARGIN_PART)


class LeaseTimes:
    def __init__(self, term: int, now: float) -> None:
        self.term = term
        self.applied_index = -1
        """The state from which the leases are known."""
        self._leases: dict[int, Lease] = {}
        self._renewed: dict[int, float] = {}
        """When the time of each lease began."""
        self._ends: dict[int, int] = {}
        """Leases whose end is in the log, and the index of that entry."""
        self.tick = TICK
        """That of the shortest lease. The next look is due after so many seconds."""
        self._learned = -math.inf
        self._first_end = -math.inf
        """No lease is over before this time."""
        self._looked = -math.inf
        self._began = self._aged = now

    def may_learn(self, now: float) -> bool:
        """Whether it is time to read all leases again."""
        return now >= self._learned + min(TICK, len(self._leases) / LEARNED_A_SECOND)

    def learn(self, found: LeasesFound, now: float) -> None:
        """All leases, as they are now in this node's state. Direct leases are not counted here."""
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
        """A keep-alive has come. It does not help a lease that was closed."""
        for id_ in ids:
            if id_ not in self._leases or not self._leases[id_].closed:
                self._renewed[id_] = now

    def is_alive(self, id_: int) -> bool:
        """Whether a keep-alive needs nothing but a majority. Otherwise the state has to tell."""
        lease = self._leases.get(id_)
        if lease is None or lease.granted != id_:  # a client may choose the same id again
            return False
        return not (lease.closed or is_long(lease) or id_ in self._ends)

    def age_ms(self, id_: int, granted: int, now: float) -> int | None:
        """None if the lease is not known yet."""
        if id_ not in self._leases or self._leases[id_].granted != granted:
            return None
        return max(0, int((now - self._renewed[id_]) * 1000))

    def end_index(self, ids: Iterable[int]) -> int:
        """The last entry in the log that ends one of these leases, or 0."""
        return max((self._ends.get(id_, 0) for id_ in ids), default=0)

    def overdue(self, now: float) -> list[Lease]:
        """The leases whose time is over. Call it once a `tick`."""
        gap, self._looked = now - self._looked, now
        if gap > STANDSTILL:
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
        """A gap of more than two ticks is a standstill for a lease, and counts as one tick. A busy
        host has many such gaps: if each gave the full time again, the lease would never end."""
        for id_, lease in self._leases.items():
            if gap > 2 * (one := tick(lease.ttl_ms)):
                self._renewed[id_] = min(now, self._renewed[id_] + gap - one)

    def _end(self, lease: Lease) -> float:
        """The founding lease stands for all lost leases, and one may have had the grace period."""
        ttl = lease.ttl_ms / 1000 + (GRACE if lease.id == FOUNDING else 0)
        return self._renewed[lease.id] + ttl * (1 + CLOCK_ERROR) + margin(lease.ttl_ms)

    def ending(self, leases: Iterable[Lease], index: int) -> None:
        """The entry `index` ends these leases."""
        self._ends |= dict.fromkeys([lease.id for lease in leases], index)

    def ages(self, now: float) -> list[tuple[Lease, int]]:
        """When it is time to write them down, all long leases and their ages in milliseconds."""
        interval = min(AGE_INTERVAL, max(TICK, (self._aged - self._began) / AGE_PART))
        if now - self._aged < interval:
            return []
        self._aged = now
        return [
            (lease, int((now - self._renewed[id_]) * 1000))
            for id_, lease in self._leases.items()
            if is_long(lease)
        ]
