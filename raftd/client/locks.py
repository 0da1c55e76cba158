"""`AsyncLock`: a session that waits for a lock, and then has it until it is over.

The lock comes with a token, which is larger for each later holder. If the daemon is restarted, the
session still has its place in the queue, and so the same token. Another one means that somebody has
deleted its key, and perhaps that somebody else has the lock.
"""

from __future__ import annotations

import os
import sys
import time
from typing import Self

from raftd.client.calls import Wish, text
from raftd.client.leases import LOOK_S, AsyncSession
from raftd.client.pool import Pool
from raftd.client.protocol import Reply
from raftd.client.values import Text


def this_process() -> str:
    """What `raftctl locks` shows of the holder, besides its user and host."""
    program = os.path.basename(sys.argv[0] or sys.executable)  # noqa: PTH119 - pathlib needs 0.6 MB
    return f"{os.getpid()} {program}"


class AsyncLock(AsyncSession):
    """The methods are described at `Lock`."""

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
        """Raises CallFailed, and so TimedOut if others have it for longer than `wait` seconds."""
        lock = await cls.open(pool, reserve, timeout, Wish(name, this_process(), holders), ttl=ttl)
        is_held = False
        try:
            is_held = await lock.acquire(wait)
        finally:
            if not is_held:
                await lock.aclose()
        if not is_held:
            raise pool.deadline(wait, f'lock "{text(name)}"').passed()
        return lock

    def take_files(self) -> list[int]:
        """The descriptors that the daemon has sent if the lock is wanted with a file."""
        return self._connection.take_files()

    @property
    def token(self) -> int:
        return self._token

    @property
    def waiting(self) -> int | None:
        """How many others are before it; None: not known yet."""
        return self._held.waiting

    async def acquire(self, seconds: float | None) -> bool:
        """Wait for the lock, for so long at most. Returns whether it is held now.

        With 0 seconds, it only waits until the daemon knows whether the lock is free. Raises
        SessionLost."""
        began = time.monotonic()
        while not self._token:
            await self.check()
            waited = time.monotonic() - began
            enough = self._pool.timeout if self.waiting is None else 0.0
            left = LOOK_S if seconds is None else max(seconds, enough) - waited
            if left <= 0:
                return False
            await self._listen(min(left, LOOK_S, max(0.0, self.remaining - self._reserve)))
        await self.check()
        return True

    def _take(self, reply: Reply) -> None:
        super()._take(reply)
        held = self._held
        if self._token and (held.waiting is not None or held.token not in {None, self._token}):
            self._lose("its key was deleted")
        elif held.token is not None:
            self._token = held.token
