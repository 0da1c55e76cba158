"""Creates new log segments, either on demand or in advance as a spare.

A new segment is complete and durable under a temporary name before it is renamed (see
raftd.storage.segment), so a full disk changes nothing. Without space for a full-size segment,
a small one is created, so that the node keeps running while snapshots free older segments.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from raftd.storage import segment as form
from raftd.storage.document import remove_if_exists
from raftd.storage.errors import DiskFull, has_no_room
from raftd.storage.files import Files
from raftd.storage.segment import MIN_SEGMENT, SECTOR, Header

SMALL = 8
"""The size of a full segment divided by that of a small one: 64 MiB and 8 MiB by default."""


class SegmentSupply:
    """Creates segments. Only one thread at a time may call `take`. `prepare_spare` is
    thread-safe."""

    def __init__(self, files: Files, directory: Path, segment_bytes: int) -> None:
        self._files = files
        self._next = directory / "new.tmp"
        self._ahead = directory / "spare.tmp"
        self.segment_bytes = segment_bytes
        self._small_bytes = max(segment_bytes // SMALL // SECTOR * SECTOR, MIN_SEGMENT)
        self._lock = threading.Lock()
        self._preparing = threading.Lock()
        self.spare_bytes = 0
        """The size of the spare segment, or 0 if there is none."""
        self.is_short = False
        """Whether the last attempt to create a full-size segment ran out of space."""
        self.conserves = False
        """Whether the log should stay as short as possible, because the disk is nearly full."""

    def prepare_spare(self) -> None:
        """Create a spare segment, unless one exists or is being created. Raises DiskFull."""
        if not self._preparing.acquire(blocking=False):
            return
        try:
            if not self.spare_bytes:
                remove_if_exists(self._files, self._ahead)
                size = self._make(self._ahead, self.segment_bytes, None, 0)
                with self._lock:
                    self.spare_bytes = size
        finally:
            self._preparing.release()

    def take(self, header: Header, least: int) -> tuple[Path, Header]:
        """Create a durable, empty segment with this header. Return its temporary path and actual
        header. If space is short, the segment is small, provided that it has `least` bytes.

        Raises DiskFull.
        """
        with self._lock:
            if self.spare_bytes and self._files.size(self._ahead) != self.spare_bytes:
                self.spare_bytes = 0  # somebody has deleted or truncated it
            spare = self.spare_bytes
            use_spare = 0 < spare >= least and header.size == self.segment_bytes
            if use_spare:
                self._files.rename(self._ahead, self._next)
                self.spare_bytes = 0
        if not use_spare:
            remove_if_exists(self._files, self._next)
            size = self._make(self._next, header.size, header, least)
            return self._next, replace(header, size=size)
        header = replace(header, size=spare)
        with self._space_for(self._next):
            handle = self._files.open(self._next)
            try:
                self._files.write_all(handle, header.encode(), 0)
                self._files.fdatasync(handle)
            finally:
                self._files.close(handle)
        return self._next, header

    def _make(self, path: Path, size: int, header: Header | None, least: int) -> int:
        """Create a segment of `size` bytes, or a small one. Return its size. Raises DiskFull."""
        small = self._small_bytes
        try:
            with self._space_for(path):
                form.make(self._files, path, size, header)
        except DiskFull:
            self.is_short = True
            if size <= small and header is not None and header.restart:
                small = MIN_SEGMENT  # It replaces all other segments, which frees their space.
            if not least <= small < size:
                raise
            return self._make(path, small, header and replace(header, size=small), least)
        self.is_short = size < self.segment_bytes
        return size

    @contextmanager
    def _space_for(self, path: Path) -> Iterator[None]:
        """If the disk is full, remove the temporary file and raise DiskFull."""
        try:
            yield
        except OSError as error:
            if not has_no_room(error):
                raise
            remove_if_exists(self._files, path)
            what = "create the next log segment"
            raise DiskFull(what, path, error.errno or 0) from error
