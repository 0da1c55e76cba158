"""A verification finds what would make the next start fail, and nothing else."""

from __future__ import annotations

import errno
import threading
from contextlib import closing
from random import Random

import msgspec
import pytest

from raftd.raft.persistent import HardState
from raftd.storage import verification
from raftd.storage.disk import DirectoryDamaged, Disk, DiskFull, Standing, StorageFailed
from tests.raftd.storage.node import entries, metadata, open_disk
from tests.raftd.storage.simulation import SimulatedFiles


def verify(disk: Disk):
    with closing(disk.verification()) as checked:
        while checked.step():
            assert checked.done_bytes <= checked.total_bytes
    assert checked.done_bytes == checked.total_bytes
    return checked.damage


def take_snapshot(disk: Disk, index: int, term: int = 1) -> None:
    path = disk.snapshot_path()
    disk.write_snapshot(path, 0, f"the state up to {index};".encode() * 100)
    disk.adopt_snapshot(path, metadata(index, term))


def specimen() -> tuple[SimulatedFiles, Disk]:
    """Return an open disk with a snapshot, replaced entries, and sealed and active segments."""
    files = SimulatedFiles()
    disk = open_disk(files)
    for save in (entries(1, 4, 1, 300), entries(5, 6, 1, 700), entries(6, 9, 2, 200)):
        disk.save(HardState(save[0].term, "b"), save)
    for index in range(10, 20):
        disk.save(None, entries(index, index, 2, 500))
    take_snapshot(disk, 3)
    assert len(disk.segments()) >= 3
    return files, disk


def flip_somewhere(files: SimulatedFiles, random: Random):
    paths = sorted(path for path in files.seen if path.suffix in {".seg", ".snap", ".meta"})
    path = random.choice(paths)
    files.flip(path, random.randrange(files.size(path)), random.randrange(8))
    return path


@pytest.mark.parametrize("count", [25, pytest.param(300, marks=pytest.mark.long)])
def test_a_flipped_bit_is_found_in_its_file_and_would_have_prevented_the_next_start(count) -> None:
    for seed in range(count):
        files, disk = specimen()
        path = flip_somewhere(files, Random(seed))
        assert [damage.file for damage in verify(disk)] == [path], seed
        disk.close()
        with pytest.raises(DirectoryDamaged):
            open_disk(files.killed())


@pytest.mark.parametrize("count", [40, pytest.param(300, marks=pytest.mark.long)])
def test_retiring_a_corrupt_segment_keeps_every_entry_after_the_snapshot(count) -> None:
    repaired = 0
    for seed in range(count):
        random = Random(seed)
        files, disk = specimen()
        path = flip_somewhere(files, random)
        last_index = disk.retire_segments({path})
        applied = random.choice((4, 12, 19))
        take_snapshot(disk, applied, 1 if applied < 6 else 2)
        disk.compact(last_index)
        assert disk.first_index <= applied + 1, seed
        assert (path in files.seen) == (last_index > applied), seed
        if last_index <= applied:
            assert verify(disk) == [], seed
            repaired += 1
            disk.save(None, entries(20, 20, 2))
            disk.close()
            reopened = open_disk(files.killed())
            assert len(reopened.read(applied + 1, 20, 1 << 20)) == 20 - applied, seed
    assert 0 < repaired < count


def test_the_only_segment_can_be_retired_while_it_is_empty() -> None:
    files = SimulatedFiles()
    disk = open_disk(files)
    path = disk.path / "wal" / disk.segments()[0].file
    files.flip(path, 20, 0)
    disk.compact(disk.retire_segments({path}))
    assert verify(disk) == []
    disk.close()
    assert open_disk(files.killed()).last_index == 0


