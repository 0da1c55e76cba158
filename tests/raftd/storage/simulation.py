"""A simulated disk for raftd.storage, which can fail in every way: `SimulatedFiles`.

Writes can be read at once, as from the system's cache, but are durable only after fdatasync or
fsync of the file. Names are durable only after fsync_dir of their directory.

**Power cuts.** `power_cuts` yields what may be left, and `lose_power` chooses something at random.
Of the changes of names that are not durable, the first ones may be left, or all, none, or single
ones. Of the bytes that are not durable, any sectors of 512 bytes may be left. A file that grows is
filled with zeros.

**Crashes.** The process dies in the change number `crash_in` from now on: before it, after it, or
in the middle of a write. This raises `Crashed`. `killed` returns the same disk for the next
process.

**Faults.** `capacity` limits the size of all files together. `room` is for file systems that copy
on write: every write takes space, even if it replaces bytes. `failing_writes` and `failing_syncs`
are the numbers of calls that fail from now on. `max_write` limits each read and write. A share of
them, `short`, does less than asked or is interrupted.
"""

from __future__ import annotations

import copy
import errno
import itertools
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from raftd.storage.files import PRIVATE, Files
from tests.raftd.storage.inode import (
    ROOT,
    SECTOR,
    Image,
    Inode,
    Names,
    Renaming,
    apply,
    image_of,
    reachable,
)

__all__ = ["DATA", "ROOT", "SECTOR", "Crashed", "Image", "Inode", "SimulatedFiles"]

DATA = ROOT / "node"


class Crashed(BaseException):
    """The process has died; the text says where. raftd must not catch this."""


