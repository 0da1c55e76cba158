"""Failed calls of `Disk`: either the disk cannot be used any longer, or nothing has changed."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from raftd.raft.persistent import HardState
from raftd.storage.disk import Disk, DiskFull, Standing, StorageFailed
from raftd.storage.errors import storage_errors
from tests.raftd.storage.node import entries, entry, metadata, open_disk, view
from tests.raftd.storage.simulation import SimulatedFiles
from tests.support.scarce_files import none_left


def node() -> tuple[SimulatedFiles, Disk]:
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1, "a"), entries(1, 3))
    return files, disk


def everything(files: SimulatedFiles, disk: Disk) -> list[Callable[[], object]]:
    """All calls that must fail after a failure."""
    path = disk.snapshot_path()
    return [
        lambda: disk.save(HardState(2), []),
        lambda: disk.save(None, [entry(4)]),
        lambda: disk.read(1, 1, 100),
        disk.prepare_spare,
        lambda: disk.adopt_snapshot(path, metadata(1)),
        lambda: disk.install_snapshot(path, metadata(9)),
        lambda: disk.read_snapshot(0, 1),
        lambda: disk.compact(1),
        lambda: disk.remember_peer("b", b"b" * 16, 1),
        lambda: disk.note_standing(Standing(drained=True)),
        lambda: disk.write_snapshot(path, 0, b"state"),
        lambda: disk.sync_snapshot(path, metadata(1)),
        lambda: disk.open_file(path, metadata(1)),
        disk.open_snapshot,
        disk.raise_format,
    ]


@pytest.mark.parametrize("call", [0, 1, 3, 4, 5, 8])
def test_after_a_failed_sync_all_calls_fail(call: int) -> None:
    """A second fsync would succeed although the data is lost (pitfall 65)."""
    files, disk = node()
    path = disk.snapshot_path()
    files.put(path, b"state")
    files.failing_syncs = 1
    calls = everything(files, disk)
    calls[4] = lambda: disk.adopt_snapshot(path, metadata(1))
    calls[5] = lambda: disk.install_snapshot(path, metadata(9))
    with pytest.raises(StorageFailed, match="Input/output error"):
        calls[call]()
    assert files.failing_syncs == 0
    files.calls.clear()
    for _ in range(2):
        for each in everything(files, disk):
            with pytest.raises(StorageFailed) as raised:
                each()
            assert raised.value.errno == errno.EIO
    assert files.calls == []
    disk.close()
    again = open_disk(files)
    assert not again.was_clean
    assert again.last_index in {3, 4}


@pytest.mark.parametrize("number", [errno.EIO, errno.EROFS, errno.EBADF])
def test_after_a_failed_write_all_calls_fail(number: int) -> None:
    files, disk = node()
    files.failing_writes, files.write_error = 1, number
    with pytest.raises(StorageFailed):
        disk.save(None, [entry(4)])
    with pytest.raises(StorageFailed) as raised:
        disk.save(None, [entry(4)])
    assert raised.value.errno == number


@pytest.mark.parametrize(
    ("number", "hint"),
    [
        (errno.EACCES, r"Permission denied; .* must be owned by the user that runs the node"),
        (errno.EROFS, r"Read-only file system; .* ReadWritePaths= .see data_dir in raftd\.toml"),
        (errno.EIO, r"Input/output error$"),
    ],
)
def test_errors_say_what_an_administrator_can_fix(number: int, hint: str) -> None:
    where = "/srv/raftd/a/node-id"
    with (
        pytest.raises(StorageFailed, match=f"^cannot open {where}: {hint}"),
        storage_errors("open", Path("/srv/raftd/a")),
    ):
        raise OSError(number, os.strerror(number), where)


def test_after_an_interrupted_change_all_calls_fail() -> None:
    """After any exception, the disk's content is unknown."""
    files, disk = node()

    def interrupt(_: SimulatedFiles) -> None:
        raise KeyboardInterrupt

    files.before_change = interrupt
    with pytest.raises(KeyboardInterrupt):
        disk.save(None, [entry(4)])
    files.before_change = None
    with pytest.raises(StorageFailed):
        disk.save(None, [entry(4)])


