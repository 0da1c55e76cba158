"""Snapshots are adopted completely or not at all, and never replaced by older ones."""

from __future__ import annotations

import hashlib
from pathlib import Path

import msgspec
import pytest

from raftd.raft.persistent import HardState
from raftd.storage.disk import DirectoryDamaged, Disk, DiskFull, SnapshotRejected
from tests.raftd.storage.node import INITIAL, entries, entry, metadata, open_disk, view
from tests.raftd.storage.simulation import DATA, SimulatedFiles

SNAPSHOTS = DATA / "snapshots"


def node() -> tuple[SimulatedFiles, Disk]:
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1), entries(1, 20))
    return files, disk


def put(files: SimulatedFiles, disk: Disk, data: bytes) -> Path:
    path = disk.snapshot_path()
    files.put(path, data)
    return path


def test_a_new_directory_has_no_snapshot() -> None:
    _, disk = node()
    assert disk.snapshot == metadata(0, 0)
    assert disk.snapshot_file is None
    assert disk.read_snapshot(0, 100) == b""


def test_an_adopted_snapshot_can_be_read() -> None:
    files, disk = node()
    data = b"0123456789" * 50
    adopted = disk.adopt_snapshot(put(files, disk, data), metadata(7))
    assert adopted == disk.snapshot
    assert (adopted.last_included_index, adopted.last_included_term) == (7, 1)
    assert (adopted.size, adopted.checksum) == (500, hashlib.sha256(data).hexdigest())
    assert adopted.configuration == INITIAL
    assert disk.snapshot_file == SNAPSHOTS / "0000000000000007-1.snap"
    assert disk.read_snapshot(0, 1 << 20) == data
    assert disk.read_snapshot(495, 100) == data[495:]
    assert disk.read_snapshot(500, 100) == b""
    again = open_disk(files.killed())
    assert again.snapshot == adopted == again.recovered.snapshot
    assert [each.index for each in again.recovered.tail] == list(range(8, 21))


def test_older_snapshots_are_removed_when_the_new_one_is_durable() -> None:
    files, disk = node()
    for index in (3, 9):
        disk.adopt_snapshot(put(files, disk, b"state"), metadata(index))
    assert files.listdir(SNAPSHOTS) == [f"{9:016d}-1.meta", f"{9:016d}-1.snap"]
    calls = files.calls
    written = max(
        at for at, call in enumerate(calls) if call.startswith("rename") and "meta" in call
    )
    removed = min(at for at, call in enumerate(calls) if call == f"unlink {3:016d}-1.meta")
    assert "sync directory snapshots" in calls[written:removed]


@pytest.mark.parametrize("index", [5, 7])
def test_a_snapshot_that_is_not_newer_is_removed(index: int) -> None:
    """pitfalls 50 and 54"""
    files, disk = node()
    first = disk.adopt_snapshot(put(files, disk, b"first"), metadata(7))
    path = put(files, disk, b"second")
    assert disk.adopt_snapshot(path, metadata(index)) == first
    disk.install_snapshot(put(files, disk, b"third"), metadata(index))
    assert files.size(path) is None
    assert len(files.listdir(SNAPSHOTS)) == 2
    assert disk.read_snapshot(0, 100) == b"first"
    assert disk.last_index == 20


def test_an_old_snapshot_loses_its_metadata_first_and_its_removal_is_synced() -> None:
    files, disk = node()
    for index in (3, 9):
        disk.adopt_snapshot(put(files, disk, b"state"), metadata(index))
    old = f"{3:016d}-1"
    removal = [f"unlink {old}.meta", f"unlink {old}.snap", "sync directory snapshots"]
    assert files.calls[-3:] == removal


def test_a_snapshot_with_a_wrong_checksum_is_rejected() -> None:
    """Disk and log remain usable (pitfall 61)."""
    files, disk = node()
    good = hashlib.sha256(b"right").hexdigest()
    for size, checksum, data in ((5, good, b"wrong"), (6, good, b"right"), (5, "?", b"right")):
        said = msgspec.structs.replace(metadata(30, 2), size=size, checksum=checksum)
        for call in (disk.adopt_snapshot, disk.install_snapshot):
            path = put(files, disk, data)
            with pytest.raises(SnapshotRejected, match="it was removed"):
                call(path, said)
            assert files.listdir(SNAPSHOTS) == []
            assert files.size(DATA / "wal" / "new.tmp") is None
    assert disk.last_index == 20
    disk.save(None, [entry(21)])
    said = msgspec.structs.replace(metadata(30, 2), size=5, checksum=good)
    disk.install_snapshot(put(files, disk, b"right"), said)
    assert disk.snapshot == said


def test_installing_a_snapshot_that_the_log_contains_keeps_later_entries() -> None:
    """Figure 13, rule 6 (pitfall 50)."""
    files, disk = node()
    disk.install_snapshot(put(files, disk, b"state"), metadata(12))
    assert (disk.first_index, disk.last_index) == (1, 20)
    again = open_disk(files.killed())
    assert [each.index for each in again.recovered.tail] == list(range(13, 21))


