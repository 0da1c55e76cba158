"""Copies all keys for a remote client: `Exports.copy` yields an open file with them.

The file is in the data directory, but has no name, so not even a crash leaves it behind. It is
written first and sent afterwards, because SQLite cannot shorten its write-ahead log while a reader
waits for a slow client.
"""

from __future__ import annotations

import errno
import io
import os
import sqlite3
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any, BinaryIO

import trio

from raftd.api.access import Action, Caller, check_interval
from raftd.api.barrier import catch_up
from raftd.api.endpoints import check_member
from raftd.errors import Busy, NotPermitted
from raftd.node.diagnosis.host import measure_space
from raftd.node.node import Node
from raftd.state_machine.kv.contents import Contents
from raftd.state_machine.kv.intervals import NO_END

_BUFFER_BYTES = 256 << 10
_SYNC_BYTES = 16 << 20
"""The kernel would otherwise write much at once, and delay the log on the same disk."""

Write = Callable[[BinaryIO, Contents], object]


class Exports:
    """One copy exists at a time. Other callers wait."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._turn = trio.StrictFIFOLock()

    @asynccontextmanager
    async def copy(
        self, write: Write, *, caller: Caller, timeout: float
    ) -> AsyncIterator[tuple[int, int]]:
        """Have a thread `write` the file. Yields its descriptor and its revision, which is after
        every write that was acknowledged before this call.

        Raises CallFailed, and OSError: ENOSPC if the disk would become low."""
        check_interval(caller, Action.READ, b"", NO_END)
        if caller.rights is not None:
            raise NotPermitted("only a client with all rights may copy all keys and leases")
        core = self._node.core
        async with self._turn:
            check_member(self._node)
            least = await catch_up(self._node, timeout)
            with trio.CancelScope(shield=True):
                file = await core.scheduler.in_thread(_File, core.disk.path, core.disk.size_bytes)
            try:
                revision = await self._fill(file, write)
                if revision < least:
                    raise Busy("this node's state was replaced by an older one")
                yield file.fileno(), revision
            finally:
                with trio.CancelScope(shield=True):  # to free a large file takes long
                    await core.scheduler.in_thread(file.close)

    async def _fill(self, file: _File, write: Write) -> int:
        """If the caller is cancelled, the thread ends at its next write."""
        core, done = self._node.core, trio.Event()
        async with core.machine_lock:
            with trio.CancelScope(shield=True):
                tables = await core.scheduler.in_thread(core.machine.reader)
            work = core.scheduler.in_thread(file.fill, tables, write)
        work.when_done(lambda _: done.set())
        try:
            await done.wait()
        finally:
            file.is_wanted = False
            with trio.CancelScope(shield=True):
                await done.wait()
        return work.result()


class _File(io.FileIO):
    """It never grows so far that the node, which uses `used_bytes`, would find its disk low."""

    def __init__(self, directory: Path, used_bytes: int) -> None:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as nameless:
            super().__init__(os.dup(nameless.fileno()), "r+")
        self.is_wanted = True
        self._directory = directory
        self._used_bytes = used_bytes
        self._unsynced = 0

    def fill(self, tables: sqlite3.Connection, write: Write) -> int:
        """Closes `tables`, and returns their revision."""
        buffered = io.BufferedRandom(self, _BUFFER_BYTES)
        try:
            with closing(tables):
                write(buffered, contents := Contents(tables))
            buffered.detach()
        except (OSError, sqlite3.Error) as error:
            with suppress(OSError):
                buffered.close()
            if isinstance(error, OSError):
                raise
            raise OSError(errno.EIO, f"the state cannot be read ({error})") from error
        return contents.revision

    def write(self, data: Any) -> int:
        if not self.is_wanted:
            raise OSError(errno.ECANCELED, "nobody waits for the copy")
        free, wanted, total = measure_space(self._directory, self._used_bytes)
        if total and free - len(data) < wanted:
            raise OSError(errno.ENOSPC, "the node's disk would become low")
        self._unsynced += len(data)
        if self._unsynced >= _SYNC_BYTES:
            self._unsynced = 0
            os.fdatasync(self.fileno())
        return super().write(data)
