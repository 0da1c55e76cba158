"""`SessionRenewer` renews the sessions of this node and notifies them of the results.

One task keeps all sessions alive. In each tick of the shortest one, it sends at most one renewal to
the voters, and one keep-alive to the leader for sessions whose leases are not direct. While there
is no session, the task does not exist.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

import trio

from raftd.api.leases import waiters
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.errors import CallFailed
from raftd.node.node import Node
from raftd.node.requests.lease_times import GRACE, tick
from raftd.state_machine.kv.queries import Lease
from raftd.wire.client_messages import MAX_KEPT_ALIVE, KeepAliveResponse
from raftd.workloads.services import SUSPENSION_S

ANSWER_TIMEOUT = 5.0
"""Seconds that the leader or the voters have to respond. A late response is still useful."""
LAST_TIMEOUT = 1.0
"""Seconds that the last keep-alive before a stop may take."""
MAX_SLEEP = 1.0
"""The most seconds between two checks, because trio's clock stops while the host is suspended."""
NOTIFY_DELAY = 0.02
"""Seconds that a stopping node allows for sending the result to its clients."""
NOTIFY_BATCH = 128
"""How many sessions are notified of a response in one turn of the event loop."""
GONE = "it has expired or was revoked"


class SessionRenewer:
    """A session is kept alive as long as it is in `sessions`, but see raftd.api.leases.waiters."""

    def __init__(self, node: Node, boot_clock: Callable[[], float]) -> None:
        self._node = node
        self.boot_clock = boot_clock
        self.sessions: dict[int, ServedSession] = {}
        self._is_running = False
        self._pause = trio.CancelScope()
        """Cancelled to make `run` check the sessions again immediately."""
        self._graced_until = -math.inf
        """Until this trio time, each renewal of direct leases requests the grace period."""
        node.renewals.on_announced.append(self._prepare_for_pause)

    def begin(self, held: LeaseValidity) -> ServedSession:
        self.lose(held.id, "it was resumed on another connection")
        session = self.sessions[held.id] = ServedSession(held)
        self._pause.deadline = min(self._pause.deadline, _deadline(tick(held.ttl_ms)))
        if not self._is_running:
            self._is_running = True
            self._node.core.scheduler.in_task(self.run)
        return session

    def adjust(self, session: ServedSession, lease: Lease) -> None:
        """Set the TTL and renewal path of a session inherited from an earlier daemon process."""
        session.held = LeaseValidity(lease.id, lease.ttl_ms, 0, lease.direct)
        self._check_now()

    def _check_now(self) -> None:
        self._pause.cancel()

    async def keep_all(self) -> None:
        """Keep all sessions alive now, and direct leases for long enough to restart this node."""
        self._graced_until = math.inf
        if self.sessions:
            await self._keep_now([*self.sessions.values()])
            await trio.sleep(NOTIFY_DELAY)

    async def _prepare_for_pause(self) -> None:
        """Renew all direct leases with the grace period, because another voter is about to stop.
        Sessions that begin or are resumed while it stops need the grace period, too."""
        self._graced_until = max(self._graced_until, trio.current_time() + LAST_TIMEOUT)
        await self._keep_now([each for each in self.sessions.values() if each.is_direct])

    async def _keep_now(self, sessions: Sequence[ServedSession]) -> None:
        with trio.move_on_after(LAST_TIMEOUT):
            async with trio.open_nursery() as nursery:
                for keep_alive in self._plan(sessions):
                    nursery.start_soon(keep_alive)

    async def run(self) -> None:
        """Renew the sessions until none is left. The first session starts this task."""
        while self.sessions:
            interval = tick(min(each.held.ttl_ms for each in self.sessions.values()))
            for keep_alive in self._plan(self._due(interval)):
                self._node.core.scheduler.in_task(keep_alive)
            self._node.renewals.reconnect_if_overdue(self._time_left, self._check_now)
            with trio.move_on_at(trio.current_time() + interval) as self._pause:
                await self._until_new_leader()
        self._is_running = False

    def _time_left(self) -> float | None:
        """Return the seconds until the first deadline of a direct lease, or None if no session can
        still use a renewal. The result is negative for a holder that is suspended."""
        now = self.boot_clock()
        left = (each.until_ms / 1000 - now for each in self.sessions.values() if each.is_direct)
        return min((seconds for seconds in left if seconds > -SUSPENSION_S), default=None)

    def _due(self, interval: float) -> list[ServedSession]:
        """Return the sessions to renew now. Direct leases that would be due at the next check join
        a renewal that is sent anyway, so ten addresses cost no more messages than one."""
        now_ms = self.boot_clock() * 1000
        sessions = self.sessions.values()
        direct_limit_ms = now_ms
        if any(session.is_direct and session.due_ms < now_ms for session in sessions):
            direct_limit_ms += 1000 * interval
        due = []
        for session in sessions:
            limit_ms = direct_limit_ms if session.is_direct else now_ms
            if session.due_ms < limit_ms:
                due.append(session)
        return due

    def _plan(self, due: Sequence[ServedSession]) -> Iterator[Callable[[], Awaitable[None]]]:
        """Yield the tasks that renew these sessions. They are grouped so that a lock holder never
        waits for the check of sessions that may be stuck waiters."""
        groups: dict[tuple[bool, bool], list[ServedSession]] = {}
        for session in due:
            key = session.is_direct, waiters.may_be_stuck(self._node, session)
            groups.setdefault(key, []).append(session)
        for (_, may_be_stuck), group in groups.items():
            yield partial(self._keep_unless_waiting if may_be_stuck else self._keep_alive, group)

    async def _keep_unless_waiting(self, sessions: Sequence[ServedSession]) -> None:
        waiting = await waiters.stuck_waiters(self._node, sessions)
        await self._keep_alive([each for each in sessions if each.id not in waiting])

    async def _until_new_leader(self) -> None:
        state = self._node.core.state
        known = state.current_term if state.leader is not None else None
        while state.leader is None or state.current_term == known:
            await self._node.core.roles_changed.park()

    async def _keep_alive(self, sessions: Sequence[ServedSession]) -> None:
        """Renew these sessions, which are all direct or all not, and tell them the result."""
        if not sessions:
            return
        ids = [each.id for each in sessions[:MAX_KEPT_ALIVE]]
        sent = self.boot_clock()
        has_grace = False
        if sessions[0].is_direct:
            has_grace = trio.current_time() < self._graced_until
            answer = self._node.renewals.renew(ids, ANSWER_TIMEOUT, grace=has_grace)
        else:
            answer = self._node.leases.keep_alive(ids, ANSWER_TIMEOUT)
        with suppress(CallFailed):  # silence is not a loss
            await self._notify(ids, sent, GRACE if has_grace else 0, lost_in(await answer))
            self._skip_idle_ticks()

    def _skip_idle_ticks(self) -> None:
        """Let `run` sleep until the next session is due. An unanswered renewal leaves its sessions
        due, so it is still repeated in each tick."""
        due_ms = min((each.due_ms for each in self.sessions.values()), default=-math.inf)
        left = (due_ms + 1) / 1000 - self.boot_clock()
        if 0 < left < MAX_SLEEP:
            self._pause.deadline = max(self._pause.deadline, _deadline(left))

    async def _notify(
        self, ids: Sequence[int], sent: float, grace: float, lost: Mapping[int, str]
    ) -> None:
        """Notify the sessions in batches, because each notification wakes a task."""
        for count, id_ in enumerate(ids, 1):
            if id_ in lost:
                self.lose(id_, lost[id_])
            elif id_ in self.sessions:
                self.sessions[id_].renew(sent, grace)
            if count % NOTIFY_BATCH == 0:
                await trio.lowlevel.checkpoint()

    def lose(self, lease: int, reason: str) -> None:
        session = self.sessions.pop(lease, None)
        if session is not None:
            session.lose(reason)


def _deadline(seconds: float) -> float:
    """Return the deadline of a cancel scope that ends in `seconds`. In the simulation, each node
    has its own clock, which only `move_on_at` translates."""
    return trio.move_on_at(trio.current_time() + seconds).deadline


def lost_in(answer: KeepAliveResponse) -> dict[int, str]:
    """Return the leases that cannot be renewed, with the reason for each. If a client has chosen
    the ID of one, the lease that originally had that ID is gone."""
    reasons = dict.fromkeys(answer.gone, GONE)
    for lease, _ttl_ms in answer.chosen:
        reasons[lease] = GONE
    reasons.update(answer.closed)
    return reasons
