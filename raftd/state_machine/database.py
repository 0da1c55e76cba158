"""The SQLite file with the replicated state: its format, and how it is opened, checked and copied.

`kv.db` is valid if and only if it has one of the formats in raftd.state_machine.formats, SQLite's
quick_check finds no fault, and the table `position` has its one row:
index and term of the last entry applied, written in the same transaction as what that entry did; a
few bytes of context (raftd.state_machine.state_hash); and `began_at`, the index at which the log of
this cluster began. That is 1, or a much higher index if the cluster was created from the data of an
older one (`begin_at`).

SQLite writes each transaction to its write-ahead log, `kv.db-wal`, without waiting for the disk. A
checkpoint syncs that log, copies it into `kv.db`, and syncs that (WAL mode, synchronous=NORMAL). So
after any crash the file has a correct earlier state, at least that of the last checkpoint. The node
then applies the rest of its own log again. A snapshot is such a file without a write-ahead log.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import shutil
import sqlite3
from collections.abc import Callable
from pathlib import Path

from raftd.open_files import is_at, with_retries
from raftd.state_machine import features, formats
from raftd.state_machine.errors import (
    CorruptState,
    OSErrors,
    discard,
    faults_are_damage,
    files,
    in_words,
    is_disk_full,
    remove,
    sync,
)
from raftd.state_machine.state_machine import StateSize
from raftd.state_machine.tables import Tables

logger = logging.getLogger("raftd.state")

PAGE_BYTES = 2048
"""A put writes whole pages to the write-ahead log. Smaller ones make large values slower."""
_WAL_LIMIT = 64 << 20
_CACHE_KIB = 8 << 10
_METADATA_BYTES = 64 << 10
"""An allowance for the blocks that the file system itself needs when a file grows."""
_BUSY_TIMEOUT = 0.1
"""Seconds to wait for another process's lock. It is short because the event loop may block here."""

# Python's sqlite3 looks for an adapter for each value that is bytes. If there is none, it makes an
# exception and drops it, which takes a tenth of the time of a put.
sqlite3.register_adapter(bytes, bytes.__bytes__)


def connect(
    path: Path,
    *,
    mode: str = "rw",
    immutable: bool = False,
    patience: float = 5.0,
    durable: bool = False,
) -> sqlite3.Connection:
    """Open a connection without implicit transactions, for use by one thread at a time.

    `mode` is SQLite's: ro, rw, or rwc to create the file. `immutable` ignores the write-ahead log.
    `patience` is the seconds to wait for another process's lock. Only a `durable` connection syncs.
    """
    uri = f"{path.absolute().as_uri()}?mode={mode}{'&immutable=1' if immutable else ''}"
    connection = sqlite3.connect(
        uri, uri=True, isolation_level=None, check_same_thread=False, timeout=patience
    )
    try:
        connection.execute(f"PRAGMA synchronous = {'NORMAL' if durable else 'OFF'}")
    except BaseException:
        connection.close()
        raise
    return connection


def open_writer(path: Path, tables: Tables, *, durable: bool = True) -> sqlite3.Connection:
    """Open the database at `path`. If it does not exist, or is corrupt, create an empty one.

    This reads only its first and last pages: `check` reads all. With `durable`, it survives a crash
    of the machine, and the caller has to call `checkpoint` now and then. Raises OSError if the file
    cannot be opened, written or synced, and NotSupported if it has another format.
    """
    _remove_others(path)
    if format_of(path, tables) == formats.FIRST_RELEASE:
        raise features.NotSupported(
            f"{path} has the format of the first release, but the rest of the data directory does"
            " not; move the file away, and the node will rebuild it from the snapshot and the log"
        )
    with OSErrors(path):
        try:
            if path.exists():
                return _open_existing(path, tables, durable)
            return _create(path, tables, durable)
        except CorruptState as error:
            logger.warning(
                "%s is corrupt (%s): rebuilding it from the snapshot and the log", path, error
            )
            remove(path)
            return _create(path, tables, durable)


def rename(database: Path, path: Path) -> None:
    """Move a durable database to `path`, where another one has just been removed."""
    sync(path.parent)  # or its write-ahead log might come back beside the new one
    database.rename(path)
    sync(path.parent)


def _remove_others(path: Path) -> None:
    """Remove database files that are not regular files. Opening a FIFO could block forever."""
    for file in files(path):
        if file.exists() and not file.is_file():
            try:
                file.unlink()
            except OSError as error:
                raise in_words(error, file) from error
            logger.warning("removed %s, which was not a regular file", file)


def has_log(path: Path) -> bool:
    """Return whether the file at `path` has a write-ahead log or a journal."""
    return any(path.with_name(path.name + suffix).exists() for suffix in ("-wal", "-journal"))


