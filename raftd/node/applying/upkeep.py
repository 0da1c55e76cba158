"""Background maintenance of the state: checkpoints, an integrity check, and a daily hash."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from errno import ECANCELED, ENOENT

import msgspec
import trio

from raftd.node.applying.restoring import TRANSIENT_ERRORS
from raftd.node.core import Core
from raftd.state_machine import state_hash
from raftd.state_machine.state_machine import StateLost

POLL_INTERVAL = 0.1
"""Seconds between two checks whether a checkpoint is due."""
RETRY_INTERVAL = 30.0
"""Seconds until the next attempt after a checkpoint has failed."""

log = logging.getLogger("raftd.node")


class Upkeep:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._machine = core.machine
        self._in_thread = core.scheduler.in_thread
        self._marked = trio.Event()
        self._hash: tuple[int, Callable[[], int]]
        self._hashed = trio.Event()
        """Set when the work for the last mark has ended."""
        self._hashed.set()

    async def run(self) -> None:
        """Run until cancelled. Raises StateLost if the state is corrupt or cannot be synced."""
        try:
            async with trio.open_nursery() as nursery:
                for work in (self._check, self._take_checkpoints, self._hash_tables):
                    nursery.start_soon(work)
        finally:
            self._machine.interrupt()  # otherwise the node's shutdown would wait for a thread

    async def _check(self) -> None:
        """Check the whole state once, because a start reads only a few pages."""
        await self._try("cannot check the state", self._in_thread, self._machine.check)

    async def _take_checkpoints(self) -> None:
        while True:
            await self._core.progressed.park()
            await trio.sleep(POLL_INTERVAL)
            if self._machine.wants_checkpoint(self._core.phase) and not await self._try(
                "cannot checkpoint the state", self._take_checkpoint
            ):
                await trio.sleep(RETRY_INTERVAL)

    async def _take_checkpoint(self) -> None:
        await self._in_thread(self._machine.checkpoint, False)
        async with self._core.machine_lock:
            await self._in_thread(self._machine.checkpoint, True)

    async def start_hashing(self, index: int) -> None:
        """Start hashing the tables as they are now, after the entry `index`. The caller holds the
        state machine's lock."""
        try:
            self._hash = index, await self._in_thread(self._machine.hash_later)
        except StateLost:
            raise
        except OSError as error:  # usually too many open files: the others compare without this one
            log.warning("cannot hash the tables: %s", error)
        else:
            self._marked.set()
            if self._hashed.is_set():
                self._hashed = trio.Event()

    async def _hash_tables(self) -> None:
        while True:
            await self._marked.wait()
            self._marked = trio.Event()
            await self._try("cannot hash the tables", self._keep_hash, *self._hash)
            if not self._marked.is_set():
                self._hashed.set()

    async def wait_for_hash(self) -> None:
        """Wait until the hash for the last mark that was applied is stored, or has failed."""
        async with self._core.machine_lock:  # `start_hashing` may still be running
            hashed = self._hashed
        await hashed.wait()

    async def _keep_hash(self, index: int, compute: Callable[[], int]) -> None:
        value = await self._in_thread(compute)
        async with self._core.machine_lock:
            context = state_hash.context_of(self._machine)
            if context.tables.index == index:
                tables = msgspec.structs.replace(context.tables, hash=value)
                context = msgspec.structs.replace(context, tables=tables)
                await self._in_thread(self._machine.keep, state_hash.encode(context))

    async def _try(self, failed: str, work: Callable[..., Awaitable[None]], *args: object) -> bool:
        """Run `work`, and return whether it succeeded. A temporary error, such as a full disk, a
        deleted file or the node's shutdown, is logged with the prefix `failed`."""
        try:
            await work(*args)
        except OSError as error:
            if error.errno not in (*TRANSIENT_ERRORS, ECANCELED, ENOENT):
                raise
            log.warning("%s: %s", failed, error)
            return False
        return True
