"""Leases, and the sessions that this node keeps alive for its clients: `Leases`.

    async with leases.session(caller=caller, timeout=5) as session:
        tell(session.held)  # its id, its TTL, and until when it can be relied on
        while True:
            tell(await session.next())

Who holds something until a time must stop relying on it then, and nobody else gets it before. That
time is `until_ms`, on the host's CLOCK_BOOTTIME, which goes on while the machine sleeps. It is one
TTL after the newest keep-alive that was answered was sent. raftd.node.requests.leases has the other
half: the leader, which ends a lease some time after that.

One task keeps all sessions alive, with at most one message in each tick of the shortest one. While
there is no session, it does not exist.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress

import trio

from raftd.api import ttls
from raftd.api.access import (
    DAEMON,
    Action,
    Caller,
    check,
    check_close,
    check_owner,
)
from raftd.api.limits import within
from raftd.api.session_files import SessionFiles
from raftd.api.sessions import Held, Session
from raftd.api.store import Store, decode_answer
from raftd.errors import (
    Busy,
    CallFailed,
    Code,
    Invalid,
    LeaseLost,
    NoQuorum,
    OutcomeUnknown,
    Refused,
)
from raftd.node.node import Node
from raftd.node.requests.lease_times import MARGIN, MARGIN_PART, tick
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.commands import LeaseClose, LeaseGrant, LeaseRevoke
from raftd.state_machine.kv.queries import Lease, LeasesFound
from raftd.wire.client_messages import MAX_KEPT_ALIVE, KeepAliveResponse

SESSION_TTL_MS = 15_000
MAX_TTL_MS = 10 * 365 * 86_400_000
ANSWER_TIMEOUT = 5.0
"""Seconds that the leader has for an answer. A late one is still of use."""
ATTEMPT_TICKS = 5
"""The same for a single keep-alive, which is sent again only after that."""
LAST_TIMEOUT = 1.0
"""Seconds that the last keep-alive before a stop may take."""
TOLD_AT_ONCE = 128
"""Sessions that hear of an answer in one turn of the event loop."""
FILE_INTERVAL = 0.1
"""Seconds between two looks at a file whose client has left."""
CLOCK = time.CLOCK_BOOTTIME
_GONE = "it has ended, or was revoked"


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
        self._boot_clock = boot_clock
        self.files = files or SessionFiles(None)
        self._sessions: dict[int, Session] = {}
        self._is_running = False
        self._pause = trio.CancelScope()
        """Ends when the sessions must be looked at again."""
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
        deadline = trio.current_time() + timeout
        while True:
            try:
                return await self.grant_as(0, ttl_ms, caller=caller, timeout=timeout)
            except Refused as error:  # a remote client may have chosen this revision as an id
                timeout = deadline - trio.current_time()
                if error.code != Code.LEASE_EXISTS or timeout <= 0:
                    raise

    async def grant_as(self, lease: int, ttl_ms: int, *, caller: Caller, timeout: float) -> Held:
        """The same with this id; 0: the revision of the grant."""
        grant = LeaseGrant(max(ttl_ms, self.least_ttl_ms), lease)
        sent = self._boot_clock()
        granted = await self._store.change(grant, caller=caller, timeout=timeout)
        return Held.since(sent, lease or granted.revision, grant.ttl_ms)

    async def keep_alive(self, lease: int, *, caller: Caller, timeout: float) -> Held:
        """Start the time of a lease again. This tries until it succeeds. Raises LeaseLost,
        CallFailed."""
        (held,) = (await self.keep_all_alive([lease], caller=caller, timeout=timeout)).values()
        if isinstance(held, str):
            raise LeaseLost(lease, held)
        return held

    async def keep_all_alive(
        self, ids: Sequence[int], *, caller: Caller, timeout: float
    ) -> dict[int, Held | str]:
        """Like `keep_alive`, with one message. A text says why that lease is lost."""
        deadline = trio.current_time() + timeout
        found = await self._find_all(ids, caller, timeout)
        ttls_ms = {each.id: each.ttl_ms for each in found}
        gone = dict.fromkeys(ids, _GONE)
        if not ttls_ms:
            return {**gone}
        shortest = tick(min(ttls_ms.values()))
        patience, pause = ATTEMPT_TICKS * shortest, shortest / 2
        while True:
            sent = self._boot_clock()
            left = max(0.0, deadline - trio.current_time())
            try:
                answer = await self._node.leases.keep_alive([*ttls_ms], min(left, patience))
            except (NoQuorum, OutcomeUnknown, Busy) as error:
                if trio.current_time() + pause > deadline:
                    # Even if the leader was asked, nobody may rely on the lease for longer.
                    raise NoQuorum(str(error)) from error
                with trio.move_on_after(pause):
                    await self._node.core.roles_changed.park()
            else:
                chosen = {each.id for each in found if each.id != each.granted}
                held = {id_: Held.since(sent, id_, ttl_ms) for id_, ttl_ms in ttls_ms.items()}
                told = {
                    each[0]: Held.since(sent, *each) for each in answer.chosen if each[0] in chosen
                }
                return {**gone, **held, **_lost(answer), **told}

    def is_fresh(self, held: Held) -> bool:
        """Whether a holder that counts the TTL from now on stays within the leader's margin."""
        age = self._boot_clock() - (held.until_ms - held.ttl_ms) / 1000
        return age <= min(MARGIN, held.ttl_ms / 1000 / MARGIN_PART) / 2

    async def revoke(self, lease: int, *, caller: Caller, timeout: float) -> bool:
        """End a lease and delete its keys. Returns False if there was none. Raises CallFailed."""
        if await self._find(lease, caller, timeout) is None:
            return False
        change = self._store.change(LeaseRevoke((lease,)), caller=caller, timeout=timeout)
        existed = (await change).existed
        self._lose(lease, _GONE)
        return existed

    async def close(self, lease: int, reason: str, *, caller: Caller, timeout: float) -> bool:
        """Accept no more keep-alives for a lease. Its holder is told to give it back. If it does
        not, the lease ends in time. Returns False if there is none. Raises CallFailed, and so
        NotPermitted: this may stop a command of the lease's user."""
        found = await self._look_up([lease], timeout)
        if not found:
            return False  # by the time of the entry, it could be anybody's
        check_close(caller, found[0])
        change = self._store.change(LeaseClose(lease, reason), caller=caller, timeout=timeout)
        return (await change).existed

    async def list(self, *, stale: bool, caller: Caller, timeout: float) -> list[Lease]:
        """All leases; if `stale`, as this node knows them. Raises CallFailed."""
        return [*await self._read(None, stale=stale, caller=caller, timeout=timeout)]

    async def _find(self, lease: int, caller: Caller, timeout: float) -> Lease | None:
        return next(iter(await self._find_all([lease], caller, timeout)), None)

    async def _find_all(
        self, ids: Sequence[int], caller: Caller, timeout: float
    ) -> Sequence[Lease]:
        """Raises Refused if a lease belongs to another user."""
        check(caller, Action.LEASE)
        found = await self._look_up(ids, timeout)
        for lease in found:
            check_owner(caller, lease)
        return found

    async def _look_up(self, ids: Sequence[int], timeout: float) -> Sequence[Lease]:
        for lease in ids:
            within("lease", lease)
        found = await self._read(tuple(ids), stale=True, timeout=timeout)
        if len(found) < len(ids):  # this node may be behind
            found = await self._read(tuple(ids), stale=False, timeout=timeout)
        return found

    async def _read(
        self, ids: tuple[int, ...] | None, *, stale: bool, caller: Caller = DAEMON, timeout: float
    ) -> tuple[Lease, ...]:
        query = queries.Leases(ids)
        found: LeasesFound = await self._store.read(
            query, decode_answer, stale=stale, caller=caller, timeout=timeout
        )
        return found.leases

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
        has locked its file any more. A new one with `ttl_ms` is refused if an election could leave
        it less than `reserve_ms`. Raises LeaseLost, CallFailed."""
        if resume is None:
            if ttl_ms is not None:
                self._check_ttl(ttl_ms, reserve_ms)
            held = await self.grant(ttl_ms or SESSION_TTL_MS, caller=caller, timeout=timeout)
            if with_file:
                await self._make_file(held.id)
        else:
            held = await self._resume(resume, caller, timeout)
        session = self._begin(held)
        try:
            yield session
        finally:
            if held.id in self.files:
                self._node.core.scheduler.in_task(self._outlast, session, caller)
            elif self._sessions.get(held.id) is session:
                del self._sessions[held.id]
                if has_left() and not (keep or self._is_stopping):
                    self._give_back(held, caller)

    def _check_ttl(self, ttl_ms: int, reserve_ms: int) -> None:
        ttls.check_session(ttl_ms, reserve_ms, self._election_ms)

    def _begin(self, held: Held) -> Session:
        self._lose(held.id, "it was resumed on another connection")
        session = self._sessions[held.id] = Session(held)
        self._pause.deadline = min(self._pause.deadline, trio.current_time() + tick(held.ttl_ms))
        if not self._is_running:
            self._is_running = True
            self._node.core.scheduler.in_task(self.run)
        return session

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
        Until its client resumes it, each is kept alive as often as the shortest would need."""
        for lease in self.files.find():
            session = self._begin(Held(lease, self.least_ttl_ms, 0))
            self._node.core.scheduler.in_task(self._outlast, session, DAEMON)

    async def _outlast(self, session: Session, caller: Caller) -> None:
        """The client has left, but it may have passed on the lock on its file."""
        while (current := self._sessions.get(session.id)) is session:
            if self._is_stopping:
                return  # the next daemon goes on
            if not self.files.is_locked(session.id):
                del self._sessions[session.id]
                self._give_back(session.held, caller)
                break
            await trio.sleep(FILE_INTERVAL)
        if current not in {None, session}:
            return  # a new connection has resumed it
        await self._node.core.scheduler.in_thread(self.files.remove, session.id)

    async def _resume(self, lease: int, caller: Caller, timeout: float) -> Held:
        """How old the lease is can only be known after a new keep-alive."""
        found = await self._find(lease, caller, timeout)
        if found is not None and found.id != found.granted:
            raise LeaseLost(lease, _GONE)
        if found is not None and found.node != self._node.name:
            raise Refused(f"lease {lease} belongs to a session on {found.node}: resume it there")
        return await self.keep_alive(lease, caller=caller, timeout=timeout)

    async def run(self) -> None:
        """Keep the sessions alive, as long as there are some. The first one starts this."""
        while self._sessions:
            now_ms = self._boot_clock() * 1000
            due = [each.id for each in self._sessions.values() if each.is_due(now_ms)]
            if due:
                self._node.core.scheduler.in_task(self._keep_alive, due)
            shortest = min(each.held.ttl_ms for each in self._sessions.values())
            with trio.move_on_at(trio.current_time() + tick(shortest)) as self._pause:
                await self._until_new_leader()
        self._is_running = False

    async def keep_before_stopping(self) -> None:
        """The daemon is about to stop. Keep all sessions alive once more, so that their clients
        have as much time as possible to resume them. From now on none is revoked."""
        self._is_stopping = True
        with trio.move_on_after(LAST_TIMEOUT):
            await self._keep_alive([*self._sessions])

    async def _until_new_leader(self) -> None:
        state = self._node.core.state
        known = state.current_term if state.leader is not None else None
        while state.leader is None or state.current_term == known:
            await self._node.core.roles_changed.park()

    async def _keep_alive(self, sessions: Sequence[int]) -> None:
        """Ask the leader, if there is something to ask, and tell the sessions."""
        ids = sessions[:MAX_KEPT_ALIVE]
        sent = self._boot_clock()
        if ids:
            with suppress(CallFailed):  # silence is not a loss
                answer = await self._node.leases.keep_alive(ids, ANSWER_TIMEOUT)
                await self._tell(ids, sent, _lost(answer))

    async def _tell(self, ids: Sequence[int], sent: float, lost: Mapping[int, str]) -> None:
        """Each session wakes a task, so thousands take several turns of the event loop."""
        for count, id_ in enumerate(ids, 1):
            if id_ in lost:
                self._lose(id_, lost[id_])
            elif id_ in self._sessions:
                self._sessions[id_].renew(sent)
            if count % TOLD_AT_ONCE == 0:
                await trio.lowlevel.checkpoint()

    def _lose(self, lease: int, reason: str) -> None:
        session = self._sessions.pop(lease, None)
        if session is not None:
            session.lose(reason)


def _lost(answer: KeepAliveResponse) -> dict[int, str]:
    """The leases that cannot be kept alive, and why. If a client has chosen the id of one, the
    lease that had it first is gone."""
    return dict.fromkeys((*answer.gone, *dict(answer.chosen)), _GONE) | dict(answer.closed)
