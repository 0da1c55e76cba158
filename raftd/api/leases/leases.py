"""`Leases` grants and revokes leases, and opens sessions for the clients of this node.

    async with leases.session(caller=caller, timeout=5) as session:
        tell(session.held)  # its id, its TTL, and until when it can be relied on
        while True:
            tell(await session.next())

A holder must stop relying on its lease at `until_ms`, and nobody else gets what it holds before
then. That time is on the host's CLOCK_BOOTTIME, which keeps running during a suspend. It is one TTL
after the last acknowledged keep-alive was sent, or 90 % of the TTL unless the lease is direct. The
cluster expires the lease later, even if that clock is slewed: see raftd.node.sessions for direct
leases, and raftd.node.requests.leases for all others. renewer.py sends the keep-alives.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio

from raftd.api.base.access import (
    DAEMON,
    Caller,
    check_close,
)
from raftd.api.kv.store import Store
from raftd.api.leases import renewer, ttls, waiters
from raftd.api.leases.lease_finder import LeaseFinder
from raftd.api.leases.renewal import Renewal
from raftd.api.leases.session_files import SessionFiles
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.errors import Busy, CallFailed, Code, Invalid, LeaseLost, NoQuorum, Refused
from raftd.node.node import Node
from raftd.node.requests.lease_times import GRACE, LONG_TTL_MS, margin, tick
from raftd.scheduler.thread_limit import ThreadLimit
from raftd.state_machine.kv.commands import LeaseClose, LeaseGrant, LeaseRevoke, SessionGrant
from raftd.state_machine.kv.queries import Lease

SESSION_TTL_MS = 15_000
MAX_TTL_MS = 10 * 365 * 86_400_000
FILE_INTERVAL = 0.1
"""Seconds between checks of a session file whose client has disconnected."""
CLOCK = time.CLOCK_BOOTTIME


def boot_time() -> float:
    return time.clock_gettime(CLOCK)


class Leases:
    """`boot_clock` returns seconds, and timeouts are in seconds. raftd.api.base.access says who may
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
        self._renewer = renewer.SessionRenewer(node, boot_clock)
        self.files = files or SessionFiles(None)
        self.files.close = lambda each: node.core.scheduler.in_thread(os.close, each)
        self._on_disk = ThreadLimit(node.core.scheduler, 1).in_thread
        """Accesses the session files. A disk that hangs occupies only one thread."""
        self._is_stopping = False

    @property
    def min_ttl_ms(self) -> int:
        """The minimum TTL, which lets a lease survive an election with a split vote."""
        return ttls.min_ms(self._election_ms)

    @property
    def _election_ms(self) -> int:
        return round(self._node.core.settings.raft.election_timeout[1] * 1000)

    # ---- single leases

    async def grant(self, ttl_ms: int, *, caller: Caller, timeout: float) -> LeaseValidity:
        """Grant a lease. A TTL below `min_ttl_ms` is raised to that. Raises CallFailed."""
        if not 0 < ttl_ms <= MAX_TTL_MS:
            raise Invalid(f"the TTL of a lease must be between 1 and {MAX_TTL_MS} ms")
        return await self._grant_new(LeaseGrant(max(ttl_ms, self.min_ttl_ms)), caller, timeout)

    async def _grant_new(self, grant: LeaseGrant, caller: Caller, timeout: float) -> LeaseValidity:
        deadline = trio.current_time() + timeout
        while True:
            try:
                return await self._grant(grant, caller, timeout)
            except Refused as error:  # a remote client may have chosen this revision as an id
                timeout = deadline - trio.current_time()
                if error.code != Code.LEASE_EXISTS or timeout <= 0:
                    raise

    async def grant_as(
        self, lease: int, ttl_ms: int, *, caller: Caller, timeout: float
    ) -> LeaseValidity:
        """Grant a lease with the ID `lease`. With 0, the ID is the revision of the grant."""
        return await self._grant(LeaseGrant(max(ttl_ms, self.min_ttl_ms), lease), caller, timeout)

    async def _grant(self, grant: LeaseGrant, caller: Caller, timeout: float) -> LeaseValidity:
        timeout = await self._node.old_cluster.permit_grant(timeout)
        sent = self._renewer.boot_clock()
        granted = await self._store.change(grant, caller=caller, timeout=timeout)
        is_direct = isinstance(grant, SessionGrant)
        return LeaseValidity.since(
            sent, grant.id or granted.revision, grant.ttl_ms, is_direct=is_direct
        )

    async def keep_alive(self, lease: int, *, caller: Caller, timeout: float) -> LeaseValidity:
        """Renew a lease, retrying until the timeout. Raises LeaseLost, CallFailed."""
        (held,) = (await self.keep_all_alive([lease], caller=caller, timeout=timeout)).values()
        if isinstance(held, str):
            raise LeaseLost(lease, held)
        return held

    async def extend(self, lease: int, *, caller: Caller, timeout: float) -> LeaseValidity:
        """Like `keep_alive`, but a direct lease also gets the grace period, and needs no leader.
        Its holder calls this before it restarts itself."""
        deadline = trio.current_time() + timeout
        found = await self._finder.to_renew(lease, caller, timeout)
        if found is None:
            raise LeaseLost(lease, renewer.GONE)
        if session := self._renewer.sessions.get(lease):
            session.grace = GRACE
        return await self._renew(found, caller, deadline, grace=True)

    async def renew_and_catch_up(
        self, lease: int, *, caller: Caller, timeout: float
    ) -> LeaseValidity:
        """Renew a direct lease, and wait until this node has applied every entry that the
        responding voters had applied. Raises LeaseLost, CallFailed."""
        deadline = trio.current_time() + timeout
        found = await self._finder.to_renew(lease, caller, timeout)
        if found is None:
            raise LeaseLost(lease, renewer.GONE)
        if not found.direct:
            raise Invalid(f"lease {lease} is not direct: pass the lease of a session")
        held = await self._renew(found, caller, deadline, grace=False)
        with trio.move_on_at(deadline):
            await self._node.applier.when_applied(self._node.lag.others_applied)
            return held
        raise NoQuorum(f"{self._node.name} has not caught up with the other voters")

    async def _renew(
        self, lease: Lease, caller: Caller, deadline: float, *, grace: bool
    ) -> LeaseValidity:
        """Renew a lease through the voters or the leader. Raises LeaseLost, CallFailed."""
        if lease.direct:
            send = partial(self._node.leases.renew_direct, [lease.id], grace=grace)
            renewal = Renewal(self._node.core, send, self._renewer.boot_clock, tick(lease.ttl_ms))
            sent, answer = await renewal.run(deadline)
            sent += GRACE if grace else 0
            renewed = LeaseValidity.since(sent, lease.id, lease.ttl_ms, is_direct=True)
            held = renewer.lost_in(answer).get(lease.id, renewed)
        else:
            held = (await self._keep_found([lease.id], [lease], caller, deadline))[lease.id]
        if isinstance(held, str):
            raise LeaseLost(lease.id, held)
        return held

    async def keep_all_alive(
        self, ids: Sequence[int], *, caller: Caller, timeout: float
    ) -> dict[int, LeaseValidity | str]:
        """Renew several leases with one message. A string in the result says why one is lost.

        A client's explicit keep-alive goes to the leader even for a direct lease. Only the leader
        knows for certain whether the lease has been revoked or the client's permissions have
        changed.
        """
        deadline = trio.current_time() + timeout
        found = await self._finder.all_of(ids, caller, timeout)
        return await self._keep_found(ids, found, caller, deadline)

    async def _keep_found(
        self, ids: Sequence[int], found: Sequence[Lease], caller: Caller, deadline: float
    ) -> dict[int, LeaseValidity | str]:
        ttls_ms = {each.id: each.ttl_ms for each in found}
        gone = dict.fromkeys(ids, renewer.GONE)
        if not ttls_ms:
            return {**gone}
        send = partial(
            self._node.leases.keep_alive,
            [*ttls_ms],
            client=caller.client,
            entry_revision=caller.entry_revision,
            has_long=max(ttls_ms.values()) > LONG_TTL_MS,
        )
        shortest = tick(min(ttls_ms.values()))
        renewal = Renewal(self._node.core, send, self._renewer.boot_clock, shortest)
        sent, answer = await renewal.run(deadline)
        results: dict[int, LeaseValidity | str] = {**gone}
        for lease in found:
            results[lease.id] = LeaseValidity.since(
                sent, lease.id, lease.ttl_ms, is_direct=lease.direct
            )
        results.update(renewer.lost_in(answer))
        # A client can reuse an ID that it has chosen, so this node may know the TTL of an earlier
        # lease with the same ID. The leader reports the TTL of the lease that it has renewed.
        chosen_ids = {lease.id for lease in found if lease.id != lease.granted}
        for lease_id, ttl_ms in answer.chosen:
            if lease_id in chosen_ids:
                results[lease_id] = LeaseValidity.since(sent, lease_id, ttl_ms)
        return results

    def seconds_left(self, held: LeaseValidity) -> int:
        """Return the whole seconds for which a holder that counts from now may rely on the lease.

        This includes half of the cluster's margin, so a quick renewal gives the full TTL."""
        ttl = held.ttl_ms / 1000
        left = (held.until_ms + held.allowance_ms) / 1000 - self._renewer.boot_clock()
        return math.floor(min(ttl, left + margin(held.ttl_ms, is_direct=held.is_direct) / 2))

    async def revoke(self, lease: int, *, caller: Caller, timeout: float) -> bool:
        """Revoke a lease and delete its keys. Returns whether it existed. Raises CallFailed."""
        if await self._finder.one_of(lease, caller, timeout) is None:
            return False
        change = self._store.change(LeaseRevoke((lease,)), caller=caller, timeout=timeout)
        existed = (await change).existed
        self._renewer.lose(lease, renewer.GONE)
        return existed

    async def close(self, lease: int, reason: str, *, caller: Caller, timeout: float) -> bool:
        """Reject all further keep-alives for a lease, and tell its holder to release it.

        If the holder does not, the lease expires. Returns whether the lease existed. Raises
        CallFailed, including NotPermitted, because this can stop a command of the lease's owner."""
        found = await self._finder.look_up([lease], timeout)
        if not found:
            return False  # by the time the entry is applied, anybody could own this ID
        check_close(caller, found[0])
        change = self._store.change(LeaseClose(lease, reason), caller=caller, timeout=timeout)
        return (await change).existed

    async def list(self, *, stale: bool, caller: Caller, timeout: float) -> list[Lease]:
        """Return all leases, from this node's own state if `stale`. Raises CallFailed."""
        return [*await self._finder.read(None, stale=stale, caller=caller, timeout=timeout)]

    # ---- sessions

    @property
    def node_id(self) -> str:
        """The ID of the data directory to which this node's sessions belong."""
        return self._node.core.disk.identity.node_id.hex()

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
    ) -> AsyncIterator[ServedSession]:
        """Keep a new lease, or the lease `resume`, alive until the context exits.

        On exit, the lease is revoked only if `has_left()` reports that the client has disconnected.
        If the daemon closes the connection, for any reason, the client still relies on the lease.

        - With `keep`, the client can resume the session after a disconnect, until it expires.
        - A new session `with_file` continues until no process has its file locked.
        - A new session with `ttl_ms` is refused if that cannot leave `reserve_ms` to stop.

        Raises LeaseLost, CallFailed."""
        if resume is None:
            held = await self._grant_new(self._session_grant(ttl_ms, reserve_ms), caller, timeout)
            if with_file:
                await self._make_file(held.id)
        else:
            held = await self._resume(resume, caller, timeout)
        session = self._renewer.begin(held)
        try:
            yield session
        finally:
            if held.id in self.files:
                self._node.core.scheduler.in_task(self._keep_while_file_locked, session, caller)
            elif self._renewer.sessions.get(held.id) is session:
                del self._renewer.sessions[held.id]
                if has_left() and not (keep or self._is_stopping):
                    self._revoke_later(held, caller)

    def _session_grant(self, ttl_ms: int | None, reserve_ms: int) -> LeaseGrant:
        """Return the command that grants the lease of a new session. Raises Invalid."""
        if ttl_ms is None:
            ttl_ms = max(SESSION_TTL_MS, self.min_ttl_ms)
        else:
            ttls.check_session(ttl_ms, reserve_ms)
        return SessionGrant(ttl_ms) if ttl_ms <= LONG_TTL_MS else LeaseGrant(ttl_ms)

    def _revoke_later(self, held: LeaseValidity, caller: Caller) -> None:
        """Revoke the lease in the background. If that fails, the lease expires."""
        self._store.change(LeaseRevoke((held.id,)), caller=caller, timeout=held.ttl_ms / 1000)

    async def _make_file(self, lease: int) -> None:
        try:
            await self._on_disk(self.files.make, lease)
        except OSError as error:
            await self._on_disk(self.files.remove, lease)
            raise Refused(f"cannot create the session file: {error.strerror}") from error

    async def resume_locked(self) -> None:
        """Resume the sessions whose files an earlier daemon process has left locked. Until its
        lease has been read, each session is renewed through the leader, which is always safe."""
        for lease in await self._on_disk(self.files.find):
            session = self._renewer.begin(LeaseValidity(lease, self.min_ttl_ms, 0))
            session.wants_lock = True
            self._node.core.scheduler.in_task(self._read_times, session)
            self._node.core.scheduler.in_task(self._keep_while_file_locked, session, DAEMON)

    async def _read_times(self, session: ServedSession) -> None:
        while self._renewer.sessions.get(session.id) is session:
            with suppress(CallFailed):
                for lease in await self._finder.look_up([session.id], renewer.ANSWER_TIMEOUT):
                    self._renewer.adjust(session, lease)
                return
            await trio.sleep(FILE_INTERVAL)

    async def _keep_while_file_locked(self, session: ServedSession, caller: Caller) -> None:
        """Keep the session of a disconnected client alive while any process has its file locked."""
        while (current := self._renewer.sessions.get(session.id)) is session:
            is_locked = await self._on_disk(self.files.is_locked, session.id)
            if self._is_stopping:
                return  # the next daemon process continues
            if not is_locked and self._renewer.sessions.get(session.id) is session:
                del self._renewer.sessions[session.id]
                self._revoke_later(session.held, caller)
                break
            await trio.sleep(FILE_INTERVAL)
        if current not in {None, session}:
            return  # a new connection has resumed it
        await self._on_disk(self.files.remove, session.id)

    async def _resume(self, lease: int, caller: Caller, timeout: float) -> LeaseValidity:
        """Check that the session can be resumed, and renew its lease to learn the time left."""
        deadline = trio.current_time() + timeout
        found = await self._finder.to_resume(lease, caller, timeout)
        if found is None or found.id != found.granted:
            raise LeaseLost(lease, renewer.GONE)
        if found.node != self._node.name:
            raise Refused(f"lease {lease} belongs to a session on {found.node}: resume it there")
        if found.closed:
            raise LeaseLost(lease, found.closed)
        session = ServedSession(LeaseValidity(lease, found.ttl_ms, 0))
        may_be_stuck = waiters.may_be_stuck(self._node, session)
        if may_be_stuck and await waiters.stuck_waiters(self._node, [session]):
            raise Busy(self._node.lag.reason)
        return await self._renew(found, caller, deadline, grace=False)

    async def keep_before_stopping(self) -> None:
        """Renew all sessions once more before the daemon stops, so that their clients have as much
        time as possible to resume them. From now on no session is revoked. The other nodes prepare,
        too, because a second voter may stop before this one is back."""
        self._is_stopping = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._renewer.keep_all)
            if self._node.core.state.configuration.is_voter(self._node.name):
                nursery.start_soon(self._node.renewals.announce)
