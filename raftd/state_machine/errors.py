"""Translates SQLite's errors into OSErrors or into `CorruptState`, and deletes and syncs its
files."""

from __future__ import annotations

import contextlib
import errno
import os
import sqlite3
import stat
from collections.abc import Iterator
from pathlib import Path

from raftd import free_space
from raftd.open_files import OUT_OF_FILES, with_retries
from raftd.state_machine.state_machine import StateLost

_NO_DAMAGE = {
    # These are not caused by the file's contents, so rebuilding the file would not help.
    *(sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_FULL),
    *(sqlite3.SQLITE_NOMEM, sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_AUTH),
}
_WRITING = {
    # The kinds of SQLITE_IOERR that mean a failed write.
    *(sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_TRUNCATE),
    *(sqlite3.SQLITE_IOERR_SHMOPEN, sqlite3.SQLITE_IOERR_SHMSIZE, sqlite3.SQLITE_IOERR_SHMMAP),
}
_SYNCING = {sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_DIR_FSYNC}
_DAMAGE = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}
_KNOWN = {
    sqlite3.SQLITE_FULL: errno.ENOSPC,
    sqlite3.SQLITE_BUSY: errno.EBUSY,
    sqlite3.SQLITE_LOCKED: errno.EBUSY,
    sqlite3.SQLITE_INTERRUPT: errno.ECANCELED,
}
_OPENING = {sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_PERM, sqlite3.SQLITE_READONLY}


class StateError(OSError):
    """An OSError with a readable message that gives the problem and the file."""

    def __str__(self) -> str:
        return f"{self.strerror}: {self.filename}"


class CorruptState(ValueError):
    """The file is corrupt, or is not a state of raftd. The message gives the details."""


def files(path: Path) -> list[Path]:
    """Return the paths of all files that the database at `path` may consist of."""
    return [path.with_name(path.name + suffix) for suffix in ("", "-wal", "-shm", "-journal")]


def remove(path: Path) -> None:
    """Delete the database at `path`. Its main file goes first, durably: without its write-ahead log
    it might be neither an old state nor a new one."""
    if path.exists():
        path.unlink()
        sync(path.parent)
    for file in files(path):
        file.unlink(missing_ok=True)


def sync(path: Path) -> None:
    """Sync a file, or the creations, renames and deletions in a directory."""
    handle = with_retries(os.open, path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def discard(path: Path, reason: str, number: int) -> StateLost:
    """Rename the database at `path`, which must not be used again. Return the error to raise.

    The log may be corrupt too, and then the database has the only copy of some values. It is
    therefore deleted only by a start that has verified the log and the snapshot."""
    kept = discarded(path)
    with contextlib.suppress(OSError):
        for old, new in zip(files(path), files(kept), strict=True):
            old.rename(new)
            sync(path.parent)
    with contextlib.suppress(OSError):
        remove(path)
    return StateLost(
        number,
        f"{reason}. It was discarded; the next start rebuilds it from the snapshot and the log",
        str(path),
    )


def discarded(path: Path) -> Path:
    """Return the path to which `discard` moves the database at `path`."""
    return path.with_name(f"{path.name}.discarded")


class OSErrors:
    """A context manager that converts SQLite's errors to StateError.

    SQLite does not report the errno, so it is determined as far as possible: ENOSPC or EDQUOT for a
    full disk, EBUSY if another process has locked the database, EMFILE for too many open files, or
    else EIO. A file that is corrupt or could not be synced is discarded, and StateLost is raised.
    `source` is the database that is being read, if that is not the one at `path`.
    """

    __slots__ = ("_path", "_source")

    def __init__(self, path: Path, source: Path | None = None) -> None:
        self._path = path
        self._source = source or path

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, _: type[BaseException] | None, error: BaseException | None, traceback: object
    ) -> None:
        if not isinstance(error, sqlite3.Error):
            return
        if _extended_code(error) in _SYNCING:
            cause = _explained(error, self._path)
            raise discard(self._source, "cannot sync the state", errno.EIO) from cause
        if _code(error) in _DAMAGE:
            raise discard(self._source, f"the state is corrupt ({error})", errno.EBADMSG) from error
        raise _explained(error, self._path) from error


