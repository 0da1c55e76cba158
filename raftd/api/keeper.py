"""Keeps the sessions of this node alive, and tells them the leader's answers: `Keeper`.

One task keeps all sessions alive, with at most one message in each tick of the shortest one. While
there is no session, it does not exist.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

import trio

from raftd.api import waiters
from raftd.api.sessions import Held, Session
from raftd.errors import CallFailed
from raftd.node.node import Node
from raftd.node.requests.lease_times import tick
from raftd.wire.client_messages import MAX_KEPT_ALIVE, KeepAliveResponse

ANSWER_TIMEOUT = 5.0
"""Seconds that the leader has for an answer. A late one is still of use."""
LAST_TIMEOUT = 1.0
"""Seconds that the last keep-alive before a stop may take."""
TOLD_AT_ONCE = 128
"""Sessions that hear of an answer in one turn of the event loop."""
GONE = "it has ended, or was revoked"


class Keeper:
    """A session is kept alive as long as it is in `sessions`, but see raftd.api.waiters."""

    def __init__(self, node: Node, boot_clock: Callable[[], float]) -> None:
        self._node = node
        self.boot_clock = boot_clock
        self.sessions: dict[int, Session] = {}
        self._is_running = False
        self._pause = trio.CancelScope()
        """Ends when the sessions must be looked at again."""

    def begin(self, held: Held) -> Session:
        self.lose(held.id, "it was resumed on another connection")
        session = self.sessions[held.id] = Session(held)
        self._pause.deadline = min(self._pause.deadline, trio.current_time() + tick(held.ttl_ms))
        if not self._is_running:
            self._is_running = True
            self._node.core.scheduler.in_task(self.run)
        return session

    async def keep_all(self) -> None:
        """Keep all sessions alive now, whether they are due or not."""
        with trio.move_on_after(LAST_TIMEOUT):
            async with trio.open_nursery() as nursery:
                for keep_alive in self._plan([*self.sessions.values()]):
                    nursery.start_soon(keep_alive)

    async def run(self) -> None:
        """Keep the sessions alive, as long as there are some. The first one starts this."""
        while self.sessions:
            now_ms = self.boot_clock() * 1000
            due = [each for each in self.sessions.values() if each.is_due(now_ms)]
            for keep_alive in self._plan(due):
                self._node.core.scheduler.in_task(keep_alive)
            shortest = min(each.held.ttl_ms for each in self.sessions.values())
            with trio.move_on_at(trio.current_time() + tick(shortest)) as self._pause:
                await self._until_new_leader()
        self._is_running = False

    def _plan(self, due: Sequence[Session]) -> Iterator[Callable[[], Awaitable[None]]]:
        """The tasks that keep these alive. No holder waits for the look at the others."""
        if sure := [each.id for each in due if not waiters.is_in_doubt(self._node, each)]:
            yield partial(self._keep_alive, sure)
        if len(sure) < len(due):
            in_doubt = [each for each in due if waiters.is_in_doubt(self._node, each)]
            yield partial(self._keep_unless_waiting, in_doubt)

    async def _keep_unless_waiting(self, sessions: Sequence[Session]) -> None:
        waiting = await waiters.stuck_waiters(self._node, sessions)
        await self._keep_alive([each.id for each in sessions if each.id not in waiting])

    async def _until_new_leader(self) -> None:
        state = self._node.core.state
        known = state.current_term if state.leader is not None else None
        while state.leader is None or state.current_term == known:
            await self._node.core.roles_changed.park()

    async def _keep_alive(self, sessions: Sequence[int]) -> None:
        """Ask the leader, if there is something to ask, and tell the sessions."""
        ids = sessions[:MAX_KEPT_ALIVE]
        sent = self.boot_clock()
        if ids:
            with suppress(CallFailed):  # silence is not a loss
                answer = await self._node.leases.keep_alive(ids, ANSWER_TIMEOUT)
                await self._tell(ids, sent, lost_in(answer))

    async def _tell(self, ids: Sequence[int], sent: float, lost: Mapping[int, str]) -> None:
        """Each session wakes a task, so thousands take several turns of the event loop."""
        for count, id_ in enumerate(ids, 1):
            if id_ in lost:
                self.lose(id_, lost[id_])
            elif id_ in self.sessions:
                self.sessions[id_].renew(sent)
            if count % TOLD_AT_ONCE == 0:
                await trio.lowlevel.checkpoint()

    def lose(self, lease: int, reason: str) -> None:
        session = self.sessions.pop(lease, None)
        if session is not None:
            session.lose(reason)


def lost_in(answer: KeepAliveResponse) -> dict[int, str]:
    """The leases that cannot be kept alive, and why. If a client has chosen the id of one, the
    lease that had it first is gone."""
    return dict.fromkeys((*answer.gone, *dict(answer.chosen)), GONE) | dict(answer.closed)
