"""Files that processes lock as long as they need a session: `SessionFiles`.

A client that starts another process can ask for such a file. It gets two descriptors, locks the
first one with flock(2), and passes it on. The lock belongs to all processes that have inherited it.
The session therefore lasts until the last of them has exited, even if the client itself was killed.
The client can wait for that with the second descriptor.

The name of a file is the id of the lease in hex. A daemon that was restarted finds the files, and
sees which of them are still locked. No other user can open them: the descriptors are enough.

An inherited connection could also track the processes, but would not survive a restart of the node.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

_MODE = 0o700


class SessionFiles:
    """The session files of one node. Only `in` and `descriptors` never wait for a disk."""

    def __init__(self, directory: Path | None) -> None:
        """Without a directory, there are no files."""
        self._directory = directory
        self._open: dict[int, int] = {}
        """The daemon's own descriptor for the file of each lease."""
        self._for_client: dict[int, list[int]] = {}
        """The two descriptors for each lease that have not been sent to its client yet."""
        self.close: Callable[[int], object] = os.close
        """Closes those descriptors. A running node leaves that to a thread."""

    def __contains__(self, lease: int) -> bool:
        return lease in self._open

    def make(self, lease: int) -> None:
        """Create the file of a lease, and open the client's descriptors. Raises OSError."""
        path = self._path(lease)
        path.parent.mkdir(_MODE, exist_ok=True)
        self._open[lease] = os.open(path, os.O_RDONLY | os.O_CREAT, 0o600)
        self._for_client[lease] = []
        for _ in range(2):
            self._for_client[lease].append(os.open(path, os.O_RDONLY))

    def find(self) -> list[int]:
        """Open the files that an earlier daemon has left, and return their leases."""
        if self._directory is None or not self._directory.is_dir():
            return []
        for path in self._directory.iterdir():
            with suppress(OSError, ValueError):
                lease = int(path.name, 16)
                self._open[lease] = os.open(path, os.O_RDONLY)
        return [*self._open]

    def remove(self, lease: int) -> None:
        """Delete the file of a lease. Processes that have locked it keep their descriptors."""
        if lease in self._open:
            with suppress(OSError):
                self._path(lease).unlink()
            for descriptor in (self._open.pop(lease), *self._for_client.pop(lease, ())):
                os.close(descriptor)

    @contextmanager
    def descriptors(self, lease: int) -> Iterator[Sequence[int]]:
        """Yield the descriptors to send to the client, then close them. Later calls yield none."""
        unsent = self._for_client.pop(lease, [])
        try:
            yield unsent
        finally:
            for descriptor in unsent:
                self.close(descriptor)

    def is_locked(self, lease: int) -> bool:
        if (descriptor := self._open.get(lease)) is None:
            return False
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        fcntl.flock(descriptor, fcntl.LOCK_UN)
        return False

    def _path(self, lease: int) -> Path:
        assert self._directory is not None, "this node has no directory for files of sessions"
        return self._directory / f"{lease:x}"
