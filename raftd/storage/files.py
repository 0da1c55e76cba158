"""The few file operations that raftd.storage needs: `Files`, and `RealFiles` for the real disk.

All of raftd.storage uses `Files`, so that tests can replace the disk by a simulated one. A subclass
implements single system calls, which may do less than asked. `Files` has the loops that repeat
them. Nothing is durable before `fdatasync`, `fsync` or `fsync_dir`.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftd.open_files import is_at, with_retries

PRIVATE = 0o700
_ZEROS = bytes(64 << 10)
"""Linux may cache a write as one folio, then walk all its blocks for each later small write."""
_ALIGNMENT = 64 << 10
"""A direct read must cover whole blocks. No disk or file system has larger blocks than this."""
_DIRECT_BYTES = 256 << 10
"""The size of the largest direct read. A write to the same file has to wait for the read."""


@contextmanager
def naming(path: Path) -> Iterator[None]:
    """Add `path` to an OSError, because errors on a file descriptor have no file name."""
    try:
        yield
    except OSError as error:
        if error.filename is None:
            error.filename = str(path)
        raise


class PartialWrite(OSError):
    """A write failed after `written` bytes. `errno` has the reason."""

    def __init__(self, error: OSError, written: int) -> None:
        super().__init__(error.errno or errno.EIO, error.strerror or "input/output error")
        self.written = written


class Files(ABC):
    """File system operations, by handle or by path. All methods raise OSError."""

    @abstractmethod
    def create(self, path: Path) -> int:
        """Create an empty file and return a handle to read and write it. Raises FileExistsError."""

    @abstractmethod
    def open(self, path: Path) -> int:
        """Return a handle to read and write an existing file."""

    @abstractmethod
    def close(self, handle: int) -> None: ...

    @abstractmethod
    def pread(self, handle: int, size: int, offset: int) -> bytes:
        """Return at most `size` bytes, possibly fewer, and none at the end of the file."""

    @abstractmethod
    def pwrite(self, handle: int, data: bytes | bytearray | memoryview, offset: int) -> int:
        """Write some of `data`. Returns how many bytes were written."""

    @abstractmethod
    def fdatasync(self, handle: int) -> None:
        """Make the file's bytes and its size durable: fdatasync(2)."""

    @abstractmethod
    def fsync(self, handle: int) -> None: ...

    @abstractmethod
    def fsync_dir(self, path: Path) -> None:
        """Make new, renamed and removed names in this directory durable: fsync(2)."""

    @abstractmethod
    def rename(self, old: Path, new: Path) -> None:
        """Replace `new` in one step: rename(2)."""

    @abstractmethod
    def link(self, existing: Path, new: Path) -> None:
        """Give a file a second name: link(2). Raises FileExistsError."""

    @abstractmethod
    def unlink(self, path: Path) -> None: ...

    @abstractmethod
    def rmdir(self, path: Path) -> None:
        """Remove an empty directory: rmdir(2)."""

    @abstractmethod
    def mkdir(self, path: Path, mode: int = PRIVATE) -> None: ...

    @abstractmethod
    def listdir(self, path: Path) -> list[str]: ...

    @abstractmethod
    def size(self, path: Path) -> int | None:
        """Return a file's size in bytes, any number for a directory, or None if nothing exists."""

    @abstractmethod
    def lock(self, path: Path) -> int | None:
        """Lock the file until the returned handle is closed. Returns None if it is locked."""

    @abstractmethod
    def random(self, size: int) -> bytes: ...

    def is_at(self, handle: int, path: Path) -> bool:
        """Return whether `path` still leads to the open file."""
        return True

    def drop_cache(self, handle: int, size: int) -> None:  # noqa: B027 - optional
        """Remove the file's first `size` bytes from the page cache, as far as possible."""

    def uncached(self) -> Files:
        """Return the same files for reading from the disk, without the page cache."""
        return self

    def read_all(self, handle: int, size: int, offset: int) -> bytes:
        """Return `size` bytes, fewer only at the file's end."""
        data = self._pread(handle, size, offset)
        if not data or len(data) == size:
            return data
        parts = [data]
        done = len(data)
        while done < size and (data := self._pread(handle, size - done, offset + done)):
            parts.append(data)
            done += len(data)
        return b"".join(parts)

    def read_file(self, path: Path, size: int) -> bytes:
        """Return the first `size` bytes of a file, fewer only if it is shorter."""
        handle = self.open(path)
        try:
            with naming(path):
                return self.read_all(handle, size, 0)
        finally:
            self.close(handle)

    def write_all(self, handle: int, data: bytes | bytearray, offset: int) -> None:
        """Write all of `data`, with as many calls as it takes. Raises PartialWrite."""
        written = 0
        rest: bytes | bytearray | memoryview = data
        while rest:
            try:
                count = self.pwrite(handle, rest, offset + written)
            except InterruptedError:
                continue
            except OSError as error:
                raise PartialWrite(error, written) from error
            if count == 0:
                raise PartialWrite(OSError(errno.EIO, os.strerror(errno.EIO)), written)
            written += count
            rest = memoryview(data)[written:] if written < len(data) else b""

    def write_zeros(self, handle: int, size: int, offset: int) -> None:
        """Write `size` zero bytes, not a hole, so that later writes need no space."""
        end = offset + size
        while offset < end:
            piece = min(len(_ZEROS), end - offset)
            self.write_all(handle, _ZEROS[:piece], offset)
            offset += piece

    def _pread(self, handle: int, size: int, offset: int) -> bytes:
        while True:
            try:
                return self.pread(handle, size, offset)
            except InterruptedError:
                continue


