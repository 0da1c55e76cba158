"""`Locks`: distributed locks that sessions queue for.

    with locks.queue(b"backup", session, b"4711 backup.sh", caller=caller):
        await session.next()
        session.place  # how many are ahead of it. At 0, it holds the lock

A session queues by putting a key with its lease. raftd.state_machine.kv.locks has the rules. From
then on this node reads only its own state: a key that is the oldest there remains the oldest until
its lease expires or is revoked. The holder therefore only needs to know how long it can rely on the
lease.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

from raftd.api.base.access import (
    DAEMON,
    Action,
    Caller,
    check,
)
from raftd.api.base.limits import within
from raftd.api.kv.store import Store, decode_answer
from raftd.api.kv.watches import Watches
from raftd.api.leases.lock_queue import LockQueue
from raftd.api.leases.sessions import ServedSession
from raftd.errors import Busy, CallFailed, NoQuorum, OutcomeUnknown
from raftd.node.node import Node
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.commands import MAX_REASON, Compare, Delete, Get, Put, Txn
from raftd.state_machine.kv.locks import MAX_HOLDERS, key_of, value_of
from raftd.state_machine.kv.queries import Claim, Claims
from raftd.state_machine.kv.transactions import MAX_KEY_BYTES
from raftd.wire.client_messages import HandoverResult
from raftd.workloads.keys import UNITS
from raftd.workloads.status import QueueStatus

MAX_NAME_BYTES = MAX_KEY_BYTES - 17
"""Leaves room in the key for a slash and the lease ID."""
TIMEOUT = 5.0
RETRY_INTERVAL = 0.2
RESUME_TIMEOUT = 2.0
"""Seconds for which a standby keeps its place while its agent is not connected."""


class Locks:
    def __init__(self, node: Node, store: Store, watches: Watches) -> None:
        self._node = node
        self._store = store
        self._watches = watches
        self._queues: dict[bytes, LockQueue] = {}
        self._agents: set[ServedSession] = set()
        """The sessions of the agents that are connected or reloading."""

    def check(self, lock: bytes, holders: int | None, *, caller: Caller) -> None:
        """Raise CallFailed if `queue` would. Call this before opening a session for the lock."""
        within("lock", len(lock), 1, MAX_NAME_BYTES)
        within("holders", holders, 1, MAX_HOLDERS)
        check(caller, Action.WRITE, lock + b"/", prefix=True)

    def check_node(self, *, caller: Caller) -> None:
        """Raise Busy if this node cannot apply entries. A new waiter would never learn its position
        and would block the others."""
        check(caller, Action.LEASE)
        if self._node.lag.is_stuck:
            raise Busy(self._node.lag.reason)

    @contextmanager
    def queue(
        self,
        lock: bytes,
        session: ServedSession,
        process: bytes,
        *,
        caller: Caller,
        holders: int = 1,
    ) -> Iterator[None]:
        """Queue for the lock, and keep `session.place` up to date until the context exits.

        A resumed session keeps its position. `process` describes the client for people. `holders`
        is how many sessions may hold the lock at a time."""
        self.check(lock, holders, caller=caller)
        session.wants_lock = True
        scope = trio.CancelScope()

        async def follow() -> None:
            with scope:
                try:
                    token = await self._join(lock, session, value_of(process, holders), caller)
                except CallFailed as error:
                    session.lose(f"cannot queue for the lock: {error}")
                else:
                    await self._follow(lock, session, token, holders)

        self._node.core.scheduler.in_task(follow)
        if lock.startswith(UNITS.encode()):
            # A new agent replaces its predecessor, whether or not it resumes the lease.
            self._agents = {agent for agent in self._agents if agent.id != session.id}
            self._agents.add(session)
            self.dequeue_dead_standbys(lock, delay=0)
        try:
            yield
        finally:
            scope.cancel()
            if session in self._agents:
                self._node.core.scheduler.in_task(self._forget_agent, lock, session)

    async def _forget_agent(self, lock: bytes, session: ServedSession) -> None:
        await trio.sleep(session.grace)
        self._agents.discard(session)
        await self._dequeue(lock, RESUME_TIMEOUT)

    def dequeue_dead_standbys(self, lock: bytes = b"", delay: float = RESUME_TIMEOUT) -> None:
        """Begin to remove this node's standbys from the queue of a unit, or of all units, unless
        their agents connect within `delay` seconds. An agent's lease outlives the agent, so a lock
        that passed to it would be unused until the lease expires."""
        self._node.core.scheduler.in_task(self._dequeue, lock, delay)

    async def _dequeue(self, lock: bytes, delay: float) -> None:
        """Run `_dequeue_once` until it completes without a failed call."""
        while True:
            with suppress(CallFailed):
                await self._dequeue_once(lock, delay)
                return
            await trio.sleep(RETRY_INTERVAL)

    async def _dequeue_once(self, lock: bytes, delay: float) -> None:
        """Delete the keys of the standbys that have no agent both now and after `delay` seconds."""
        absent_before = await self._absent_standbys(lock)
        if not absent_before:
            return
        await trio.sleep(delay)
        absent_after = await self._absent_standbys(lock)
        for key, is_waiting in absent_after.items():
            if key in absent_before:
                txn = Txn((is_waiting,), (Delete(key),), ())
                await self._store.txn(txn, caller=DAEMON, timeout=TIMEOUT)

    async def _absent_standbys(self, lock: bytes) -> dict[bytes, Compare]:
        """Return the keys of this node's standbys that have no session. Each comes with a condition
        that fails if the standby may have acquired the lock since. Raises CallFailed."""
        name = lock or UNITS.encode().rstrip(b"/")
        claims = await self.list(name, below=not lock, stale=False, caller=DAEMON, timeout=TIMEOUT)
        holders = {claim.lock: claim for claim in claims if not claim.before}
        connected = {agent.id for agent in self._agents}
        conditions = {}
        for claim in claims:
            holder = holders[claim.lock]
            is_absent = claim.node == self._node.name and claim.lease not in connected
            # The key behind a hold may inherit the running set before the hold's key is deleted.
            is_standby = claim.before and not _status(holder).is_held
            if is_absent and is_standby and _status(claim).may_be_dequeued:
                # The standby is still waiting as long as the same holder's key exists.
                holder_key = key_of(claim.lock, holder.lease)
                is_waiting = Compare(holder_key, "created", "=", holder.token)
                conditions[key_of(claim.lock, claim.lease)] = is_waiting
        return conditions

    async def list(
        self,
        lock: bytes | None,
        *,
        below: bool = False,
        stale: bool,
        caller: Caller,
        timeout: float,
    ) -> tuple[Claim, ...]:
        """Return the holders and waiters of `lock`, or of all locks, oldest first. `below` selects
        the locks whose names begin with `lock` and a slash."""
        answer: Claims = await self._store.read(
            queries.Locks(lock, below), decode_answer, stale=stale, caller=caller, timeout=timeout
        )
        return answer.claims

    async def find_standby(
        self, unit: str, lease: int, *, allow_drained: bool, caller: Caller, timeout: float
    ) -> str | None:
        """Return a member that confirms that it can take the unit over from the lease, or None."""
        _check_handover(unit, lease, caller)
        return await self._node.handovers.find_standby(
            unit, lease, allow_drained=allow_drained, timeout=timeout
        )

    async def hand_over(
        self, unit: str, lease: int, reason: str, *, caller: Caller, timeout: float
    ) -> HandoverResult:
        """Revoke the lease of a unit's holder through another member. Raises CallFailed."""
        _check_handover(unit, lease, caller)
        return await self._node.handovers.release(unit, lease, reason[:MAX_REASON], timeout)

    async def _join(self, lock: bytes, session: ServedSession, value: bytes, caller: Caller) -> int:
        """Put the session's key, unless it exists. Returns the revision that created it."""
        key = key_of(lock, session.id)
        is_absent = Compare(key, "created", "=", 0)
        txn = Txn((is_absent,), (Put(key, value, session.id),), (Get(key),))
        while True:
            while self._node.core.health.wrong_state:  # noqa: ASYNC110 - a holder loses nothing
                await trio.sleep(RETRY_INTERVAL)
            try:
                outcome = await self._store.txn(txn, caller=caller, timeout=TIMEOUT)
            except (NoQuorum, OutcomeUnknown, Busy):
                await trio.sleep(RETRY_INTERVAL)  # the transaction is idempotent
            else:
                if outcome.succeeded:
                    return outcome.revision
                existing = outcome.results[0].items[0]
                return existing.created

    async def _follow(self, lock: bytes, session: ServedSession, token: int, holders: int) -> None:
        """Tell the session its place, until this is cancelled."""
        queue = self._queues.get(lock)
        if queue is None:
            queue = self._queues[lock] = LockQueue(lock, self._watches)
            self._node.core.scheduler.in_task(queue.run)
        queue.add(session, token, holders)
        try:
            await trio.sleep_forever()
        finally:
            del queue.sessions[session]
            if not queue.sessions:
                self._queues.pop(lock).stop()


def _check_handover(unit: str, lease: int, caller: Caller) -> None:
    check(caller, Action.ADMINISTER)
    within("unit", len(unit.encode()), 1, MAX_NAME_BYTES - len(UNITS))
    within("lease", lease)


def _status(claim: Claim) -> QueueStatus:
    return QueueStatus.of(claim.process.decode(errors="replace"))