def format_of(path: Path, tables: Tables) -> int | None:
    """Return the format of the state at `path`, or None if SQLite cannot read one there. This does
    not change the state or its write-ahead log. Raises NotSupported."""
    if not all(file.is_file() for file in files(path) if file == path or file.exists()):
        return None
    try:
        reader = connect(path, mode="ro", immutable=not has_log(path), patience=_BUSY_TIMEOUT)
        with contextlib.closing(reader):
            return formats.identify(reader, path, tables)
    except (sqlite3.Error, CorruptState):
        return None


def checkpoint(path: Path) -> None:
    """Copy the write-ahead log into the file, as far as readers allow. Raises sqlite3.Error.

    SQLite before 3.51.3 has the "WAL-reset bug": if a writer resets the log just as a checkpoint
    begins, the checkpoint marks frames as copied that are not, and the file becomes corrupt. An
    open read transaction excludes that. If it uses the log, no writer can reset it. If it does not,
    because all was copied before, no checkpoint can copy or mark anything.
    """
    with (
        contextlib.closing(connect(path, patience=0, durable=True)) as connection,
        contextlib.closing(connect(path, mode="ro", patience=_BUSY_TIMEOUT)) as reader,
        Transaction(reader, "DEFERRED"),
    ):
        position(reader)  # the transaction begins with the first read
        _pragma(connection, "wal_checkpoint(PASSIVE)")


def limit_wal(connection: sqlite3.Connection, max_bytes: int) -> None:
    """Make the connection truncate the write-ahead log to `max_bytes` whenever it restarts it."""
    _pragma(connection, f"journal_size_limit = {max_bytes}")


def size(connection: sqlite3.Connection, path: Path) -> StateSize:
    """Measure the database at `path`. Raises OSError, sqlite3.Error."""
    with Transaction(connection, "DEFERRED"):
        index, _ = position(connection)
        page_bytes = int(_pragma(connection, "page_size") or 0)
        total_bytes = page_bytes * int(_pragma(connection, "page_count") or 0)
        free_bytes = page_bytes * int(_pragma(connection, "freelist_count") or 0)
    return StateSize(
        applied_index=index,
        used_bytes=total_bytes - free_bytes,
        free_bytes=free_bytes,
        unwritten_bytes=max(0, total_bytes - path.stat().st_size),
        wal_bytes=path.with_name(f"{path.name}-wal").stat().st_size,
    )


def check(connection: sqlite3.Connection) -> None:
    """Check the integrity of the whole database. Raises CorruptState, sqlite3.Error."""
    if (fault := _pragma(connection, "quick_check(1)")) != "ok":
        raise CorruptState(f"SQLite reports corruption: {fault}")


def position(connection: sqlite3.Connection) -> tuple[int, int]:
    """Return the index and term of the last entry applied. Raises CorruptState if they are
    missing."""
    row = connection.execute(
        "SELECT last_applied_index, last_applied_term FROM position"
    ).fetchone()
    if row is None:
        raise CorruptState("it does not record which entry was applied last")
    return row[0], row[1]


def began_at(connection: sqlite3.Connection) -> int:
    """Return the index at which the log of this cluster began."""
    return int(connection.execute("SELECT began_at FROM position").fetchone()[0])


def begin_at(path: Path, index: int, prepare: Callable[[sqlite3.Cursor, int], object]) -> None:
    """Turn the copied state at `path` into the initial state of a cluster that begins at `index`.

    `prepare` is called with a cursor and `index`, and changes what must differ in the new cluster.
    The file has no write-ahead log, neither before nor afterwards. The caller syncs it.
    """
    with OSErrors(path), contextlib.closing(connect(path)) as connection:
        _pragma(connection, "journal_mode = MEMORY")
        with Transaction(connection, "IMMEDIATE") as cursor:
            prepare(cursor, index)
            cursor.execute(
                "UPDATE position SET last_applied_index = ?, began_at = ?", (index - 1, index)
            )


def context(connection: sqlite3.Connection) -> bytes:
    """Return the context that is stored with the state, or b"" if there is none."""
    return bytes(connection.execute("SELECT context FROM position").fetchone()[0])


