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
from raftd.client.calls import Wish
from raftd.client.connection import Connection
from raftd.client.errors import CallError, Disconnected, NoAnswer, SessionLost, TimedOut
from raftd.client.pool import Pool
from raftd.client.protocol import Reply
from raftd.client.refusals import explain
from raftd.client.repeating import PAUSE_S
from raftd.client.values import Held
from raftd.errors import Busy, CallFailed, LeaseLost, NoQuorum, OutcomeUnknown

REVOKE_TIMEOUT_S = 1.0
SESSION_TTL_S = 15.0
MIN_TTL_S, MAX_TTL_S = 1.0, 60.0
RESERVE_S = 1.0
MAX_RESERVE_S = 10.0
LOOK_S = 1.0
"""Seconds between clock checks while waiting, because the host may have been suspended."""
_SESSION = calls.session(None)


def boot_time() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def tick(ttl: float) -> float:
    """Return the daemon's tick for `ttl`: 1 s, scaled down for a TTL shorter than the default."""
    return min(1.0, ttl / SESSION_TTL_S)


class AsyncLease:
    """The asynchronous version of `Lease`, which documents the methods."""

    def __init__(self, pool: Pool, held: Held) -> None:
        self._pool = pool
        self._held = held
        self._owner = os.getpid()

    @property
    def id(self) -> int:
        return self._held.id

    @property
    def ttl(self) -> float:
        return self._held.ttl

    @property
    def until(self) -> float:
        return self._held.until

    @property
    def remaining(self) -> float:
        return max(0.0, self.until - boot_time())

    async def keep_alive(self, *, timeout: float | None = None) -> None:
        self._held = await self._pool.do(calls.keep_alive(self.id), timeout)

    async def revoke(self, *, timeout: float | None = None) -> bool:
        return await self._pool.do(calls.revoke(self.id), timeout)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await _give_back(self._pool, self.id, self._owner)


class AsyncSession:
    """The asynchronous version of `Session`, which documents the methods. Create it with `open`."""

    def __init__(
        self, pool: Pool, connection: Connection, held: Held, reserve: float, wish: Wish | None
    ) -> None:
        self._pool = pool
        self._connection = connection
        self._wish = wish
        self._held = held
        self._reserve = reserve
        self._owner = os.getpid()
        self._lost: str | None = None
        """Why the session was lost, or None while it is valid. Only the first reason is kept."""
        self._is_cut = False
        """The stream of replies has ended. Unless the session is lost, it must be resumed."""
        self._is_behind = False
        """The last reply had already expired when it was read, so wait briefly for a newer one."""
        self._is_listening = False

    @classmethod
    async def open(
        cls,
        pool: Pool,
        reserve: float | None,
        timeout: float | None,
        wish: Wish | None = None,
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
                held = call.answer(reply.parameters)
            except CallError as error:
                await connection.aclose()
                raise explain(error, call.method) from None
            except Disconnected:
                await connection.aclose()
                await pool.sleep(PAUSE_S)
            except BaseException:
                await connection.aclose()
                raise
            else:
                session = cls(pool, connection, held, reserve, wish)
                session._take(reply)
                return session

    @property
    def id(self) -> int:
        return self._held.id

    @property
    def ttl(self) -> float:
        return self._held.ttl

    @property
    def _look_s(self) -> float:
        return LOOK_S * tick(self.ttl)

    @property
    def until(self) -> float:
        self._take_news()
        return self._held.until

    @property
    def remaining(self) -> float:
        return max(0.0, self.until - boot_time())

    async def check(self) -> None:
        self._take_news()
        if self._is_cut:
            await self._listen(0)
        end = time.monotonic() + self._look_s
        while self._is_behind and self._lost is None and (left := end - time.monotonic()) > 0:
            await self._listen(left)
        is_short = self._held.until - boot_time() <= self._reserve
        if is_short and self.remaining <= self._reserve and self._lost is None:
            self._lost = f"raftd could not keep it alive for {self._held.ttl - self._reserve:.3g} s"
        if self._lost is not None:
            raise SessionLost(self.id, self._lost)

    async def wait(self, seconds: float | None = None) -> None:
        end = math.inf if seconds is None else time.monotonic() + seconds
        await self.check()
        while (left := end - time.monotonic()) > 0:
            await self._listen(min(left, self._look_s, max(0.0, self.remaining - self._reserve)))
            await self.check()

    async def aclose(self) -> None:
        self._lose("the program has ended the session")
        try:
            await _give_back(self._pool, self.id, self._owner)
        finally:
            await self._connection.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _take_news(self) -> None:
        """Process the replies that have already arrived, without waiting."""
        try:
            while not self._is_cut and (reply := self._connection.receive_now()) is not None:
                self._take(reply)
        except CallError as error:
            self._refused(error)
        except NoAnswer:
            self._is_cut = True

    async def _listen(self, seconds: float) -> None:
        """Wait up to `seconds` for the next reply and process it. Reconnect first if necessary."""
        if self._lost is not None:
            return
        if self._is_listening:  # another task is already reading
            await self._pool.sleep(min(seconds, PAUSE_S))
            return
        self._is_listening = True
        try:
            if self._is_cut:
                await self._resume()
            self._take(await self._connection.receive(self._pool.deadline(seconds)))
        except TimedOut:
            pass
        except CallError as error:
            self._refused(error)
            await self._pool.sleep(min(seconds, PAUSE_S))
        except NoAnswer:
            self._is_cut = True
            await self._pool.sleep(min(seconds, PAUSE_S))
        finally:
            self._is_listening = False

    async def _resume(self) -> None:
        """Ask a restarted daemon to resume the same lease. Do not wait for its reply."""
        await self._connection.aclose()
        call = calls.session(self.id, wish=self._wish)
        self._connection = await self._pool.begin(call, self._pool.deadline(self._look_s))
        self._is_cut = False

    def _take(self, reply: Reply) -> None:
        """Record a reply, keeping the latest `until`: a restarted daemon can report an earlier time
        than its predecessor did, and both are valid."""
        held, until = _SESSION.answer(reply.parameters), self._held.until
        self._held = held if held.until >= until else replace(held, until=until)
        self._is_behind = self._held.until <= boot_time()

    def _refused(self, error: CallError) -> None:
        """Handle an error reply: the daemon has closed the session, or cannot resume it yet."""
        self._is_cut = True
        failure = explain(error, _SESSION.method)
        if isinstance(failure, LeaseLost):
            self._lose(failure.reason)
        elif not isinstance(failure, NoQuorum | OutcomeUnknown | Busy):
            self._lose(str(failure))

    def _lose(self, reason: str) -> None:
        self._lost = self._lost or reason
        self._is_cut = True
        self._is_behind = False
        self._held = replace(self._held, until=min(self._held.until, boot_time()))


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


async def _give_back(pool: Pool, lease: int, owner: int) -> None:
    """Revoke a lease that the process `owner` no longer needs. Do nothing in a forked child.

    Failures are ignored, because the lease then expires after its TTL."""
    if os.getpid() == owner:
        with pool.shield(), suppress(CallFailed):
            await pool.do(calls.revoke(lease), REVOKE_TIMEOUT_S)
