"""`Damage` describes corrupt data that a running node has found in its files."""

from __future__ import annotations

import errno
from pathlib import Path

import msgspec

from raftd.storage.errors import DirectoryDamaged

UNREADABLE = (errno.EIO, errno.EBADMSG, errno.EUCLEAN)
"""The errors with which disks and file systems report data that they cannot return."""


class Damage(msgspec.Struct, frozen=True):
    """The first fault in one file. Unlike the message of DirectoryDamaged, it gives no advice,
    because a running node can often repair the fault."""

    file: Path
    reason: str
    offset: int | None = None
    """In bytes, or None if the position is unknown."""

    @classmethod
    def of(cls, error: DirectoryDamaged) -> Damage:
        return cls(error.file, error.reason, error.offset)

    @property
    def is_in_snapshot(self) -> bool:
        return self.file.suffix in {".snap", ".meta"}

    @property
    def is_in_small_file(self) -> bool:
        """Whether the file is the hard state or a document of the directory, such as `node-id`."""
        return not self.file.suffix

    def __str__(self) -> str:
        if self.offset is None:
            return f"{self.file}: {self.reason}"
        return f"{self.file}, byte {self.offset}: {self.reason}"


def raise_if_unreadable(error: OSError, file: Path) -> None:
    """Raise DirectoryDamaged if `error` from a read of `file` means that its data is lost."""
    if error.errno in UNREADABLE:
        raise DirectoryDamaged(file, f"the file cannot be read ({error.strerror})") from error
