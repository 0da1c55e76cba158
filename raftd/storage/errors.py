"""Errors of raftd.storage. Each message is a sentence for the administrator."""

from __future__ import annotations

import errno as codes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftd.exit_status import ExitStatus
from raftd.free_space import NO_INODES, lacks_inodes

REMEDY = (
    "Nothing was changed. If the rest of the cluster has a quorum, replace this member; otherwise,"
    " see `raftd repair`. If no repair is possible, `raftd recover DIR --to FILE --stale` may still"
    " save the keys."
)
FULL = (codes.ENOSPC, codes.EDQUOT)
_HINTS = {
    codes.EACCES: "; the data directory and all files in it must be owned by the user that runs the"
    " node: chown -R USER: DIRECTORY",
    codes.ELOOP: "; symbolic links are not followed here: replace the link with the file itself",
    codes.EROFS: "; if the path is read-only only for the service, allow writes with"
    " ReadWritePaths= (see data_dir in raftd.toml(5))",
}


class StorageError(Exception):
    """The base class of all expected errors of raftd.storage."""


class DirectoryLocked(StorageError):
    """Another process has locked the data directory. `pid` is None if it is not recorded yet."""

    def __init__(self, directory: Path, pid: int | None) -> None:
        holder = "another raftd process" if pid is None else f"another raftd process (PID {pid})"
        super().__init__(
            f"{directory}: {holder} is using this data directory; stop it only if"
            " `raftctl status` shows that it is safe to stop, or choose another data_dir."
        )
        self.directory = directory
        self.pid = pid


class DirectoryDamaged(StorageError):
    """The data on disk differs from what was written, in a way that a crash cannot explain.

    `offset` is in bytes. The entries from `first_index` to `last_index` may be corrupt or missing.
    If only `last_index` is None, so may all later entries. If both are None, no entry is affected.
    """

    def __init__(
        self,
        file: Path,
        reason: str,
        *,
        offset: int | None = None,
        first_index: int | None = None,
        last_index: int | None = None,
    ) -> None:
        place = f"{file}" if offset is None else f"{file}, byte {offset}"
        affected = ""
        if first_index is not None:
            end = "onward" if last_index is None else f"to {last_index}"
            affected = f" Entries from {first_index} {end} may be corrupt or missing."
        super().__init__(f"{place}: {reason}.{affected} {REMEDY}")
        self.file = file
        self.reason = reason
        self.offset = offset
        self.first_index = first_index
        self.last_index = last_index


class DirectoryMismatch(StorageError):
    """The directory is not corrupt but cannot be used, for example because it belongs to another
    node or needs a newer raftd."""

    def __init__(self, file: Path, reason: str) -> None:
        super().__init__(f"{file}: {reason}.")
        self.file = file
        self.reason = reason


class StorageFailed(StorageError):
    """The operating system reported an error. After a failed write or fsync, the disk cannot be
    used until the next start: its contents are unknown, and a second fsync could report success
    although data was lost (fsyncgate)."""

    def __init__(self, what: str, path: Path, errno: int) -> None:
        super().__init__(f"cannot {what} {path}: {os.strerror(errno)}{_HINTS.get(errno, '')}")
        self.what = what
        self.path = path
        self.errno = errno


class DiskFull(StorageError):
    """There is no room for new data. Nothing was changed, and the call may succeed later.

    Create it where the write has failed, because it asks the file system for the cause."""

    def __init__(self, what: str, path: Path, errno: int) -> None:
        advice = "no data was lost: free some space"
        if errno == codes.ENOENT:
            advice = "its directory was deleted: run `raftctl doctor`"
        elif errno == codes.EDQUOT:
            advice += ", or raise the quota of blocks or inodes"
        elif lacks_inodes(path):
            advice = (
                f"no data was lost, but the file system has {NO_INODES} (see `df -i`): delete some"
                " files outside the data directory"
            )
        super().__init__(f"cannot {what} {path}: {os.strerror(errno)}; {advice}.")
        self.what = what
        self.path = path
        self.errno = errno


class NotInLog(StorageError, LookupError):
    """The log on disk does not have this entry, or no longer has it."""

    def __init__(self, index: int, first_index: int, last_index: int) -> None:
        super().__init__(f"no entry {index}: the log on disk has {first_index} to {last_index}")
        self.index = index
        self.first_index = first_index
        self.last_index = last_index


class SnapshotRejected(StorageError):
    """The file is not the expected snapshot. It was removed, and nothing else has changed."""


def is_full(error: OSError) -> bool:
    """Return whether the disk or quota is full. This is the only error that can be retried."""
    return error.errno in FULL


def has_no_room(error: OSError) -> bool:
    """Return whether a temporary file lacks space or its directory. A node whose directory was
    deleted must not exit, because its open files may be the last copy of the data."""
    return is_full(error) or error.errno == codes.ENOENT


@contextmanager
def storage_errors(what: str, path: Path, *, raise_disk_full: bool = False) -> Iterator[None]:
    """Raise StorageFailed for an OSError or, with `raise_disk_full`, DiskFull for a full disk."""
    try:
        yield
    except OSError as error:
        if raise_disk_full and is_full(error):
            raise DiskFull(what, _place(error, path), error.errno or codes.EIO) from error
        raise failed(error, what, path) from error


def failed(error: OSError, what: str, path: Path) -> StorageFailed:
    """Return a StorageFailed for `error`. It refers to `path` if the error has no file name."""
    return StorageFailed(what, _place(error, path), error.errno or codes.EIO)


def _place(error: OSError, path: Path) -> Path:
    return path if error.filename is None else Path(os.fsdecode(error.filename))


EXIT_STATUSES: dict[type[BaseException], ExitStatus] = {
    DirectoryDamaged: ExitStatus.DAMAGED,
    DirectoryMismatch: ExitStatus.DAMAGED,
    StorageFailed: ExitStatus.IO_FAILED,
    DirectoryLocked: ExitStatus.TRY_AGAIN,
    DiskFull: ExitStatus.TRY_AGAIN,
}
"""The exit status of a process that fails with each of these errors."""