class RealFiles(Files):
    """The operating system's files. Handles are file descriptors, closed on exec.

    A path must not end in a symbolic link, which could point to another user's file. If too many
    files are open, calls wait for a free descriptor, because a change that fails halfway would make
    the node exit."""

    def create(self, path: Path) -> int:
        return _open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)

    def open(self, path: Path) -> int:
        return _open(path, os.O_RDWR)

    def close(self, handle: int) -> None:
        os.close(handle)

    def pread(self, handle: int, size: int, offset: int) -> bytes:
        return os.pread(handle, size, offset)

    def pwrite(self, handle: int, data: bytes | bytearray | memoryview, offset: int) -> int:
        return os.pwrite(handle, data, offset)

    def fdatasync(self, handle: int) -> None:
        os.fdatasync(handle)

    def fsync(self, handle: int) -> None:
        os.fsync(handle)

    def fsync_dir(self, path: Path) -> None:
        handle = with_retries(os.open, path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)

    def rename(self, old: Path, new: Path) -> None:
        old.rename(new)

    def link(self, existing: Path, new: Path) -> None:
        os.link(existing, new, follow_symlinks=False)

    def unlink(self, path: Path) -> None:
        path.unlink()

    def rmdir(self, path: Path) -> None:
        path.rmdir()

    def mkdir(self, path: Path, mode: int = PRIVATE) -> None:
        path.mkdir(mode)

    def listdir(self, path: Path) -> list[str]:
        return sorted(with_retries(os.listdir, path))

    def size(self, path: Path) -> int | None:
        try:
            return path.stat().st_size
        except FileNotFoundError:
            return None

    def lock(self, path: Path) -> int | None:
        handle = _open(path, os.O_RDWR | os.O_CREAT)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(handle)
            return None
        except OSError:
            os.close(handle)
            raise
        return handle

    def random(self, size: int) -> bytes:
        return os.urandom(size)

    def is_at(self, handle: int, path: Path) -> bool:
        return is_at(handle, path)

    def drop_cache(self, handle: int, size: int) -> None:
        os.posix_fadvise(handle, 0, size, os.POSIX_FADV_DONTNEED)

    def uncached(self) -> Files:
        return _DirectFiles()


class _DirectFiles(RealFiles):
    """Opens files only for reading, with O_DIRECT (see open(2))."""

    def open(self, path: Path) -> int:
        try:
            return _open(path, os.O_RDONLY | os.O_DIRECT)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        # Before Linux 6.6, tmpfs refuses the flag. It has no disk behind its cache.
        return _open(path, os.O_RDONLY)

    def pread(self, handle: int, size: int, offset: int) -> bytes:
        skipped = offset % _ALIGNMENT
        blocks = (skipped + size) // _ALIGNMENT + 1
        # The buffer must be aligned too, and a mapping begins at a page. btrfs reads from the cache
        # instead if the buffer's pages do not exist yet.
        flags = mmap.MAP_PRIVATE | mmap.MAP_POPULATE
        with mmap.mmap(-1, min(blocks * _ALIGNMENT, _DIRECT_BYTES), flags) as buffer:
            count = os.preadv(handle, [buffer], offset - skipped)
            return buffer[skipped : min(count, skipped + size)]


def _open(path: Path, flags: int) -> int:
    return with_retries(os.open, path, flags | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)


REAL_FILES = RealFiles()
