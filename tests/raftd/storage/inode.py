"""Files and names of the simulated disk, and what a power cut leaves of them."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable
from pathlib import Path
from random import Random

SECTOR = 512
ROOT = Path("/disk")


class Inode:
    """Programs read `content`. `durable` survives a power cut, and `pending` has later writes."""

    __slots__ = ("content", "directory", "durable", "locked_by", "pending")

    def __init__(self, content: bytes = b"", *, directory: bool = False) -> None:
        self.content = bytearray(content)
        self.durable = bytes(content)
        self.pending: list[tuple[int, bytes]] = []
        self.directory = directory
        self.locked_by: int | None = None

    def copy(self) -> Inode:
        """Return a copy that is not locked."""
        twin = Inode(directory=self.directory)
        twin.content = bytearray(self.content)
        twin.durable = self.durable
        twin.pending = list(self.pending)
        return twin

    def write(self, offset: int, data: bytes) -> None:
        """Write data. If it continues the previous write, both become one."""
        _put(self.content, offset, data)
        if self.pending and self.pending[-1][0] + len(self.pending[-1][1]) == offset:
            offset, before = self.pending.pop()
            data = before + data
        self.pending.append((offset, data))

    def sync(self) -> None:
        if self.pending:
            result = bytearray(self.durable)
            for offset, data in self.pending:
                _put(result, offset, data)
            self.durable = bytes(result)
            self.pending = []

    def fail_sync(self, dice: Random) -> None:
        """The system considers unwritten bytes as written, and never tries again. They may still be
        in its cache."""
        self.durable = self.after_some_cut(dice)
        self.pending = []
        if dice.random() < 0.5:
            self.content[:] = self.durable

    def pieces(self) -> int:
        """Count the pending pieces of sectors."""
        return sum(
            (offset + len(data) - 1) // SECTOR - offset // SECTOR + 1
            for offset, data in self.pending
        )

    def after_cut(self, keeps: Callable[[], bool]) -> bytes:
        """Return the bytes that are left if `keeps` decides for each pending piece of a sector.

        A sector is written from the system's cache, so it never has a later piece without the
        earlier ones.
        """
        if not self.pending:
            return self.durable
        result = bytearray(self.durable)
        lost: set[int] = set()
        for offset, data in self.pending:
            start = offset
            while start < offset + len(data):
                sector = start // SECTOR
                end = min(offset + len(data), (sector + 1) * SECTOR)
                if sector not in lost and keeps():
                    _put(result, start, data[start - offset : end - offset])
                else:
                    lost.add(sector)
                start = end
        return bytes(result)

    def after_some_cut(self, dice: Random) -> bytes:
        """Like `after_cut`, but random. The file may have its new size without the new bytes."""
        if not self.pending:
            return self.durable
        share = dice.choice((0.0, 0.3, 0.7, 1.0))
        size = max(offset + len(data) for offset, data in self.pending)
        left = self.after_cut(lambda: dice.random() < share)
        return left.ljust(size, b"\0") if dice.random() < 0.5 else left


Image = dict[Path, bytes | None]
"""The content of a disk after a power cut: the bytes of files, and None for directories."""
Names = dict[Path, Inode]
Renaming = tuple[tuple[Path, Inode | None], ...]
"""One change of names. It maps each to its new file, or to None if it was removed."""


def apply(names: Names, changes: Iterable[Renaming]) -> None:
    for path, inode in itertools.chain.from_iterable(changes):
        if inode is None:
            names.pop(path, None)
        else:
            names[path] = inode


def reachable(names: Names) -> list[tuple[Path, Inode]]:
    """Return the names whose directories exist, the directories first."""
    found = {ROOT: names[ROOT]}
    for path, inode in sorted(names.items(), key=lambda item: str(item[0])):
        if path.parent in found:
            found[path] = inode
    return list(found.items())


def image_of(names: list[tuple[Path, Inode]], keeps: Callable[[], bool]) -> Image:
    return {path: None if inode.directory else inode.after_cut(keeps) for path, inode in names}


def _put(content: bytearray, offset: int, data: bytes) -> None:
    if len(content) < offset:
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data
