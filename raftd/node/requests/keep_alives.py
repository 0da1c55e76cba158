"""`KeepAlives` limits the keep-alives that a node has in flight, by merging those that must wait.

A keep-alive never joins a request that was already sent: its holder counts the TTL from before the
call, and the leader must not count from an earlier time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from functools import partial
from typing import NamedTuple

import trio

from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.wake_queue import WakeQueue
from raftd.wire.client_messages import KeepAliveResponse

MAX_IN_FLIGHT = 8
"""The most requests of one group."""
MAX_MERGED = 1000
"""The most leases in a request that combines several keep-alives."""

Send = Callable[[tuple[int, ...], float], Future[KeepAliveResponse]]
"""Sends one request with these leases and this timeout."""


class _Call(NamedTuple):
    ids: tuple[int, ...]
    deadline: float
    result: Future[KeepAliveResponse]


class _Group:
    def __init__(self, send: Send) -> None:
        self.send = send
        self.in_flight = 0
        self.waiting: deque[_Call] = deque()


class KeepAlives:
    def __init__(self, scheduler: Scheduler) -> None:
        self._wakeups = WakeQueue(scheduler)
        self._groups: dict[Hashable, _Group] = {}

    def add(
        self, key: Hashable, send: Send, ids: tuple[int, ...], timeout: float
    ) -> Future[KeepAliveResponse]:
        """Send a keep-alive, now or when a request of its group has ended. Keep-alives with the
        same `key` form a group, and must have an equivalent `send`."""
        call = _Call(ids, trio.current_time() + timeout, Future())
        self._groups.setdefault(key, _Group(send)).waiting.append(call)
        self._send_next(key)
        return call.result

    def _send_next(self, key: Hashable) -> None:
        group = self._groups[key]
        if not group.waiting or group.in_flight == MAX_IN_FLIGHT:
            return
        calls = [group.waiting.popleft()]
        ids = dict.fromkeys(calls[0].ids)
        while group.waiting and len(ids) + len(group.waiting[0].ids) <= MAX_MERGED:
            calls.append(group.waiting.popleft())
            ids |= dict.fromkeys(calls[-1].ids)
        group.in_flight += 1
        timeout = max(0.0, max(call.deadline for call in calls) - trio.current_time())
        group.send((*ids,), timeout).when_done(partial(self._ended, key, calls))

    def _ended(self, key: Hashable, calls: list[_Call], done: Future[KeepAliveResponse]) -> None:
        for call in calls:
            self._wakeups.add(partial(_pass_on, call, done))
        self._wakeups.add(partial(self._release, key))

    def _release(self, key: Hashable) -> None:
        group = self._groups[key]
        group.in_flight -= 1
        if group.waiting:
            self._send_next(key)
        elif not group.in_flight:
            del self._groups[key]


def _pass_on(call: _Call, done: Future[KeepAliveResponse]) -> None:
    """Give a caller the part of the response that concerns its own leases."""
    if done.error is not None:
        call.result.fail(done.error)
        return
    response, own = done.result(), {*call.ids}
    gone = tuple(each for each in response.gone if each in own)
    closed = tuple(each for each in response.closed if each[0] in own)
    chosen = tuple(each for each in response.chosen if each[0] in own)
    call.result.set(KeepAliveResponse(gone, closed, chosen))
