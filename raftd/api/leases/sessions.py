"""`ServedSession`: the state of a lease that the node reports to its connected holder.

`renewer` keeps sessions alive, and `locks` says which of them hold a lock.
"""

from __future__ import annotations

import msgspec
import trio

from raftd.errors import LeaseLost
from raftd.node.requests.lease_times import slew_allowance_ms

PART = 5
"""A lease is renewed when its holder can rely on it for 1/PART less than its TTL."""
SHORT_TTL_MS = 7000
SHORT_PART = 7.5
"""The same for a direct lease below SHORT_TTL_MS: two ticks, so that it survives longer pauses."""


class LeaseValidity(msgspec.Struct, frozen=True):
    """The holder may rely on the lease `id` until `until_ms` on CLOCK_BOOTTIME."""

    id: int
    ttl_ms: int
    until_ms: int
    is_direct: bool = False
    """The voters renew the lease (raftd.node.sessions), and not the leader."""

    @classmethod
    def since(
        cls, sent: float, lease: int, ttl_ms: int, *, is_direct: bool = False
    ) -> LeaseValidity:
        """Return the lease as renewed by a keep-alive that was `sent` at this boot time."""
        valid_ms = ttl_ms - slew_allowance_ms(ttl_ms, is_direct=is_direct)
        return cls(lease, ttl_ms, int(sent * 1000) + valid_ms, is_direct)

    @property
    def allowance_ms(self) -> int:
        """The time from `until_ms` to the end of the TTL."""
        return slew_allowance_ms(self.ttl_ms, is_direct=self.is_direct)


class Place(msgspec.Struct, frozen=True):
    """The session's place in the queue for a lock, after `before` others. `token` is the
    revision that created the session's key."""

    before: int
    token: int


class ServedSession:
    """A lease that this node renews. `held` says until when the client may rely on it, and `place`
    whether the client holds the lock that it has requested. `next` waits for a change to either."""

    def __init__(self, held: LeaseValidity) -> None:
        self.held = held
        self._sent_ms = held.until_ms + held.allowance_ms - held.ttl_ms
        """When the newest successful keep-alive was sent."""
        self.place: Place | None = None
        self.wants_lock = False
        """Whether the session has queued for a lock, or may have. True before `place` is known."""
        self.grace = 0.0
        """Seconds for which the client may be away, because it has announced its own restart."""
        self._lost: str | None = None
        self._updated = trio.Event()

    @property
    def id(self) -> int:
        return self.held.id

    @property
    def is_direct(self) -> bool:
        return self.held.is_direct

    @property
    def until_ms(self) -> int:
        return self.held.until_ms

    async def next(self) -> LeaseValidity:
        """Wait until the session has changed since the last call. Raises LeaseLost."""
        await self._updated.wait()
        if self._lost is not None:
            raise LeaseLost(self.id, self._lost)
        self._updated = trio.Event()
        return self.held

    @property
    def due_ms(self) -> float:
        """When the next keep-alive is due, on CLOCK_BOOTTIME."""
        ttl_ms = self.held.ttl_ms
        is_short = self.is_direct and ttl_ms < SHORT_TTL_MS
        return self._sent_ms + ttl_ms / (SHORT_PART if is_short else PART) - self.held.allowance_ms

    def renew(self, sent: float, grace: float = 0.0) -> None:
        self._sent_ms = max(self._sent_ms, int(sent * 1000))
        held = LeaseValidity.since(
            sent + grace, self.id, self.held.ttl_ms, is_direct=self.is_direct
        )
        if held.until_ms > self.held.until_ms:  # answers may overtake each other
            self.held = held
            self._updated.set()

    def move(self, place: Place) -> None:
        if place != self.place:
            self.place = place
            self._updated.set()

    def lose(self, reason: str) -> None:
        self._lost = reason
        self._updated.set()
