"""`LoginQueue` rejects a login immediately if its password cannot be checked in time.

A node checks one password at a time, in the order that raftd.etcd.attempts describes. Without a
limit, the queue grows until each check ends just after its caller has timed out, and all fail.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable

import trio

from raftd.errors import Busy

Asker = tuple[str, str]
"""The name of an already authenticated client, or else "" and the network of an anonymous one."""

SHARE = 0.75
"""The part of its time that a login may spend in the queue. The rest is for storing its token."""
BURST = 5.0
"""Seconds for which the queue may stay occupied before that counts as an overload."""
OVERLOAD_WAIT = 1.0
"""The longest wait in seconds during an overload, except for an asker's first login in the queue.
Clients of the JSON gateway do not send their timeout, and it is often shorter than the node's."""
_FIRST_ESTIMATE = 0.06
_SMOOTHING = 1 / 8
_TOO_MANY = "too many logins are waiting at this node; try again, or use another node"


class LoginQueue:
    """Counts the checks that wait or run, and measures how fast they complete."""

    def __init__(self) -> None:
        self._queued: Counter[Asker] = Counter()
        self._check_seconds = _FIRST_ESTIMATE
        """A moving average of the time between two results."""
        self._occupied_since = 0.0
        self._last_result_at = 0.0

    async def run(
        self, asker: Asker, deadline: float, check: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Return the result of `check`, which waits for its turn and is shielded from then on.

        Raises Busy, without the cost of a check, if the result would not be ready before
        `deadline`. That happens immediately, unless the expected wait turns out to be too short.
        """
        arrived = trio.current_time()
        patience = SHARE * (deadline - arrived)
        if not self._queued:
            self._occupied_since = arrived
        elif self._would_be_late(asker, patience):
            raise Busy(_TOO_MANY)
        self._queued[asker] += 1
        try:
            with trio.move_on_at(arrived + patience):
                is_right = await check()
                self._measure(arrived)
                return is_right
            raise Busy(_TOO_MANY)
        finally:
            self._queued[asker] -= 1
            if not self._queued[asker]:
                del self._queued[asker]

    def _would_be_late(self, asker: Asker, patience: float) -> bool:
        if asker in self._queued and trio.current_time() - self._occupied_since > BURST:
            patience = min(patience, OVERLOAD_WAIT)
        return (self._checks_before(asker) + 1) * self._check_seconds > patience

    def _checks_before(self, asker: Asker) -> int:
        """Estimate how many checks run before a new one of `asker`. Askers are served round-robin,
        and all anonymous askers share one turn."""
        own = self._queued[asker]
        others = [(each[0], count) for each, count in self._queued.items() if each != asker]
        clients = [count for client, count in others if client]
        strangers = [count for client, count in others if not client]
        if asker[0]:
            clients.append(sum(strangers))
        else:
            own += sum(min(count, own + 1) for count in strangers)
        return own + sum(min(count, own + 1) for count in clients)

    def _measure(self, arrived: float) -> None:
        now = trio.current_time()
        seconds, self._last_result_at = now - max(arrived, self._last_result_at), now
        self._check_seconds += _SMOOTHING * (seconds - self._check_seconds)