class BusyNode:
    """Changes the files at random before each read of a verification."""

    def __init__(self, seed: int) -> None:
        self.files, self.disk = specimen()
        self.changes = 0
        self._random = Random(seed)
        self._term = 2
        self._is_changing = False
        for name in ("pread", "open", "size"):
            setattr(self.files, name, self._interrupted(getattr(self.files, name)))

    def _interrupted(self, call):
        def interrupted(*arguments):
            is_free = not self._is_changing and not self.disk._writing.locked()
            if is_free and self._random.random() < 0.4:
                self._is_changing = True
                self._change()
                self._is_changing = False
            return call(*arguments)

        return interrupted

    def _change(self) -> None:
        disk, random = self.disk, self._random
        self.changes += 1
        last = disk.last_index
        has_entries = last > disk.snapshot.last_included_index
        action = random.choice(("save", "save", "save", "replace", "compact", "install"))
        if action == "replace" and has_entries:
            self._term += 1
            disk.save(HardState(self._term, "b"), entries(last, last, self._term))
        elif action == "compact" and has_entries:
            take_snapshot(disk, last, self._term)
            disk.compact(last)
        elif action == "install":
            path = disk.snapshot_path()
            disk.write_snapshot(path, 0, b"the leader's state")
            disk.install_snapshot(path, metadata(last + 5, self._term))
        else:
            disk.save(None, entries(last + 1, last + 2, self._term, random.choice((10, 900))))


@pytest.mark.parametrize("count", [20, pytest.param(300, marks=pytest.mark.long)])
def test_files_that_are_written_or_deleted_meanwhile_cause_no_false_alarm(
    count, monkeypatch
) -> None:
    monkeypatch.setattr(verification, "PIECE", 512)
    changes = 0
    for seed in range(count):
        node = BusyNode(seed)
        assert verify(node.disk) == [], seed
        changes += node.changes
    assert changes > 3 * count


def test_a_frame_that_is_being_written_causes_no_false_alarm() -> None:
    _, disk = specimen()
    checked = disk.verification()
    segment = disk._wal.segments_in_use()[-1]
    before = segment.used
    disk.save(None, entries(20, 20, 2, 10))
    after = segment.used
    segment.used = before  # as between the write and the end of its fdatasync

    class SaveEnds:
        def __enter__(self):
            segment.used = after

        def __exit__(self, *_):
            pass

    checked._no_save = SaveEnds()
    assert not checked.step()
    assert (checked.damage, segment.used) == ([], after)


def test_a_write_that_ran_out_of_space_causes_no_false_alarm(monkeypatch) -> None:
    files, disk = specimen()
    write = files.pwrite
    allowed = [50]

    def write_once(handle, data, offset):
        if not allowed:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(handle, data[: allowed.pop()], offset)

    monkeypatch.setattr(files, "pwrite", write_once)
    with pytest.raises(DiskFull):
        disk.save(None, entries(20, 20, 2, 10))
    assert disk._wal._unfinished == 50
    assert verify(disk) == []


def test_a_write_whose_sync_has_failed_causes_no_false_alarm(monkeypatch) -> None:
    files, disk = specimen()

    def fail(_handle):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(files, "fdatasync", fail)
    with pytest.raises(StorageFailed):
        disk.save(None, entries(20, 20, 2, 10))
    assert verify(disk) == []


@pytest.mark.system
def test_saves_in_another_thread_cause_no_false_alarm(tmp_path) -> None:
    disk = open_disk(path=tmp_path / "data", segment_bytes=64 << 10)
    disk.save(HardState(1, "a"), [])

    def write() -> None:
        for index in range(1, 1500):
            disk.save(None, entries(index, index, 1, 3000))
            if index % 100 == 0:
                take_snapshot(disk, index)
                disk.compact(index)

    writer = threading.Thread(target=write)
    writer.start()
    passes = []
    while writer.is_alive():
        passes.append(verify(disk))
    disk.close()
    assert passes
    assert not any(passes)


@pytest.mark.parametrize("suffix", [".seg", ".snap", ".meta"])
def test_missing_and_truncated_files_are_found(suffix) -> None:
    files, disk = specimen()
    path = min(path for path in files.seen if path.suffix == suffix)
    del files.seen[path].content[-1]
    assert [damage.file for damage in verify(disk)] == [path]
    files.unlink(path)
    assert [str(damage) for damage in verify(disk)] == [f"{path}: the file is missing"]


