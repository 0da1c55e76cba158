"""Prevents further changes of an open directory after one has failed halfway."""

from __future__ import annotations

from errno import EIO
from pathlib import Path

from raftd.storage.errors import DiskFull, SnapshotRejected, StorageFailed, failed


class DiskHealth:
    """Whether an open directory can be used. `failure` is the first change that failed."""

    __slots__ = ("closed", "failure")

    def __init__(self) -> None:
        self.closed = False
        self.failure: StorageFailed | None = None

    def check(self) -> None:
        """Raise StorageFailed if an earlier change has failed."""
        if self.failure is not None:
            raise StorageFailed(self.failure.what, self.failure.path, self.failure.errno)
        assert not self.closed, "the directory is closed"


class DirectoryChange:
    """A reusable context manager for changes to the directory. It converts an OSError to
    StorageFailed. After any exception except DiskFull and SnapshotRejected, all further changes
    fail."""

    __slots__ = ("_health", "_path", "_what")

    def __init__(self, health: DiskHealth, what: str, path: Path) -> None:
        self._health = health
        self._what = what
        self._path = path

    def __enter__(self) -> None:
        self._health.check()

    def __exit__(
        self, _: type[BaseException] | None, error: BaseException | None, traceback: object
    ) -> None:
        if error is None or isinstance(error, DiskFull | SnapshotRejected):
            return
        if isinstance(error, StorageFailed):
            failure = error
        elif isinstance(error, OSError):
            failure = failed(error, self._what, self._path)
        else:
            failure = StorageFailed(self._what, self._path, EIO)
        self._health.failure = self._health.failure or failure
        if isinstance(error, OSError):
            raise failure from error
