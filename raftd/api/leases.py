"""Grants and ends leases, and opens sessions for the clients of this node: `Leases`.

    async with leases.session(caller=caller, timeout=5) as session:
        tell(session.held)  # its id, its TTL, and until when it can be relied on
        while True:
            tell(await session.next())

Who holds something until a time must stop relying on it then, and nobody else gets it before. That
time is `until_ms`, on the host's CLOCK_BOOTTIME, which goes on while the machine sleeps. It is one
TTL after the newest keep-alive that was answered was sent. The cluster ends a lease some time
after that: see raftd.node.sessions for the leases of sessions, and raftd.node.requests.leases for
all others. keeper.py sends the keep-alives.
"""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio

from raftd.api import keeper, ttls, waiters
from raftd.api.access import (
    DAEMON,
    Caller,
    check_close,
)
from raftd.api.lease_finder import LeaseFinder
from raftd.api.renewal import Renewal
from raftd.api.session_files import SessionFiles
from raftd.api.sessions import Held, Session
from raftd.api.store import Store
from raftd.errors import Busy, CallFailed, Code, Invalid, LeaseLost, Refused
from raftd.node.node import Node
from raftd.node.requests.lease_times import GRACE, LONG_TTL_MS, margin, tick
from raftd.state_machine.kv.commands import LeaseClose, LeaseGrant, LeaseRevoke, SessionGrant
from raftd.state_machine.kv.queries import Lease

SESSION_TTL_MS = 15_000
MAX_TTL_MS = 10 * 365 * 86_400_000
FILE_INTERVAL = 0.1
"""Seconds between two looks at a file whose client has left."""
CLOCK = time.CLOCK_BOOTTIME


def boot_time() -> float:
    return time.clock_gettime(CLOCK)