def fail_reads(files: SimulatedFiles, number: int) -> None:
    def pread(*_):
        raise OSError(number, "the read has failed")

    files.pread = pread


def test_unreadable_sectors_are_damage_for_every_kind_of_read() -> None:
    files, disk = specimen()
    noted = []
    disk.on_damage = noted.append
    fail_reads(files, errno.EIO)
    others = ("the snapshot", "node-id", "peers", "hard-state")
    assert len(verify(disk)) == len(disk.segments()) + len(others)
    with pytest.raises(DirectoryDamaged, match="cannot be read"):
        disk.read(1, 1, 100)
    with pytest.raises(DirectoryDamaged, match="cannot be read"):
        disk.read_snapshot(0, 100)
    assert [damage.is_in_snapshot for damage in noted] == [False, True]


def test_another_error_is_not_damage_and_leaves_no_file_open() -> None:
    files, disk = specimen()
    handles = set(files.handles)
    fail_reads(files, errno.ENOMEM)
    with pytest.raises(OSError, match="the read has failed"):
        verify(disk)
    assert set(files.handles) == handles


@pytest.mark.parametrize("offsets", [[0, 1000], [0, 0, 1000], [0, 1000, 1000, 0, 1000]])
def test_a_snapshot_that_is_sent_in_chunks_is_verified_by_the_last_chunk(offsets) -> None:
    files, disk = specimen()
    noted = []
    disk.on_damage = noted.append
    for offset in offsets:
        disk.read_snapshot(offset, 1000)
    assert noted == []
    files.flip(disk.snapshot_file, 5, 0)
    disk.read_snapshot(0, 1000)
    with pytest.raises(DirectoryDamaged, match="checksum mismatch"):
        disk.read_snapshot(1000, 1000)
    assert [damage.file for damage in noted] == [disk.snapshot_file]


def files_of_the_node(files: SimulatedFiles):
    return [path for path, file in files.seen.items() if file.content and path.name != "lock"]


def with_page_cache(files: SimulatedFiles) -> SimulatedFiles:
    """Make `files` a page cache, and return the disk behind it, which has the same contents."""
    on_disk = SimulatedFiles(
        {path: None if file.directory else bytes(file.content) for path, file in files.seen.items()}
    )
    files.uncached = lambda: on_disk
    return on_disk


def test_a_flipped_bit_is_found_in_each_file_although_the_page_cache_is_intact() -> None:
    files, disk = specimen()
    disk.note_standing(Standing(drained=True))
    paths = files_of_the_node(files)
    assert {"hard-state", "node-id", "peers", "standing"} < {path.name for path in paths}
    for path in paths:
        for offset in (20, 4096 if path.name == "hard-state" else files.size(path) - 1):
            with_page_cache(files).flip(path, offset, 0)
            assert [damage.file for damage in verify(disk)] == [path], offset


class DirectReadsFromCache(SimulatedFiles):
    """A disk whose reads return the bytes in `cache` until they are dropped, as on btrfs."""

    def __init__(self, cache: SimulatedFiles) -> None:
        super().__init__(cache.image())
        self.dropped = {}
        """For each file, how many of its first bytes are no longer cached."""
        self._cache = cache
        cache.uncached = lambda: self

    def drop_cache(self, handle, size):
        path, _ = self.handles[handle]
        self.dropped[path] = size

    def pread(self, handle, size, offset):
        path, _ = self.handles[handle]
        uncached_bytes = self.dropped.get(path, 0) - offset
        if uncached_bytes > 0:
            return super().pread(handle, min(size, uncached_bytes), offset)
        return bytes(self._cache.seen[path].content[offset : offset + size])


def test_a_flipped_bit_is_found_although_direct_reads_come_from_the_page_cache() -> None:
    files, disk = specimen()
    *sealed, active = disk._wal.segments_in_use()
    sizes = {segment.path: segment.header.size for segment in sealed}
    sizes[active.path] = active.used
    sizes[disk.snapshot_file] = disk.snapshot.size
    for path, size in sizes.items():
        for offset in (0, 600, size - 1):
            DirectReadsFromCache(files).flip(path, offset, 0)
            assert [damage.file for damage in verify(disk)] == [path], offset