class Syncing:
    """Syncs the database at `path` and its write-ahead log, which must exist.

    It has its own file descriptors, because the kernel reports a failed write once to each open
    file. They are closed after SQLite's, since closing one would release SQLite's locks (fcntl(2)).
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._handles: list[int] = []
        try:
            for each in (path, path.with_name(path.name + "-wal")):
                self._handles.append(with_retries(os.open, each, os.O_RDONLY | os.O_CLOEXEC))
        except OSError as error:
            self.close()
            raise in_words(error, path) from error

    def lost_file(self) -> Path | None:
        """Return a file that was deleted or replaced since it was opened, or None."""
        pairs = zip(self._handles, files(self._path), strict=False)
        return next((path for handle, path in pairs if not is_at(handle, path)), None)

    def sync(self) -> None:
        """Make all earlier commits durable. Raises StateLost."""
        try:
            for handle in reversed(self._handles):
                os.fsync(handle)
        except OSError as error:
            raise discard(self._path, "cannot sync the state", errno.EIO) from error

    def close(self) -> None:
        while self._handles:
            os.close(self._handles.pop())


class Transaction:
    """A transaction as a context manager. `kind` is IMMEDIATE to write, or DEFERRED to read."""

    __slots__ = ("_begin", "_connection", "_cursor")

    def __init__(self, connection: sqlite3.Connection, kind: str) -> None:
        self._connection = connection
        self._begin = f"BEGIN {kind}"
        self._cursor = connection.cursor()

    def __enter__(self) -> sqlite3.Cursor:
        self._cursor.execute(self._begin)
        return self._cursor

    def __exit__(
        self, _: type[BaseException] | None, error: BaseException | None, traceback: object
    ) -> None:
        try:
            if error is None:
                self._cursor.execute("COMMIT")
        finally:
            # After some errors, such as a full disk, SQLite has already rolled back automatically.
            if self._connection.in_transaction:
                self._cursor.execute("ROLLBACK")


def _open_existing(path: Path, tables: Tables, durable: bool) -> sqlite3.Connection:
    with faults_are_damage():
        connection = connect(path, patience=_BUSY_TIMEOUT, durable=durable)
        try:
            is_complete = _empty_wal(connection, path)
            format_ = formats.identify(connection, path, tables)
            if is_complete:
                _check_size(connection, path)
            _check_position(connection, format_)
            _tune(connection, durable)
        except BaseException:
            connection.close()
            raise
    return connection


def _empty_wal(connection: sqlite3.Connection, path: Path) -> bool:
    """Copy the write-ahead log into the file. Return False if the disk has no space for that.
    SQLite then reads the missing pages from the log until a later checkpoint succeeds."""
    if not _has_space_for_checkpoint(connection, path):
        return False
    try:
        _pragma(connection, "wal_checkpoint(TRUNCATE)")
    except sqlite3.Error as error:
        if not is_disk_full(error, path):
            raise
        return False
    return True


def _has_space_for_checkpoint(connection: sqlite3.Connection, path: Path) -> bool:
    """Return whether the file can grow to its full size. A checkpoint that fails halfway keeps all
    free space, including what the node has reserved for its starts, and frees none of the log."""
    page_bytes = int(_pragma(connection, "page_size") or 0)
    pages = int(_pragma(connection, "page_count") or 0)
    growth_bytes = pages * page_bytes - path.stat().st_size
    if growth_bytes < page_bytes:  # If a part of a page is missing, `_check_size` must see that.
        return True
    return growth_bytes + _METADATA_BYTES <= shutil.disk_usage(path).free


def check_ends(connection: sqlite3.Connection, path: Path, format_: int) -> None:
    """Check the size of the file, and the position that it states. Raises CorruptState."""
    _check_size(connection, path)
    _check_position(connection, format_)


def _check_size(connection: sqlite3.Connection, path: Path) -> None:
    # SQLite itself reads zeros from a truncated last page.
    pages, page_size = _pragma(connection, "page_count"), _pragma(connection, "page_size")
    if (size := path.stat().st_size) != int(pages or 0) * int(page_size or 0):
        raise CorruptState(
            f"it has {size} bytes, but should have {pages} pages of {page_size} bytes"
        )


def _check_position(connection: sqlite3.Connection, format_: int) -> None:
    index, term = position(connection)
    if index < 0 or term < 0:
        raise CorruptState(f"its last applied entry is invalid: index {index}, term {term}")
    if format_ != formats.FIRST_RELEASE and not 1 <= (first := began_at(connection)) <= index + 1:
        raise CorruptState(f"its last applied index is {index}, but its log began at {first}")


def _create(path: Path, tables: Tables, durable: bool) -> sqlite3.Connection:
    connection = connect(path, mode="rwc", patience=_BUSY_TIMEOUT, durable=durable)
    try:
        connection.execute(f"PRAGMA page_size = {PAGE_BYTES}")
        with Transaction(connection, "IMMEDIATE"):
            formats.create(connection, tables)
        _tune(connection, durable)
    except BaseException:
        connection.close()
        raise
    return connection


def _tune(connection: sqlite3.Connection, durable: bool) -> None:
    _pragma(connection, "journal_mode = WAL")
    if durable:
        _pragma(connection, "wal_autocheckpoint = 0")
    # A slow snapshot lets the write-ahead log grow; release that space afterwards.
    limit_wal(connection, _WAL_LIMIT)
    # Debian's SQLite would write zeros over all free pages, and so each large value twice.
    _pragma(connection, "secure_delete = FAST")
    connection.execute(f"PRAGMA cache_size = {-_CACHE_KIB}")


def _pragma(connection: sqlite3.Connection, text: str) -> int | str | None:
    row = connection.execute(f"PRAGMA {text}").fetchone()
    return row[0] if row else None