@pytest.mark.parametrize("what", ["entries", "hard state"])
def test_what_a_failed_sync_left_in_the_cache_is_written_again(what: str) -> None:
    """The next start reads it from the cache, so it must write it again (pitfall 65)."""
    was_left = set()
    for seed in range(20):
        files, disk = node()
        files.dice = Random(seed)
        files.failing_syncs = 1
        with pytest.raises(StorageFailed):
            if what == "entries":
                disk.save(None, [entry(4)])
            else:
                disk.save(HardState(2, "b"), [])
        files = files.killed()
        found = view(open_disk(files))
        was_left.add(len(found.log) == 4 or found.hard_state == HardState(2, "b"))
        files.lose_power()
        assert view(open_disk(files)) == found
    assert was_left == {True, False}


def test_entries_of_a_failed_save_cannot_be_read() -> None:
    """pitfall 36"""
    files, disk = node()
    files.capacity = files.used()
    with pytest.raises(DiskFull):
        disk.save(None, entries(4, 9, 1, 900))
    assert disk.last_index == 3
    with pytest.raises(LookupError):
        disk.read(4, 4, 100)


def test_without_space_for_a_new_segment_nothing_changes() -> None:
    """Small saves still work, and large ones as soon as there is space (pitfalls 37, 66, 67)."""
    files, disk = node()
    files.capacity = files.used() + 3000
    before = view(open_disk(files.killed()))
    for _ in range(3):
        with pytest.raises(DiskFull, match="no data was lost: free some space"):
            disk.save(None, entries(4, 8, 1, 900))
        with pytest.raises(DiskFull):
            disk.prepare_spare()
        again = files.killed()
        again.capacity = None
        assert view(open_disk(again)) == before
    disk.save(None, [entry(4)])
    files.capacity = None
    disk.save(HardState(2), entries(5, 9, 2, 900))
    assert open_disk(files.killed()).last_index == 9


@pytest.mark.parametrize("taken", [0, 1, 31, 32, 33, 700, 1100])
def test_a_partly_written_frame_is_erased_when_the_disk_is_full(taken: int) -> None:
    """A file system that copies on write can run out of space inside an allocated file."""

    class ZerosTakeNoSpace(SimulatedFiles):
        def pwrite(self, handle: int, data: bytes | bytearray | memoryview, offset: int) -> int:
            room, self.room = self.room, self.room if any(data) else None
            try:
                return super().pwrite(handle, data, offset)
            finally:
                self.room = self.room if any(data) else room

    files = ZerosTakeNoSpace()
    disk = open_disk(files)
    disk.save(HardState(1, "a"), entries(1, 3))
    before = view(open_disk(files.killed()))
    content = disk.segments()[0].used_bytes
    files.room = taken
    with pytest.raises(DiskFull):
        disk.save(None, entries(4, 8, 1, 200))
    files.room = None
    assert disk.last_index == 3
    assert disk.segments()[0].used_bytes == content
    again = open_disk(files.killed())
    assert view(again) == before
    assert not again.notes
    disk.save(None, [entry(4)])
    assert open_disk(files.killed()).last_index == 4


@pytest.mark.parametrize("taken_back", range(0, 640, 7))
def test_the_next_save_erases_a_partial_frame_that_a_full_disk_has_left(taken_back: int) -> None:
    """On some file systems, overwriting takes space. This raises DiskFull at every byte of the
    erasure. A crash then leaves a torn write."""
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1, "a"), entries(1, 3))
    files.room = 600
    with pytest.raises(DiskFull):
        disk.save(None, entries(4, 8, 1, 190))
    files.room = taken_back
    with pytest.raises(DiskFull):
        disk.save(None, [entry(4)])
    files.room = None
    assert open_disk(files.killed()).last_index == 3
    disk.save(None, [entry(4)])
    assert open_disk(files.killed()).last_index == 4


@pytest.mark.parametrize("still_full", [False, True])
def test_a_clean_shutdown_erases_an_incomplete_frame_first(still_full: bool) -> None:
    """With a torn write, a closed directory would never open again (pitfall 67)."""
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1, "a"), entries(1, 3))
    files.room = 600
    with pytest.raises(DiskFull):
        disk.save(None, entries(4, 8, 1, 190))
    if not still_full:
        files.room = None
    if still_full:
        with pytest.raises(DiskFull):
            disk.close()
    else:
        disk.close()
    files.room = None
    again = open_disk(files.killed())
    assert again.last_index == 3
    assert again.was_clean == (not still_full)