def test_the_pages_that_saves_need_stay_cached() -> None:
    files, disk = specimen()
    on_disk = DirectReadsFromCache(files)
    assert verify(disk) == []
    active = disk._wal.segments_in_use()[-1]
    assert on_disk.dropped[active.path] == active.used < active.header.size
    assert disk.path / "hard-state" not in on_disk.dropped


def test_a_verification_reads_nothing_through_the_page_cache_and_closes_all_files() -> None:
    files, disk = specimen()
    on_disk = with_page_cache(files)
    fail_reads(files, errno.ENOMEM)
    assert verify(disk) == []
    assert on_disk.handles == {}


@pytest.mark.parametrize("name", ["hard-state", "node-id", "peers", "standing"])
def test_a_corrupt_small_file_is_written_again_from_memory(name) -> None:
    files, disk = specimen()
    disk.note_standing(Standing(drained=True))
    disk.remember_peer("b", bytes(16), 7)
    files.flip(disk.path / name, 20, 0)
    if name == "hard-state":
        files.flip(disk.path / name, 4096 + 20, 0)
    (damage,) = verify(disk)
    assert damage.is_in_small_file
    disk.rewrite_small_files({damage.file})
    assert verify(disk) == []
    again = open_disk(files.killed())
    assert again.recovered.hard_state == HardState(2, "b")
    assert (again.standing, again.known_peers) == (disk.standing, disk.known_peers)
    assert again.identity.node_id == disk.identity.node_id


def test_intact_small_files_are_not_written_again() -> None:
    """On a full disk, their failure would prevent the repair of the hard state."""
    files, disk = specimen()
    files.flip(disk.path / "hard-state", 20, 0)
    files.capacity = 0
    disk.rewrite_small_files({disk.path / "hard-state"})
    assert verify(disk) == []


def test_the_metadata_of_another_snapshot_or_another_kind_of_document_is_damage() -> None:
    files, disk = specimen()
    older = files.seen[disk.snapshot_file.with_suffix(".meta")].content
    take_snapshot(disk, 4)
    path = disk.snapshot_file.with_suffix(".meta")
    for content in (older, files.seen[disk.path / "peers"].content):
        files.seen[path].content[:] = content
        assert [damage.file for damage in verify(disk)] == [path]


def test_a_saved_frame_that_has_become_zeros_is_damage() -> None:
    """A start would take it for the end of the log, and lose acknowledged entries."""
    files, disk = specimen()
    active = disk._wal.segments_in_use()[-1]
    start = active.used
    disk.save(None, entries(20, 20, 2, 10))
    files.seen[active.path].content[start : active.used] = bytes(active.used - start)
    assert [damage.file for damage in verify(disk)] == [active.path]


def test_a_corrupt_record_in_a_frame_with_a_valid_checksum_is_damage() -> None:
    """The record was corrupted in memory, before it was saved."""
    _, disk = specimen()
    (last,) = entries(20, 20, 2, 10)
    disk.save(None, [msgspec.structs.replace(last, record=last.record[:-1] + b"?")])
    assert [damage.file for damage in verify(disk)] == [disk._wal.segments_in_use()[-1].path]


@pytest.mark.parametrize("name", [".seg", ".snap", ".meta", "hard-state", "node-id", "peers"])
def test_a_lack_of_memory_while_one_file_is_read_is_not_damage(name) -> None:
    files, disk = specimen()
    pread = files.pread

    def fail_for_one_file(handle, size, offset):
        path, _ = files.handles[handle]
        if path.name.endswith(name):
            raise OSError(errno.ENOMEM, "the read has failed")
        return pread(handle, size, offset)

    files.pread = fail_for_one_file
    with pytest.raises(OSError, match="the read has failed"):
        verify(disk)
