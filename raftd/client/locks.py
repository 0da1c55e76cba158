"""`AsyncLock`: a session that queues for a lock and holds it until the session is closed or lost.

The lock comes with a fencing token, which increases with each new holder. If the daemon restarts,
the session keeps its place in the queue, and therefore its token. A different token means that
somebody deleted the session's key, so another program may hold the lock.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from typing import Self

from raftd.client.calls import LockRequest, get, text
from raftd.client.errors import SessionLost
from raftd.client.leases import POLL_S, AsyncSession
from raftd.client.pool import Pool
from raftd.client.protocol import Reply
from raftd.client.retries import OUTAGE_ERRORS, outage_delay
from raftd.client.values import Text
from raftd.errors import Code, Refused


def this_process() -> str:
    """Return the PID and program name, which `raftctl locks` shows next to the user and host."""
    program = os.path.basename(sys.argv[0] or sys.executable)  # noqa: PTH119 - pathlib needs 0.6 MB
    return f"{os.getpid()} {program}"


class AsyncLock(AsyncSession):
    """The asynchronous version of `Lock`, which documents the methods."""

    _token = 0

    @classmethod
    async def take(
        cls,
        pool: Pool,
        name: Text,
        holders: int,
        wait: float | None,
        reserve: float | None,
        timeout: float | None,
        ttl: float | None = None,
    ) -> Self:
        """Open a session and acquire the lock. Queue again if an outage ends the session.

        Raises CallFailed, in particular TimedOut if the lock is not free within `wait` seconds."""
        request = LockRequest(name, this_process(), holders)
        missing = f'lock "{text(name)}"'
        deadline = pool.deadline(wait, missing)
        delay_s = 0.0
        while True:
            lock = None
            is_held = False
            try:
                lock = await cls.open(pool, reserve, timeout, request, ttl=ttl)
                seconds_left = 0 if deadline.is_within(0) else deadline.left()
                is_held = await lock.acquire(seconds_left)
                if is_held:
                    return lock
                break
            except Refused as error:  # a restored cluster grants no leases at first
                if wait == 0 or error.code != Code.UNAVAILABLE:
                    raise
                with suppress(*OUTAGE_ERRORS):  # a removed node also refuses reads
                    await pool.do(get(name, None, stale=False), timeout)
            except (SessionLost, *OUTAGE_ERRORS):
                # Only an outage is waited out. A daemon that was never reached is an error.
                is_outage = lock._had_outage if lock else pool.has_connected  # noqa: SLF001
                if wait == 0 or not is_outage:
                    raise
            finally:
                if lock is not None and not is_held:
                    await lock.aclose()
            delay_s = outage_delay(delay_s, deadline)
            await pool.sleep(delay_s)
            timeout = deadline.limit(timeout or pool.timeout)
        raise pool.deadline(wait, missing).passed()

    def take_files(self) -> list[int]:
        """Return the file descriptors from the daemon, if `LockRequest.file` requested them."""
        return self._connection.take_files()

    @property
    def token(self) -> int:
        return self._token

    @property
    def waiting(self) -> int | None:
        """The number of sessions ahead in the queue, or None if unknown or if the lock is held."""
        return self._state.waiting

    async def acquire(self, seconds: float | None) -> bool:
        """Wait up to `seconds` for the lock (None: indefinitely), and return whether it is held.

        With 0 seconds, wait only until the daemon knows whether the lock is free. Raises
        SessionLost."""
        began = time.monotonic()
        await self.check()
        while not self._token:
            waited = time.monotonic() - began
            min_wait = self._pool.timeout if self.waiting is None else 0.0
            left = POLL_S if seconds is None else max(seconds, min_wait) - waited
            if left <= 0:
                return False
            usable_s = max(0.0, self.remaining - self._reserve)
            if not self._token:  # `remaining` also reads replies, and may have read the grant
                await self._receive(min(left, POLL_S, usable_s))
            await self.check()
        return True

    def _handle_reply(self, reply: Reply) -> None:
        super()._handle_reply(reply)
        state = self._state
        if self._token and (state.waiting is not None or state.token not in {None, self._token}):
            self._mark_lost("its key was deleted")
        elif state.token is not None:
            self._token = state.token