class SimulatedFiles(Files):
    """`before_change` is called before each change. The module's docstring explains the rest."""

    def __init__(self, image: Image | None = None, *, seed: int = 0) -> None:
        self.seen: Names = {}
        for path, content in {ROOT: None, **(image or {})}.items():
            self.seen[path] = Inode(content or b"", directory=content is None)
        self.durable_names = dict(self.seen)
        self.pending_names: list[tuple[Path, Renaming]] = []
        self.handles: dict[int, tuple[Path, Inode]] = {}
        self.next_handle = 3
        self.dice = Random(seed)
        self.dead = False
        self.calls: list[str] = []
        self.happened: list[str] = []
        """the kinds of faults that have occurred"""
        self.before_change: Callable[[SimulatedFiles], None] | None = None
        self.max_write: int | None = None
        self.short = 0.0
        self.write_error = errno.EIO
        self.repair()

    def repair(self) -> None:
        """Stop all faults except short reads and writes."""
        self.capacity: int | None = None
        self.room: int | None = None
        self.failing_syncs = 0
        self.failing_writes = 0
        self.crash_in: int | None = None

    # ---- files

    def create(self, path: Path) -> int:
        self._begin(f"create {path.name}")
        self._needs_free_name(path)
        self._needs_space(1)
        self._change(lambda: self._name(path.parent, (path, Inode())))
        return self._handle(path)

    def open(self, path: Path) -> int:
        self._needs(path)
        return self._handle(path)

    def close(self, handle: int) -> None:
        if not self.dead:
            _, inode = self.handles.pop(handle)
            if inode.locked_by == handle:
                inode.locked_by = None

    def pread(self, handle: int, size: int, offset: int) -> bytes:
        self._needs_life()
        return bytes(self.handles[handle][1].content[offset : offset + self._shortened(size)])

    def pwrite(self, handle: int, data: bytes | bytearray | memoryview, offset: int) -> int:
        self._needs_life()
        size = self._shortened(len(data))
        path, inode = self.handles[handle]
        self._begin(f"write {path.name}")
        if self.failing_writes:
            self.failing_writes -= 1
            self.happened.append("write error")
            raise _error(self.write_error, path)
        size = self._fitting(path, size, offset + size - len(inode.content))
        if self._dies():
            size = self.dice.randrange(size + 1)
            inode.write(offset, bytes(data[:size]))
            raise Crashed(f"{size} of {len(data)} bytes at {offset} of {path}")
        inode.write(offset, bytes(data[:size]))
        return size

    def fdatasync(self, handle: int) -> None:
        self._needs_life()
        path, inode = self.handles[handle]
        self._begin(f"sync {path.name}")
        if self.failing_syncs and inode.pending:
            self.failing_syncs -= 1
            self.happened.append("fsync error")
            inode.fail_sync(self.dice)
            raise _error(errno.EIO, path)
        self._change(inode.sync)

    def fsync(self, handle: int) -> None:
        self.fdatasync(handle)

    def lock(self, path: Path) -> int | None:
        if path not in self.seen:
            handle = self.create(path)
        elif self.seen[path].locked_by is not None:
            return None
        else:
            handle = self.open(path)
        self.handles[handle][1].locked_by = handle
        return handle

    # ---- names

    def fsync_dir(self, path: Path) -> None:
        self._begin(f"sync directory {path.name}")
        if path not in self.seen:
            raise _error(errno.EACCES, path)
        self._change(lambda: self._sync_names(path))

    def rename(self, old: Path, new: Path) -> None:
        self._begin(f"rename {old.name} {new.name}")
        self._needs(old)
        assert old.parent == new.parent
        self._change(lambda: self._name(old.parent, (old, None), (new, self.seen[old])))

    def link(self, existing: Path, new: Path) -> None:
        self._begin(f"link {existing.name} {new.name}")
        self._needs(existing)
        self._needs_free_name(new)
        self._change(lambda: self._name(new.parent, (new, self.seen[existing])))

    def unlink(self, path: Path) -> None:
        self._begin(f"unlink {path.name}")
        self._needs(path)
        self._change(lambda: self._name(path.parent, (path, None)))

    def rmdir(self, path: Path) -> None:
        assert not self.listdir(path), f"{path} is not empty"
        self.unlink(path)

    def mkdir(self, path: Path, mode: int = PRIVATE) -> None:
        self._begin(f"mkdir {path.name}")
        self._needs_free_name(path)
        self._needs_space(1)
        self._change(lambda: self._name(path.parent, (path, Inode(directory=True))))

    def listdir(self, path: Path) -> list[str]:
        self._needs_life()
        return sorted(entry.name for entry in self.seen if entry.parent == path != entry)

    def size(self, path: Path) -> int | None:
        self._needs_life()
        return len(self.seen[path].content) if path in self.seen else None

    def random(self, size: int) -> bytes:
        return self.dice.randbytes(size)

    # ---- what tests do with the disk

    def used(self) -> int:
        return sum(len(inode.content) for inode in set(self.seen.values()))

    def put(self, path: Path, content: bytes) -> None:
        """Write a file as another program would."""
        handle = self.create(path)
        self.write_all(handle, content, 0)
        self.close(handle)

    @property
    def has_unsynced(self) -> bool:
        """Whether a power cut would lose anything."""
        return bool(self.pending_names) or any(inode.pending for inode in self.seen.values())

    def image(self) -> Image:
        """Return everything that can be read now."""
        return {p: None if i.directory else bytes(i.content) for p, i in self.seen.items()}

    def killed(self) -> SimulatedFiles:
        """Return the disk after the process has died: everything is there, except locks."""
        twins: dict[Inode, Inode] = {}

        def twin_of(inode: Inode) -> Inode:
            if inode not in twins:
                twins[inode] = inode.copy()
            return twins[inode]

        twin = copy.copy(self)
        twin.seen = {path: twin_of(inode) for path, inode in self.seen.items()}
        twin.durable_names = {path: twin_of(inode) for path, inode in self.durable_names.items()}
        twin.pending_names = [
            (path, tuple((p, None if i is None else twin_of(i)) for p, i in changes))
            for path, changes in self.pending_names
        ]
        twin.handles = {}
        twin.calls = []
        twin.happened = []
        twin.before_change = None
        twin.dead = False
        return twin

    def lose_power(self) -> None:
        """Cut the power: some, all or none of the unsynced changes are left."""
        names = dict(self.durable_names)
        for directory in dict.fromkeys(path for path, _ in self.pending_names):
            changes = [changes for path, changes in self.pending_names if path == directory]
            if self.dice.random() < 0.7:
                changes = changes[: self.dice.randrange(len(changes) + 1)]
            else:
                changes = [change for change in changes if self.dice.random() < 0.5]
            apply(names, changes)
        self.seen = {
            path: Inode(inode.after_some_cut(self.dice), directory=inode.directory)
            for path, inode in reachable(names)
        }
        self.durable_names = dict(self.seen)
        self.pending_names = []

    def flip(self, path: Path, offset: int, bit: int) -> None:
        """Change a bit on the disk itself. Everything must be synced."""
        content = self.seen[path].content
        content[offset] ^= 1 << bit
        self.seen[path].durable = bytes(content)

    def power_cuts(self, dice: Random, torn: int = 6) -> Iterator[Image]:
        """Yield what may be on disk if the power fails now: none or all of the unsynced changes.

        With `torn`, also yield the changes up to each sector, and from each on. Then come `torn`
        random choices of sectors, and as many with a single sector lost, or left."""
        for names in self._names_left():
            yield image_of(names, lambda: False)
            pieces = sum(inode.pieces() for _, inode in names)
            if pieces:
                yield image_of(names, lambda: True)
            for number in range(1, pieces if torn else 0):
                for before in (True, False):
                    numbers = itertools.count()
                    yield image_of(names, lambda n=numbers, x=number, b=before: (next(n) < x) == b)  # type: ignore[misc]
            for number in range(min(torn, pieces) if pieces > 1 else 0):
                chance = dice.random()
                yield image_of(names, lambda chance=chance: dice.random() < chance)  # type: ignore[misc]
                for lost in (True, False):
                    numbers = itertools.count()
                    yield image_of(names, lambda n=numbers, x=number, y=lost: (next(n) == x) != y)  # type: ignore[misc]

    def _names_left(self) -> Iterator[list[tuple[Path, Inode]]]:
        """Yield the names that a power cut may leave."""
        changes = [changes for _, changes in self.pending_names]
        subsets = [changes[:count] for count in range(len(changes) + 1)]
        subsets += [[change] for change in changes[1:]]
        for subset in subsets:
            names = dict(self.durable_names)
            apply(names, subset)
            yield reachable(names)

    # ---- inside

    def _begin(self, call: str) -> None:
        self._needs_life()
        if self.before_change is not None:
            self.before_change(self)
        self.calls.append(call)

    def _change(self, change: Callable[[], None]) -> None:
        if self._dies():
            done = self.dice.random() < 0.5
            if done:
                change()
            raise Crashed(f"{'after' if done else 'before'} {self.calls[-1]}")
        change()

    def _dies(self) -> bool:
        """Whether the process dies in this change."""
        if self.crash_in is None:
            return False
        self.crash_in -= 1
        if self.crash_in > 0:
            return False
        self.crash_in = None
        self.dead = True
        return True

    def _shortened(self, size: int) -> int:
        if self.max_write is not None:
            size = min(size, self.max_write)
        if self.short and size > 1 and self.dice.random() < self.short:
            if self.dice.random() < 0.3:
                raise InterruptedError(errno.EINTR, os.strerror(errno.EINTR))
            size = self.dice.randrange(1, size)
        return size

    def _handle(self, path: Path) -> int:
        self.next_handle += 1
        self.handles[self.next_handle] = path, self.seen[path]
        return self.next_handle

    def _name(self, directory: Path, *changes: tuple[Path, Inode | None]) -> None:
        apply(self.seen, [changes])
        self.pending_names.append((directory, changes))

    def _sync_names(self, directory: Path) -> None:
        apply(self.durable_names, [each for path, each in self.pending_names if path == directory])
        self.pending_names = [each for each in self.pending_names if each[0] != directory]

    def _needs_life(self) -> None:
        if self.dead:
            raise Crashed("dead already")

    def _needs(self, path: Path) -> None:
        self._needs_life()
        if path not in self.seen:
            raise _error(errno.ENOENT, path)

    def _needs_free_name(self, path: Path) -> None:
        self._needs(path.parent)
        if path in self.seen:
            raise _error(errno.EEXIST, path)

    def _needs_space(self, size: int) -> None:
        if self.capacity is not None and self.used() + size > self.capacity:
            raise self._full(None)

    def _fitting(self, path: Path, size: int, growth: int) -> int:
        """Return for how many bytes of a write there is space, at least one."""
        if self.capacity is not None and growth > 0:
            size -= max(0, growth - max(0, self.capacity - self.used()))
        if self.room is not None:
            size = min(size, self.room)
            self.room -= max(0, size)
        if size <= 0:
            raise self._full(path)
        return size

    def _full(self, path: Path | None) -> OSError:
        self.happened.append("disk full")
        return _error(errno.ENOSPC, path)


def _error(number: int, path: Path | None) -> OSError:
    return OSError(number, os.strerror(number), None if path is None else str(path))