@pytest.mark.parametrize(("index", "term"), [(12, 2), (21, 1), (500, 9)])
def test_installing_a_snapshot_that_the_log_does_not_contain_restarts_the_log(
    index: int, term: int
) -> None:
    """Figure 13, rule 7."""
    files, disk = node()
    disk.install_snapshot(put(files, disk, b"state"), metadata(index, term))
    assert (disk.first_index, disk.last_index) == (index + 1, index)
    [segment] = disk.segments()
    assert segment.first_index is None
    disk.save(HardState(9), entries(index + 1, index + 2, 9))
    again = open_disk(files.killed())
    assert view(again).log == tuple(e.record for e in entries(index + 1, index + 2, 9))
    assert again.recovered.term_runs == ((index + 1, 9),)


def test_a_start_refuses_a_corrupt_snapshot_even_if_there_is_an_older_one() -> None:
    """pitfalls 53 and 61"""
    files, disk = node()
    disk.adopt_snapshot(put(files, disk, b"old state"), metadata(4))
    old = {path: bytes(inode.content) for path, inode in files.seen.items() if path.stem[:1] == "0"}
    disk.adopt_snapshot(put(files, disk, b"new state"), metadata(9))
    for path, content in old.items():
        if path.parent == SNAPSHOTS:
            files.put(path, content)
    whole = files.killed()
    newest = SNAPSHOTS / f"{9:016d}-1.snap"
    for spoil in (b"new statE", b"new stat", b"new state."):
        files = whole.killed()
        files.seen[newest].content[:] = spoil
        with pytest.raises(DirectoryDamaged, match=r"SHA-256|bytes instead of 9") as raised:
            open_disk(files)
        assert (raised.value.first_index, raised.value.last_index) == (1, 9)
    files = whole.killed()
    files.unlink(newest)
    with pytest.raises(DirectoryDamaged, match="snapshot file is missing"):
        open_disk(files)
    disk = open_disk(whole)
    assert disk.read_snapshot(0, 100) == b"new state"
    assert len(whole.listdir(SNAPSHOTS)) == 2


def test_a_leaders_snapshot_replaces_the_log_without_room_for_a_small_segment() -> None:
    files = SimulatedFiles()
    segment_bytes = 1 << 20
    disk = open_disk(files, segment_bytes=segment_bytes)
    disk.save(HardState(1), entries(1, 20))
    path = put(files, disk, b"new")
    files.capacity = files.used() + 8192
    disk.install_snapshot(path, metadata(40, 1))
    disk.save(None, entries(41, 400))
    reopened = open_disk(files.killed(), segment_bytes=segment_bytes)
    assert (reopened.first_index, reopened.last_index) == (41, 400)


def test_a_full_disk_keeps_the_old_snapshot() -> None:
    """This is true at every step. With space, the same call works (pitfalls 66, 67)."""
    files, disk = node()
    disk.adopt_snapshot(put(files, disk, b"old"), metadata(2))
    before = view(open_disk(files.killed()))
    full = 0
    for install in (False, True):
        for room in range(0, 6000, 40):
            path = put(files, disk, b"new")
            files.capacity = files.used() + room
            try:
                call = disk.install_snapshot if install else disk.adopt_snapshot
                call(path, metadata(40 if install else 5, 1))
            except DiskFull:
                full += 1
                files.capacity = None
                assert view(open_disk(files.killed())) == before
                assert files.size(DATA / "wal" / "new.tmp") is None
                if files.size(path) is not None:
                    files.unlink(path)
                continue
            files.capacity = None
            break
        before = view(open_disk(files.killed()))
        assert before.snapshot_bytes == b"new"
    assert full > 50
    assert (disk.first_index, disk.last_index) == (41, 40)
    assert disk.snapshot.last_included_index == 40


def test_each_new_path_is_unused() -> None:
    _, disk = node()
    assert len({disk.snapshot_path() for _ in range(10)}) == 10


def test_an_adoption_keeps_the_files_of_snapshots_that_are_still_being_written() -> None:
    files, disk = node()
    incoming = put(files, disk, b"half of")
    disk.adopt_snapshot(put(files, disk, b"state"), metadata(3))
    assert files.size(incoming) is not None


def test_the_log_stays_if_a_newer_snapshot_is_adopted_during_an_installation() -> None:
    files, disk = node()
    received, own = put(files, disk, b"received"), put(files, disk, b"own")

    def adopt_meanwhile(_: SimulatedFiles) -> None:
        if files.calls[-1] == "create new.tmp":
            files.before_change = None
            disk.adopt_snapshot(own, metadata(15))

    files.before_change = adopt_meanwhile
    disk.install_snapshot(received, metadata(12, 2))
    assert (disk.snapshot.last_included_index, disk.last_index) == (15, 20)
    assert files.size(DATA / "wal" / "new.tmp") is None


def test_an_old_snapshot_of_entries_that_the_log_lacks_is_removed_even_if_the_disk_is_full():
    files, disk = node()
    disk.install_snapshot(put(files, disk, b"first"), metadata(30))
    path = put(files, disk, b"again")
    files.capacity = files.used()
    disk.install_snapshot(path, metadata(30))
    assert files.size(path) is None


def test_an_open_snapshot_reports_that_its_file_was_truncated() -> None:
    files, disk = node()
    assert disk.open_snapshot() is None
    disk.adopt_snapshot(put(files, disk, b"0123456789"), metadata(3))
    noted = []
    disk.on_damage = noted.append
    reader = disk.open_snapshot()
    reader.verify()
    del files.seen[disk.snapshot_file].content[-1]
    with pytest.raises(DirectoryDamaged, match="fewer than 10 bytes"):
        reader.verify()
    assert [damage.file for damage in noted] == [disk.snapshot_file]
    reader.close()
    disk.close()
    assert files.handles == {}
