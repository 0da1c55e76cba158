"""`LoginQueue` rejects a login immediately if its password cannot be checked in time.

A node checks one password at a time, in the order that raftd.etcd.attempts describes. Without a
limit, the queue grows until each check ends just after its caller has timed out, and all fail.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable

import trio

from raftd.errors import Busy

Requester = tuple[str, str]
"""The name of an already authenticated client, or else "" and the network of an anonymous one."""

SHARE = 0.75
"""The part of its time that a login may spend in the queue. The rest is for storing its token."""
BURST = 5.0
"""Seconds for which the queue may stay occupied before that counts as an overload."""
OVERLOAD_WAIT = 1.0
"""The longest wait in seconds during an overload, except for a requester's first queued login.
Clients of the JSON gateway do not send their timeout, and it is often shorter than the node's."""
_FIRST_ESTIMATE = 0.06
_SMOOTHING = 1 / 8
_TOO_MANY = "too many logins are waiting at this node; try again, or use another node"


class LoginQueue:
    """Counts the checks that wait or run, and measures how fast they complete."""

    def __init__(self) -> None:
        self._queued: Counter[Requester] = Counter()
        self._check_seconds = _FIRST_ESTIMATE
        """A moving average of the time between two results."""
        self._occupied_since = 0.0
        self._last_result_at = 0.0

    async def run(
        self, requester: Requester, deadline: float, check: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Return the result of `check`, which waits for its turn and is shielded from then on.

        Raises Busy, without the cost of a check, if the result would not be ready before
        `deadline`. That happens immediately, unless the expected wait turns out to be too short.
        """
        arrived = trio.current_time()
        max_wait = SHARE * (deadline - arrived)
        if not self._queued:
            self._occupied_since = arrived
        elif self._would_be_late(requester, max_wait):
            raise Busy(_TOO_MANY)
        self._queued[requester] += 1
        try:
            with trio.move_on_at(arrived + max_wait):
                is_right = await check()
                self._measure(arrived)
                return is_right
            raise Busy(_TOO_MANY)
        finally:
            self._queued[requester] -= 1
            if not self._queued[requester]:
                del self._queued[requester]

    def _would_be_late(self, requester: Requester, max_wait: float) -> bool:
        if requester in self._queued and trio.current_time() - self._occupied_since > BURST:
            max_wait = min(max_wait, OVERLOAD_WAIT)
        return (self._checks_before(requester) + 1) * self._check_seconds > max_wait

    def _checks_before(self, requester: Requester) -> int:
        """Estimate how many checks run before a new one of `requester`. Requesters take turns,
        and all anonymous requesters share one turn."""
        own = self._queued[requester]
        clients = []
        anonymous = []
        for other, count in self._queued.items():
            if other == requester:
                continue
            if _is_authenticated(other):
                clients.append(count)
            else:
                anonymous.append(count)
        # The new check runs in the requester's turn number `own + 1`. Until then, each other
        # requester gets at most that many turns.
        if _is_authenticated(requester):
            clients.append(sum(anonymous))
        else:
            own += sum(min(count, own + 1) for count in anonymous)
        return own + sum(min(count, own + 1) for count in clients)

    def _measure(self, arrived: float) -> None:
        now = trio.current_time()
        seconds = now - max(arrived, self._last_result_at)
        self._last_result_at = now
        self._check_seconds += _SMOOTHING * (seconds - self._check_seconds)


def _is_authenticated(requester: Requester) -> bool:
    client, _network = requester
    return bool(client)
