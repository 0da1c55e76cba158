"""`AsyncLease` and `AsyncSession`: leases whose expiry the program tracks on its own clock.

Nobody else gets what the lease protects before the time `until`. The clock is CLOCK_BOOTTIME, which
keeps running while the host is suspended. An unresponsive daemon does not mean that the lease is
lost, so a session never closes its connection to retry: that would revoke the lease. If the daemon
closes the connection because it restarts, the session resumes its lease on a new connection.
"""

from __future__ import annotations

import math
import os
import time
from contextlib import suppress
from dataclasses import replace
from typing import Self

from raftd.client import calls
from raftd.client.calls import LockRequest
from raftd.client.connection import Connection
from raftd.client.errors import CallError, Disconnected, NoAnswer, SessionLost, TimedOut
from raftd.client.pool import Pool
from raftd.client.protocol import Reply
from raftd.client.refusals import explain
from raftd.client.retries import RETRY_DELAY_S
from raftd.client.values import LeaseState
from raftd.errors import (
    EXPIRED,
    NODE_REPLACED,
    Busy,
    CallFailed,
    LeaseLost,
    NoQuorum,
    OutcomeUnknown,
)

REVOKE_TIMEOUT_S = 1.0
SESSION_TTL_S = 15.0
MIN_TTL_S = 1.0
MAX_TTL_S = 60.0
RESERVE_S = 1.0
MAX_RESERVE_S = 10.0
POLL_S = 1.0
"""Seconds between clock checks while waiting, because the host may have been suspended."""
_SESSION = calls.session(None)


def boot_time() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def tick(ttl: float) -> float:
    """Return the daemon's tick for `ttl`: 1 s, scaled down for a TTL shorter than the default."""
    return min(1.0, ttl / SESSION_TTL_S)


class AsyncLease:
    """The asynchronous version of `Lease`, which documents the methods."""

    def __init__(self, pool: Pool, state: LeaseState) -> None:
        self._pool = pool
        self._state = state
        self._owner = os.getpid()

    @property
    def id(self) -> int:
        return self._state.id

    @property
    def ttl(self) -> float:
        return self._state.ttl

    @property
    def until(self) -> float:
        return self._state.until

    @property
    def remaining(self) -> float:
        return max(0.0, self.until - boot_time())

    async def keep_alive(self, *, timeout: float | None = None) -> None:
        self._state = await self._pool.do(calls.keep_alive(self.id), timeout)

    async def revoke(self, *, timeout: float | None = None) -> bool:
        return await self._pool.do(calls.revoke(self.id), timeout)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await _try_revoke(self._pool, self.id, self._owner)


