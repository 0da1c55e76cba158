"""`Files` repeats system calls that do less than asked, and `RealFiles` makes real ones."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from random import Random

import pytest

from raftd.storage.files import PartialWrite, RealFiles
from tests.raftd.storage.simulation import ROOT, SimulatedFiles

FILE = ROOT / "file"


def test_short_and_interrupted_calls_are_finished() -> None:
    """pitfall 75"""
    files = SimulatedFiles()
    files.max_write = 3
    files.short = 0.5
    handle = files.create(FILE)
    files.write_all(handle, b"0123456789", 2)
    assert files.read_all(handle, 100, 0) == b"\0\x000123456789"
    assert files.read_all(handle, 4, 3) == b"1234"
    files.write_zeros(handle, 5, 4)
    assert files.read_all(handle, 100, 0) == b"\0\x0001\0\0\0\0\x00789"


def test_a_failed_write_says_how_many_bytes_were_written() -> None:
    files = SimulatedFiles()
    handle = files.create(FILE)
    files.capacity = 4
    with pytest.raises(PartialWrite) as raised:
        files.write_all(handle, b"0123456789", 0)
    assert (raised.value.errno, raised.value.written) == (errno.ENOSPC, 4)


def test_a_write_of_no_bytes_is_an_error() -> None:
    """It must not be repeated forever (pitfall 75)."""

    class Stuck(SimulatedFiles):
        def pwrite(self, handle: int, data: bytes | bytearray | memoryview, offset: int) -> int:
            return 0

    files = Stuck()
    with pytest.raises(PartialWrite) as raised:
        files.write_all(files.create(FILE), b"0", 0)
    assert raised.value.errno == errno.EIO


def test_real_files_are_created_changed_and_removed(tmp_path: Path) -> None:
    files = RealFiles()
    directory = tmp_path / "directory"
    files.mkdir(directory)
    assert directory.stat().st_mode & 0o777 == 0o700
    path = directory / "file"
    assert files.size(path) is None
    handle = files.create(path)
    assert path.stat().st_mode & 0o777 == 0o600
    with pytest.raises(FileExistsError):
        files.create(path)
    files.write_all(handle, b"hello", 3)
    files.fdatasync(handle)
    files.fsync(handle)
    files.close(handle)
    files.rename(path, directory / "other")
    files.fsync_dir(directory)
    assert files.listdir(directory) == ["other"]
    assert files.size(directory / "other") == 8
    handle = files.open(directory / "other")
    assert files.read_all(handle, 100, 2) == b"\0hello"
    files.close(handle)
    files.unlink(directory / "other")
    assert files.listdir(directory) == []
    with pytest.raises(FileNotFoundError):
        files.open(path)
    assert len(files.random(8)) == 8


def test_a_link_is_not_followed(tmp_path: Path) -> None:
    """It could lead to a file of somebody else."""
    (tmp_path / "other").write_text("other")
    (tmp_path / "link").symlink_to(tmp_path / "other")
    for use in (RealFiles().open, RealFiles().lock):
        with pytest.raises(OSError, match="symbolic links"):
            use(tmp_path / "link")


def test_a_lock_is_held_once_until_it_is_closed(tmp_path: Path) -> None:
    files = RealFiles()
    handle = files.lock(tmp_path / "lock")
    assert handle is not None
    assert files.lock(tmp_path / "lock") is None
    files.close(handle)
    again = files.lock(tmp_path / "lock")
    assert again is not None
    files.close(again)


def test_real_syncs_and_cache_drops_reach_the_kernel(tmp_path, monkeypatch) -> None:
    calls = []

    def record(name):
        def call(handle, *arguments):
            calls.append((name, Path(f"/proc/self/fd/{handle}").resolve(), *arguments))

        monkeypatch.setattr(os, name, call)

    for name in ("fsync", "fdatasync", "posix_fadvise"):
        record(name)
    files, path = RealFiles(), tmp_path / "file"
    handle = files.create(path)
    files.fsync(handle)
    files.fdatasync(handle)
    files.fsync_dir(tmp_path)
    files.uncached().drop_cache(handle, 8192)
    files.close(handle)
    assert calls == [
        ("fsync", path),
        ("fdatasync", path),
        ("fsync", tmp_path),
        ("posix_fadvise", path, 0, 8192, os.POSIX_FADV_DONTNEED),
    ]


def record_opens(monkeypatch, direct_error: int) -> list[bool]:
    """Make O_DIRECT fail with that error. The list shows whether each open has used the flag."""
    opens = []
    real_open = os.open

    def recording_open(path, flags, mode):
        opens.append(bool(flags & os.O_DIRECT))
        if flags & os.O_DIRECT:
            raise OSError(direct_error, os.strerror(direct_error))
        return real_open(path, flags, mode)

    monkeypatch.setattr(os, "open", recording_open)
    return opens


def test_uncached_reads_use_the_cache_only_if_o_direct_is_unsupported(tmp_path, monkeypatch):
    (tmp_path / "file").write_bytes(b"data")
    files = RealFiles().uncached()
    with monkeypatch.context() as patch:
        opens = record_opens(patch, errno.EINVAL)
        assert files.read_file(tmp_path / "file", 10) == b"data"
    assert opens == [True, False]
    with monkeypatch.context() as patch, pytest.raises(OSError, match="Input/output error"):
        record_opens(patch, errno.EIO)
        files.read_file(tmp_path / "file", 10)


def test_uncached_reads_return_any_range_of_a_file(tmp_path) -> None:
    data = Random(1).randbytes(300_001)
    (tmp_path / "file").write_bytes(data)
    files = RealFiles().uncached()
    handle = files.open(tmp_path / "file")
    for offset in (0, 1, 65_535, 65_536, 300_000, 300_001, 400_000):
        for size in (1, 512, 65_536, 1 << 20):
            assert files.read_all(handle, size, offset) == data[offset : offset + size]
    files.close(handle)