def test_after_a_failed_erasure_all_calls_fail() -> None:
    """The incomplete frame remains, so this is StorageFailed, not DiskFull."""
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1, "a"), entries(1, 3))
    files.room = 600
    with pytest.raises(DiskFull):
        disk.save(None, entries(4, 8, 1, 190))
    files.failing_writes = 1
    with pytest.raises(StorageFailed):
        disk.save(None, [entry(4)])
    files.room = None
    with pytest.raises(StorageFailed):
        disk.save(None, [entry(4)])
    again = open_disk(files.killed())
    assert again.last_index == 3
    assert "incomplete write" in again.notes[0]


def test_after_a_save_without_space_the_hard_state_can_be_saved_again() -> None:
    files, disk = node()
    files.capacity = files.used()
    for _ in range(2):
        with pytest.raises(DiskFull):
            disk.save(HardState(5, "c"), entries(4, 9, 5, 900))
    files.capacity = None
    disk.save(HardState(5, "c"), entries(4, 9, 5, 900))
    found = view(open_disk(files.killed()))
    assert found.hard_state == HardState(5, "c")
    assert len(found.log) == 9


def test_a_closed_disk_cannot_be_used() -> None:
    files, disk = node()
    disk.close()
    disk.close()
    with pytest.raises(AssertionError, match="closed"):
        disk.save(None, [entry(4)])
    assert files.handles == {}
    again = open_disk(files)
    assert again.was_clean
    files.failing_syncs = 1
    with pytest.raises(StorageFailed):
        again.close()
    assert files.handles == {}
    third = open_disk(files)
    third.close(clean=False)
    assert not open_disk(files).was_clean


def test_closing_a_full_disk_releases_its_files_and_records_no_clean_shutdown() -> None:
    files, disk = node()
    files.capacity = files.used()
    with pytest.raises(DiskFull):
        disk.close()
    assert files.handles == {}
    files.capacity = None
    assert not open_disk(files).was_clean


def test_nothing_stays_open_after_a_refused_start() -> None:
    files, disk = node()
    disk.close()
    segment = next(path for path in files.seen if path.suffix == ".seg")
    files.seen[segment].content[600] ^= 1
    with pytest.raises(Exception, match="checksum"):
        open_disk(files)
    assert files.handles == {}


def test_interrupted_and_short_calls_change_nothing() -> None:
    """pitfall 75"""
    files = SimulatedFiles()
    files.short = 0.5
    files.max_write = 77
    disk = open_disk(files)
    disk.save(HardState(1, "a"), entries(1, 9, 1, 600))
    path = disk.snapshot_path()
    files.put(path, bytes(range(256)))
    disk.adopt_snapshot(path, metadata(2))
    found = view(open_disk(files.killed()))
    assert found.log == tuple(each.record for each in entries(3, 9, 1, 600))
    assert found.snapshot_bytes == bytes(range(256))


def test_calls_wait_while_too_many_files_are_open(tmp_path: Path) -> None:
    """This covers a new segment, reading an old one, a snapshot, and the known peers."""
    disk = open_disk(path=tmp_path)
    snapshot = disk.snapshot_path()
    snapshot.write_bytes(b"state")
    with none_left():
        disk.save(HardState(1, "a"), entries(1, 100))
        disk.prepare_spare()
        disk.save(None, entries(101, 200))
        assert disk.read(1, 100, 1 << 20) == entries(1, 100)
        disk.remember_peer("b", b"b" * 16, 1)
        assert disk.adopt_snapshot(snapshot, metadata(150)).size == 5
        disk.compact(150)
        assert disk.read_snapshot(0, 5) == b"state"
        disk.close()
    disk = open_disk(path=tmp_path)
    assert (disk.was_clean, disk.last_index) == (True, 200)
    disk.close()


def test_an_incomplete_frame_is_durably_erased_before_its_segment_is_retired() -> None:
    files, disk = node()
    files.room = 600
    with pytest.raises(DiskFull):
        disk.save(None, entries(4, 8, 1, 190))
    files.room = None
    files.calls.clear()
    name = disk.segments()[0].file
    assert disk.retire_segments({disk.path / "wal" / name}) == 3
    assert files.calls.index(f"sync {name}") < files.calls.index("create new.tmp")
    assert open_disk(files.killed()).last_index == 3
