"""`Renewal` sends one keep-alive to the leader or the voters, and repeats it until they respond.

A repetition does not replace the earlier attempts. If it did, a leader that is merely slow would
never respond in time. The first response counts, together with the time at which its attempt was
sent.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from raftd.errors import Busy, NoQuorum, OutcomeUnknown
from raftd.node.core import Core
from raftd.scheduler.future import Future
from raftd.wire.client_messages import KeepAliveResponse

RETRY_TICKS = 5
"""Ticks after which an unanswered attempt is repeated. This interval doubles each time."""
ATTEMPT_TIMEOUT = 10.0
"""The timeout of one attempt, in seconds."""


class Renewal:
    """`send` makes one attempt with the given timeout. `tick` is that of the shortest lease."""

    def __init__(
        self,
        core: Core,
        send: Callable[[float], Future[KeepAliveResponse]],
        boot_clock: Callable[[], float],
        tick: float,
    ) -> None:
        self._roles_changed = core.roles_changed
        self._send = send
        self._boot_clock = boot_clock
        self._tick = tick
        self._outcome: Future[tuple[float, KeepAliveResponse]] = Future()
        self._latest: Future[KeepAliveResponse] | None = None
        self._failure = "timed out waiting for the cluster to respond"
        self._pause = trio.CancelScope()
        """Cancelled when there is an outcome, or when the latest attempt has failed."""

    async def run(self, deadline: float) -> tuple[float, KeepAliveResponse]:
        """Return when the successful attempt was sent, by `boot_clock`, and the leader's response.

        Raises Refused, and NoQuorum at the deadline. The leader may have received an attempt even
        then, but nobody may rely on that."""
        retry_after = RETRY_TICKS * self._tick
        while True:
            now = trio.current_time()
            sent = self._boot_clock()
            attempt = self._latest = self._send(min(ATTEMPT_TIMEOUT, max(0.0, deadline - now)))
            attempt.when_done(partial(self._finished, sent))
            if not attempt.is_done:
                await self._wait(min(deadline, now + retry_after))
            if attempt.is_done:
                await self._wait(min(deadline, trio.current_time() + self._tick / 2))
            elif trio.current_time() >= now + retry_after:
                retry_after *= 2
            if self._outcome.is_done:
                return self._outcome.result()
            if trio.current_time() >= deadline:
                raise NoQuorum(self._failure)

    async def _wait(self, until: float) -> None:
        """Wait until `until` or a leader change, so that a new leader is asked immediately."""
        if not self._outcome.is_done:
            with trio.move_on_at(until) as self._pause:
                await self._roles_changed.park()

    def _finished(self, sent: float, attempt: Future[KeepAliveResponse]) -> None:
        error = attempt.error
        if error is None:
            self._outcome.set((sent, attempt.result()))
        elif isinstance(error, NoQuorum | OutcomeUnknown | Busy):
            self._failure = str(error)
        else:
            self._outcome.fail(error)
        if self._outcome.is_done or attempt is self._latest:
            self._pause.cancel()