class AsyncSession:
    """The asynchronous version of `Session`, which documents the methods. Create it with `open`."""

    def __init__(
        self,
        pool: Pool,
        connection: Connection,
        state: LeaseState,
        reserve: float,
        request: LockRequest | None,
    ) -> None:
        self._pool = pool
        self._connection = connection
        self._lock_request = request
        self._state = state
        self._reserve = reserve
        self._owner = os.getpid()
        self._node_id: str | None = None
        """The only node that may resume the session. None until the session is open."""
        self._lost: str | None = None
        """Why the session was lost, or None while it is valid. Only the first reason is kept."""
        self._is_broken = False
        """The stream of replies has ended. Unless the session is lost, it must be resumed."""
        self._is_stale = False
        """The last reply had already expired when it was read, so wait briefly for a newer one."""
        self._is_receiving = False
        self._had_outage = False
        """The session had to be resumed, or was not renewed in time."""

    @classmethod
    async def open(
        cls,
        pool: Pool,
        reserve: float | None,
        timeout: float | None,
        wish: LockRequest | None = None,
        resume: int | None = None,
        ttl: float | None = None,
    ) -> Self:
        """Open a session, or resume the one with the lease `resume`, which keeps its TTL.

        Raises CallFailed."""
        reserve = _checked_reserve(reserve, ttl)
        seconds = pool.timeout if timeout is None else timeout
        deadline = pool.deadline(seconds)
        while True:
            call = calls.session(resume, deadline.left(), wish, ttl, reserve)
            connection = await pool.stream(call, deadline)
            try:
                reply = await connection.receive(deadline)
                state = call.answer(reply.parameters)
            except CallError as error:
                await connection.aclose()
                raise explain(error, call.method) from None
            except Disconnected:
                await connection.aclose()
                await pool.sleep(RETRY_DELAY_S)
            except BaseException:
                await connection.aclose()
                raise
            else:
                session = cls(pool, connection, state, reserve, wish)
                session._handle_reply(reply)
                return session

    @property
    def id(self) -> int:
        return self._state.id

    @property
    def ttl(self) -> float:
        return self._state.ttl

    @property
    def _poll_s(self) -> float:
        return POLL_S * tick(self.ttl)

    @property
    def until(self) -> float:
        self._drain_replies()
        return self._state.until

    @property
    def remaining(self) -> float:
        return max(0.0, self.until - boot_time())

    async def check(self) -> None:
        self._drain_replies()
        if self._is_broken:
            await self._receive(0)
        end = time.monotonic() + self._poll_s
        while self._is_stale and self._lost is None and (left := end - time.monotonic()) > 0:
            await self._receive(left)
        is_expiring = self._state.until - boot_time() <= self._reserve
        if is_expiring and self.remaining <= self._reserve and self._lost is None:
            self._lost = f"raftd could not keep it alive for {self.ttl - self._reserve:.3g} s"
            self._had_outage = True
        if self._lost is not None:
            raise SessionLost(self.id, self._lost)

    async def wait(self, seconds: float | None = None) -> None:
        end = math.inf if seconds is None else time.monotonic() + seconds
        await self.check()
        while (left := end - time.monotonic()) > 0:
            await self._receive(min(left, self._poll_s, max(0.0, self.remaining - self._reserve)))
            await self.check()

    async def aclose(self) -> None:
        self._mark_lost("the program has ended the session")
        try:
            if self._lost != NODE_REPLACED:  # otherwise the ID may be another program's
                await _try_revoke(self._pool, self.id, self._owner)
        finally:
            await self._connection.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _drain_replies(self) -> None:
        """Process the replies that have already arrived, without waiting."""
        try:
            while not self._is_broken and (reply := self._connection.receive_now()) is not None:
                self._handle_reply(reply)
        except CallError as error:
            self._handle_error(error)
        except NoAnswer:
            self._is_broken = True

    async def _receive(self, seconds: float) -> None:
        """Wait up to `seconds` for the next reply and process it. Reconnect first if necessary."""
        if self._lost is not None:
            return
        if self._is_receiving:  # another task is already reading
            await self._pool.sleep(min(seconds, RETRY_DELAY_S))
            return
        self._is_receiving = True
        try:
            if self._is_broken:
                await self._resume()
            self._handle_reply(await self._connection.receive(self._pool.deadline(seconds)))
        except TimedOut:
            pass
        except CallError as error:
            self._handle_error(error)
            await self._pool.sleep(min(seconds, RETRY_DELAY_S))
        except NoAnswer:
            self._is_broken = True
            await self._pool.sleep(min(seconds, RETRY_DELAY_S))
        finally:
            self._is_receiving = False

    async def _resume(self) -> None:
        """Ask a restarted daemon to resume the same lease. Do not wait for its reply."""
        self._had_outage = True
        await self._connection.aclose()
        call = calls.session(self.id, request=self._lock_request, node_id=self._node_id)
        self._connection = await self._pool.begin(call, self._pool.deadline(self._poll_s))
        self._is_broken = False

    def _handle_reply(self, reply: Reply) -> None:
        """Record a reply, keeping the latest `until`: a restarted daemon can report an earlier time
        than its predecessor did, and both are valid."""
        state = _SESSION.answer(reply.parameters)
        self._node_id = reply.parameters.get("node_id", self._node_id)
        until = self._state.until
        self._state = state if state.until >= until else replace(state, until=until)
        self._is_stale = self._state.until <= boot_time()

    def _handle_error(self, error: CallError) -> None:
        """Handle an error reply: the daemon has closed the session, or cannot resume it yet."""
        self._is_broken = True
        failure = explain(error, _SESSION.method)
        if isinstance(failure, LeaseLost):
            self._had_outage |= failure.reason == EXPIRED or self._state.until <= boot_time()
            self._mark_lost(failure.reason)
        elif not isinstance(failure, NoQuorum | OutcomeUnknown | Busy):
            self._mark_lost(str(failure))

    def _mark_lost(self, reason: str) -> None:
        self._lost = self._lost or reason
        self._is_broken = True
        self._is_stale = False
        self._state = replace(self._state, until=min(self._state.until, boot_time()))


def _checked_reserve(reserve: float | None, ttl: float | None) -> float:
    """Validate `reserve` and `ttl`, and return the reserve or its default. Raises ValueError."""
    if ttl is not None and not MIN_TTL_S <= ttl <= MAX_TTL_S:
        raise ValueError(f"ttl must be {MIN_TTL_S:g} to {MAX_TTL_S:g} seconds, not {ttl!r}")
    if reserve is None:
        return RESERVE_S * tick(ttl or SESSION_TTL_S)
    if ttl is None and not 0 <= reserve <= MAX_RESERVE_S:
        raise ValueError(f"reserve must be 0 to {MAX_RESERVE_S:g} seconds, not {reserve!r}")
    if ttl is not None and not 0 <= reserve < ttl:
        raise ValueError(
            f"reserve must be at least 0 and less than ttl ({ttl:g} seconds), not {reserve!r}"
        )
    return reserve


async def _try_revoke(pool: Pool, lease: int, owner: int) -> None:
    """Revoke a lease that the process `owner` no longer needs. Do nothing in a forked child.

    Failures are ignored, because the lease then expires after its TTL."""
    if os.getpid() == owner:
        with pool.shield(), suppress(CallFailed):
            await pool.do(calls.revoke(lease), REVOKE_TIMEOUT_S)
