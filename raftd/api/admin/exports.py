"""Copies all keys for a remote client: `Exports.copy` yields an open file with them.

The file is in the data directory but has no name, so it never remains after a crash. It is written
completely before it is sent, because SQLite cannot truncate its write-ahead log while a reader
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

from raftd.api.admin.barrier import catch_up
from raftd.api.base.access import Action, Caller, check_interval
from raftd.api.kv.endpoints import check_member
from raftd.errors import Busy, NotPermitted
from raftd.node.diagnosis.host import measure_space
from raftd.node.node import Node
from raftd.state_machine.kv.contents import Contents
from raftd.state_machine.kv.intervals import NO_END

_BUFFER_BYTES = 256 << 10
_SYNC_BYTES = 16 << 20
"""Sync after this many bytes. One large writeback would delay the log on the same disk."""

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
        """Run `write` in a thread to fill a file. Yields the file's descriptor and its revision,
        which includes every write that was acknowledged before this call.

        Raises CallFailed, and OSError (ENOSPC if the disk would run low on space)."""
        check_interval(caller, Action.READ, b"", NO_END)
        if caller.rights is not None:
            raise NotPermitted("only a client with all permissions may copy all keys and leases")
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
                with trio.CancelScope(shield=True):  # freeing a large file is slow
                    await core.scheduler.in_thread(file.close)

    async def _fill(self, file: _File, write: Write) -> int:
        """Write the copy and return its revision. On cancellation, the next write aborts it."""
        core = self._node.core
        done = trio.Event()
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
    """An unnamed file that stops growing before the disk would count as low on space for a node
    that uses `used_bytes`."""

    def __init__(self, directory: Path, used_bytes: int) -> None:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as nameless:
            super().__init__(os.dup(nameless.fileno()), "r+")
        self.is_wanted = True
        self._directory = directory
        self._used_bytes = used_bytes
        self._unsynced = 0

    def fill(self, tables: sqlite3.Connection, write: Write) -> int:
        """Write the copy, close `tables`, and return their revision."""
        buffered = io.BufferedRandom(self, _BUFFER_BYTES)
        try:
            with closing(tables):
                contents = Contents(tables)
                write(buffered, contents)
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
            raise OSError(errno.ECANCELED, "the copy was canceled")
        free, wanted, total = measure_space(self._directory, self._used_bytes)
        if total and free - len(data) < wanted:
            raise OSError(errno.ENOSPC, "the node's disk would run low on space")
        self._unsynced += len(data)
        if self._unsynced >= _SYNC_BYTES:
            self._unsynced = 0
            os.fdatasync(self.fileno())
        return super().write(data)