class Leases:
    """`boot_clock` returns seconds, and timeouts are in seconds. raftd.api.access says who may
    use a lease."""

    def __init__(
        self,
        node: Node,
        store: Store,
        boot_clock: Callable[[], float] = boot_time,
        files: SessionFiles | None = None,
    ) -> None:
        self._node = node
        self._store = store
        self._finder = LeaseFinder(node, store)
        self._keeper = keeper.Keeper(node, boot_clock)
        self.files = files or SessionFiles(None)
        self._is_stopping = False

    @property
    def least_ttl_ms(self) -> int:
        """An election, even with a split vote, must not end a lease."""
        return ttls.least_ms(self._election_ms)

    @property
    def _election_ms(self) -> int:
        return round(self._node.core.settings.raft.election_timeout[1] * 1000)

    # ---- single leases

    async def grant(self, ttl_ms: int, *, caller: Caller, timeout: float) -> Held:
        """Make a lease. A shorter TTL than `least_ttl_ms` becomes that. Raises CallFailed."""
        if not 0 < ttl_ms <= MAX_TTL_MS:
            raise Invalid(f"a lease lasts 1 to {MAX_TTL_MS} ms")
        return await self._grant_new(LeaseGrant(max(ttl_ms, self.least_ttl_ms)), caller, timeout)

    async def _grant_new(self, grant: LeaseGrant, caller: Caller, timeout: float) -> Held:
        deadline = trio.current_time() + timeout
        while True:
            try:
                return await self._grant(grant, caller, timeout)
            except Refused as error:  # a remote client may have chosen this revision as an id
                timeout = deadline - trio.current_time()
                if error.code != Code.LEASE_EXISTS or timeout <= 0:
                    raise

    async def grant_as(self, lease: int, ttl_ms: int, *, caller: Caller, timeout: float) -> Held:
        """The same with this id; 0: the revision of the grant."""
        return await self._grant(LeaseGrant(max(ttl_ms, self.least_ttl_ms), lease), caller, timeout)

    async def _grant(self, grant: LeaseGrant, caller: Caller, timeout: float) -> Held:
        sent = self._keeper.boot_clock()
        granted = await self._store.change(grant, caller=caller, timeout=timeout)
        is_direct = isinstance(grant, SessionGrant)
        return Held.since(sent, grant.id or granted.revision, grant.ttl_ms, is_direct=is_direct)

    async def keep_alive(self, lease: int, *, caller: Caller, timeout: float) -> Held:
        """Start the time of a lease again. This tries until it succeeds. Raises LeaseLost,
        CallFailed."""
        (held,) = (await self.keep_all_alive([lease], caller=caller, timeout=timeout)).values()
        if isinstance(held, str):
            raise LeaseLost(lease, held)
        return held

    async def extend(self, lease: int, *, caller: Caller, timeout: float) -> Held:
        """Like `keep_alive`, but a direct lease also gets the grace period, and needs no leader.
        Its holder calls this before it restarts itself."""
        deadline = trio.current_time() + timeout
        found = await self._finder.to_renew(lease, caller, timeout)
        if found is None:
            raise LeaseLost(lease, keeper.GONE)
        return await self._renew(found, caller, deadline, grace=True)

    async def _renew(self, lease: Lease, caller: Caller, deadline: float, *, grace: bool) -> Held:
        """Raises LeaseLost, CallFailed."""
        if lease.direct:
            send = partial(self._node.renewals.renew, [lease.id], grace=grace)
            renewal = Renewal(self._node.core, send, self._keeper.boot_clock, tick(lease.ttl_ms))
            sent, answer = await renewal.run(deadline)
            sent += GRACE if grace else 0
            renewed = Held.since(sent, lease.id, lease.ttl_ms, is_direct=True)
            held = keeper.lost_in(answer).get(lease.id, renewed)
        else:
            held = (await self._keep_found([lease.id], [lease], caller, deadline))[lease.id]
        if isinstance(held, str):
            raise LeaseLost(lease.id, held)
        return held

    async def keep_all_alive(
        self, ids: Sequence[int], *, caller: Caller, timeout: float
    ) -> dict[int, Held | str]:
        """Like `keep_alive`, with one message. A text says why that lease is lost."""
        deadline = trio.current_time() + timeout
        found = await self._finder.all_of(ids, caller, timeout)
        return await self._keep_found(ids, found, caller, deadline)

    async def _keep_found(
        self, ids: Sequence[int], found: Sequence[Lease], caller: Caller, deadline: float
    ) -> dict[int, Held | str]:
        ttls_ms = {each.id: each.ttl_ms for each in found}
        gone = dict.fromkeys(ids, keeper.GONE)
        if not ttls_ms:
            return {**gone}
        send = partial(
            self._node.leases.keep_alive,
            [*ttls_ms],
            client=caller.client,
            entry_revision=caller.entry_revision,
        )
        shortest = tick(min(ttls_ms.values()))
        renewal = Renewal(self._node.core, send, self._keeper.boot_clock, shortest)
        sent, answer = await renewal.run(deadline)
        chosen = {each.id for each in found if each.id != each.granted}
        held = {
            each.id: Held.since(sent, each.id, each.ttl_ms, is_direct=each.direct) for each in found
        }
        told = {each[0]: Held.since(sent, *each) for each in answer.chosen if each[0] in chosen}
        return {**gone, **held, **keeper.lost_in(answer), **told}

    def seconds_left(self, held: Held) -> int:
        """Return the whole seconds for which a holder that counts from now may rely on the lease.

        This includes half of the cluster's margin, so a quick renewal gives the full TTL."""
        ttl = held.ttl_ms / 1000
        left = held.until_ms / 1000 - self._keeper.boot_clock()
        return math.floor(min(ttl, left + margin(held.ttl_ms, is_direct=held.is_direct) / 2))

    async def revoke(self, lease: int, *, caller: Caller, timeout: float) -> bool:
        """End a lease and delete its keys. Returns False if there was none. Raises CallFailed."""
        if await self._finder.one_of(lease, caller, timeout) is None:
            return False
        change = self._store.change(LeaseRevoke((lease,)), caller=caller, timeout=timeout)
        existed = (await change).existed
        self._keeper.lose(lease, keeper.GONE)
        return existed

    async def close(self, lease: int, reason: str, *, caller: Caller, timeout: float) -> bool:
        """Accept no more keep-alives for a lease. Its holder is told to give it back. If it does
        not, the lease ends in time. Returns False if there is none. Raises CallFailed, and so
        NotPermitted: this may stop a command of the lease's user."""
        found = await self._finder.look_up([lease], timeout)
        if not found:
            return False  # by the time of the entry, it could be anybody's
        check_close(caller, found[0])
        change = self._store.change(LeaseClose(lease, reason), caller=caller, timeout=timeout)
        return (await change).existed

    async def list(self, *, stale: bool, caller: Caller, timeout: float) -> list[Lease]:
        """All leases; if `stale`, as this node knows them. Raises CallFailed."""
        return [*await self._finder.read(None, stale=stale, caller=caller, timeout=timeout)]

    # ---- sessions

    @asynccontextmanager
    async def session(
        self,
        *,
        caller: Caller,
        resume: int | None = None,
        ttl_ms: int | None = None,
        reserve_ms: int = 0,
        timeout: float,
        has_left: Callable[[], bool] = lambda: True,
        keep: bool = False,
        with_file: bool = False,
    ) -> AsyncIterator[Session]:
        """Keep a new lease alive, or the one to `resume`, until the end of the context. Then revoke
        it if `has_left()`: the client has hung up. If the daemon ends the connection, for whatever
        reason, the client still relies on the lease. With `keep`, it can resume the session even
        after it has hung up, until the lease ends. A new session `with_file` goes on until nobody
        has locked its file any more. A new one with `ttl_ms` is refused if that cannot leave its
        client `reserve_ms` to stop. Raises LeaseLost, CallFailed."""
        if resume is None:
            held = await self._grant_new(self._session_grant(ttl_ms, reserve_ms), caller, timeout)
            if with_file:
                await self._make_file(held.id)
        else:
            held = await self._resume(resume, caller, timeout)
        session = self._keeper.begin(held)
        try:
            yield session
        finally:
            if held.id in self.files:
                self._node.core.scheduler.in_task(self._outlast, session, caller)
            elif self._keeper.sessions.get(held.id) is session:
                del self._keeper.sessions[held.id]
                if has_left() and not (keep or self._is_stopping):
                    self._give_back(held, caller)

    def _session_grant(self, ttl_ms: int | None, reserve_ms: int) -> LeaseGrant:
        """Raises Invalid."""
        is_direct = self._node.feature_level >= SessionGrant.feature_level
        if ttl_ms is None:
            ttl_ms = max(SESSION_TTL_MS, self.least_ttl_ms)
        else:
            ttls.check_session(ttl_ms, reserve_ms, 0 if is_direct else self._election_ms)
        return SessionGrant(ttl_ms) if is_direct and ttl_ms <= LONG_TTL_MS else LeaseGrant(ttl_ms)

    def _give_back(self, held: Held, caller: Caller) -> None:
        """Nobody waits for this. If it fails, the lease ends in time."""
        self._store.change(LeaseRevoke((held.id,)), caller=caller, timeout=held.ttl_ms / 1000)

    async def _make_file(self, lease: int) -> None:
        try:
            await self._node.core.scheduler.in_thread(self.files.make, lease)
        except OSError as error:
            await self._node.core.scheduler.in_thread(self.files.remove, lease)
            raise Refused(f"cannot make a file for the session: {error.strerror}") from error

    def resume_locked(self) -> None:
        """Keep the sessions alive whose files are locked since before this daemon was started.
        Until its lease has been read, each is kept alive through the leader, which is safe."""
        for lease in self.files.find():
            session = self._keeper.begin(Held(lease, self.least_ttl_ms, 0))
            session.wants_lock = True
            self._node.core.scheduler.in_task(self._read_times, session)
            self._node.core.scheduler.in_task(self._outlast, session, DAEMON)

    async def _read_times(self, session: Session) -> None:
        while self._keeper.sessions.get(session.id) is session:
            with suppress(CallFailed):
                for lease in await self._finder.look_up([session.id], keeper.ANSWER_TIMEOUT):
                    self._keeper.adjust(session, lease)
                return
            await trio.sleep(FILE_INTERVAL)

    async def _outlast(self, session: Session, caller: Caller) -> None:
        """The client has left, but it may have passed on the lock on its file."""
        while (current := self._keeper.sessions.get(session.id)) is session:
            if self._is_stopping:
                return  # the next daemon goes on
            if not self.files.is_locked(session.id):
                del self._keeper.sessions[session.id]
                self._give_back(session.held, caller)
                break
            await trio.sleep(FILE_INTERVAL)
        if current not in {None, session}:
            return  # a new connection has resumed it
        await self._node.core.scheduler.in_thread(self.files.remove, session.id)

    async def _resume(self, lease: int, caller: Caller, timeout: float) -> Held:
        """How old the lease is can only be known after a new keep-alive."""
        deadline = trio.current_time() + timeout
        found = await self._finder.to_resume(lease, caller, timeout)
        if found is None or found.id != found.granted:
            raise LeaseLost(lease, keeper.GONE)
        if found.node != self._node.name:
            raise Refused(f"lease {lease} belongs to a session on {found.node}: resume it there")
        if found.closed:
            raise LeaseLost(lease, found.closed)
        session = Session(Held(lease, found.ttl_ms, 0))
        is_in_doubt = waiters.is_in_doubt(self._node, session)
        if is_in_doubt and await waiters.stuck_waiters(self._node, [session]):
            raise Busy(self._node.lag.reason)
        return await self._renew(found, caller, deadline, grace=False)

    async def keep_before_stopping(self) -> None:
        """The daemon is about to stop. Keep all sessions alive once more, so that their clients
        have as much time as possible to resume them. From now on none is revoked. The other nodes
        prepare, too, because a second voter may stop before this one is back."""
        self._is_stopping = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keeper.keep_all)
            if self._node.core.state.configuration.is_voter(self._node.name):
                nursery.start_soon(self._node.renewals.announce)