def is_disk_full(error: sqlite3.Error, path: Path) -> bool:
    """Return whether a write has failed for lack of space. A failed sync never counts, because it
    may have lost data."""
    if _extended_code(error) in _SYNCING:
        return False
    return _explained(error, path).errno in {errno.ENOSPC, errno.EDQUOT}


def _explained(error: sqlite3.Error, path: Path) -> StateError:
    code = _code(error)
    number = _KNOWN.get(code, errno.EIO)
    if _extended_code(error) in _WRITING:
        number = _why_not_written(path)
    elif code in _OPENING:
        number, path = _why_not_opened(path)
    words = str(error) if number in {errno.EIO, errno.ECANCELED} else _error_text(number, path)
    return StateError(number, words, str(path))


def _why_not_written(path: Path) -> int:
    """Return the errno of a test write next to `path`."""
    try:
        free_space.probe(path.parent)
    except OSError as error:
        if error.errno in {errno.ENOSPC, errno.EDQUOT, errno.EROFS, *OUT_OF_FILES}:
            return error.errno
    return errno.EIO


def _why_not_opened(path: Path) -> tuple[int, Path]:
    """Return why the database cannot be opened, as an errno, and the file that causes it.

    No file is opened, because closing it would release SQLite's locks on it.
    """
    file = path.parent
    try:
        os.close(os.open(file, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))
        if os.statvfs(file).f_flag & os.ST_RDONLY:
            return errno.EROFS, path
        existing = [candidate for candidate in files(path) if os.path.lexists(candidate)]
        for file in (path.parent, *existing):
            if file != path.parent and stat.S_ISDIR(file.stat().st_mode):
                return errno.EISDIR, file
            if not os.access(file, os.R_OK | os.W_OK, effective_ids=True):
                return errno.EACCES, file
        # SQLite deletes the files that it has created before the one that failed.
        file = path
        free_space.probe(path.parent, len(files(path)))
    except OSError as error:
        return error.errno or errno.EIO, file
    # Everything is accessible now. Only a lack of file descriptors disappears that quickly.
    return errno.EMFILE, path


@contextlib.contextmanager
def faults_are_damage() -> Iterator[None]:
    """Convert SQLite's errors to CorruptState, unless it could not access or write the file at
    all."""
    try:
        yield
    except sqlite3.Error as error:
        if _code(error) in _NO_DAMAGE or _extended_code(error) in _WRITING:
            raise
        raise CorruptState(f"SQLite reports corruption: {error}") from error


@contextlib.contextmanager
def malformed_is_damage() -> Iterator[None]:
    """Convert only SQLite's reports of a malformed file to CorruptState."""
    try:
        yield
    except sqlite3.Error as error:
        if _code(error) not in _DAMAGE:
            raise
        raise CorruptState(f"the state is corrupt ({error})") from error


def in_words(error: OSError, path: Path) -> StateError:
    number = error.errno or errno.EIO
    return StateError(number, _error_text(number, path), str(path))


def _error_text(number: int, path: Path) -> str:
    if number == errno.ENOSPC and free_space.lacks_inodes(path):
        return f"disk full ({free_space.NO_INODES}, see `df -i`)"
    special = {
        errno.ENOSPC: "disk full",
        errno.EDQUOT: "disk full (quota exceeded)",
        errno.EBUSY: "another process has locked the state",
    }
    return special.get(number) or os.strerror(number)


def _code(error: sqlite3.Error) -> int:
    """Return SQLite's primary result code, which is the low byte of the extended one."""
    return _extended_code(error) & 0xFF


def _extended_code(error: sqlite3.Error) -> int:
    return getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR)
