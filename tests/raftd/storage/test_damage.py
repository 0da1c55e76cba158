"""Flips, cuts or zeroes every byte of every file. raftd must notice it, unless it is harmless.

There is one exception: the newest segment may lose its last frames completely. A power cut could
leave the same bytes, so only a clean end shows this.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TypeVar

import pytest

from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.storage import document
from raftd.storage.directory import NodeDocument, PeersDocument
from raftd.storage.disk import DirectoryDamaged, DirectoryMismatch, Disk, StorageError
from raftd.storage.hard_state import HardStateFile
from raftd.storage.index import OFFSET_BITS, OFFSET_MASK
from raftd.storage.recovery import Recovery, recover
from raftd.storage.snapshots import Snapshots
from raftd.wire.record import HEADER, HEADER_SIZE
from tests.raftd.storage.node import CLUSTER, entries, entry, metadata, open_disk, view
from tests.raftd.storage.simulation import DATA, SECTOR, SimulatedFiles

WAL = DATA / "wal"
T = TypeVar("T")


class Specimen:
    """A small directory with all kinds of files, which tests damage and restore."""

    def __init__(self, *, clean: bool) -> None:
        self.files = SimulatedFiles()
        disk = open_disk(self.files)
        saves = [
            entries(1, 4, 1, 300),
            entries(5, 6, 1, 700),
            entries(6, 9, 2, 200),
            [entry(10, 2, 500)],
            [entry(11, 2, 60)],
            [entry(12, 2, bytes(1400))],
        ]
        self.history: list[list[bytes]] = [[]]
        for save in saves:
            disk.save(HardState(save[0].term, "b"), save)
            before = self.history[-1][: save[0].index - 1]
            self.history.append(before + [each.record for each in save])
        path = disk.snapshot_path()
        self.files.put(path, b"the state up to 2")
        self.snapshot = disk.adopt_snapshot(path, metadata(2))
        disk.remember_peer("b", b"b" * 16, 3)
        if clean:
            disk.close()
        self.files = self.files.killed()
        self.view = view(open_disk(self.files.killed()))
        self.first, self.last = sorted(p for p in self.files.seen if p.suffix == ".seg")
        self.log = self.records(self.recover())
        assert self.log == self.history[-1]

    def recover(self) -> Recovery:
        return recover(self.files, WAL, CLUSTER, self.snapshot)

    def records(self, recovery: Recovery) -> list[bytes]:
        """Read the records directly from the files, at the offsets that recovery found."""
        paths = {segment.header.sequence: segment.path for segment in recovery.segments}
        found = []
        for word in recovery.log.index.words:
            content = self.files.seen[paths[word >> OFFSET_BITS]].content
            offset = word & OFFSET_MASK
            length = HEADER.unpack_from(content, offset)[1]
            found.append(bytes(content[offset : offset + HEADER_SIZE + length]))
        return found

    @contextmanager
    def spoiled(self, path: Path, content: bytes | bytearray) -> Iterator[None]:
        inode = self.files.seen[path]
        whole, inode.content = inode.content, bytearray(content)
        try:
            yield
        finally:
            inode.content = whole

    def content(self, path: Path) -> bytearray:
        return bytearray(self.files.seen[path].content)

    def open(self) -> Disk:
        return open_disk(self.files.killed())


@pytest.fixture(scope="module")
def killed() -> Specimen:
    return Specimen(clean=False)


@pytest.fixture(scope="module")
def clean() -> Specimen:
    return Specimen(clean=True)


def attempt(call: Callable[[], T]) -> T | StorageError:
    """Return the result or the error of `call`. Only DirectoryDamaged is an expected error."""
    try:
        return call()
    except (DirectoryDamaged, DirectoryMismatch) as error:
        return error


def outcome(call: Callable[[], object]) -> StorageError | None:
    """Return the error that `call` raises."""
    result = attempt(call)
    return result if isinstance(result, StorageError) else None


def flipped(content: bytearray, step: int = 1) -> Iterator[tuple[int, bytearray]]:
    for offset in range(0, len(content), step):
        content[offset] ^= 1 << offset % 8
        yield offset, content
        content[offset] ^= 1 << offset % 8


def test_every_flipped_byte_of_the_log_is_found_or_harmless(killed: Specimen) -> None:
    """No entry disappears, not even from the last frame (pitfall 70). The error has the file, the
    byte and the entries in doubt."""
    for path in (killed.first, killed.last):
        noticed = 0
        for offset, content in flipped(killed.content(path)):
            with killed.spoiled(path, content):
                found = attempt(killed.recover)
                if isinstance(found, Recovery):
                    assert killed.records(found) == killed.log, (path, offset)
                    assert path == killed.last, "all of an older segment is checked"
                    assert content[offset] == 1 << offset % 8, "only unused zeros are unchecked"
                    assert found.notes
                else:
                    noticed += 1
                    assert isinstance(found, DirectoryDamaged), found
                    assert found.file == path, (offset, found)
                    assert found.offset is not None and found.offset <= offset, (offset, found)
                    if offset >= SECTOR:
                        assert found.first_index is not None, (offset, found)
                        assert "Entries from" in str(found), (offset, found)
        assert noticed > 2000


def test_every_flipped_byte_of_the_small_files_is_found_or_harmless(killed: Specimen) -> None:
    """These are identity, peers, term and vote, and the snapshot."""
    wanted = HardState(2, "b")
    snapshot = killed.open().snapshot_file
    assert snapshot is not None
    node_id, peers = DATA / "node-id", DATA / "peers"
    checks: dict[Path, Callable[[], object]] = {
        node_id: lambda: document.read(killed.files, node_id, "node-id", NodeDocument),
        peers: lambda: document.read(killed.files, peers, "peers", PeersDocument),
        DATA / "hard-state": lambda: HardStateFile(killed.files, DATA / "hard-state").value,
        snapshot: lambda: Snapshots(killed.files, DATA / "snapshots"),
        snapshot.with_suffix(".meta"): lambda: Snapshots(killed.files, DATA / "snapshots"),
    }
    for path, check in checks.items():
        for offset, content in flipped(killed.content(path)):
            with killed.spoiled(path, content):
                found = attempt(check)
                if path.name == "hard-state":
                    assert found == wanted, offset
                else:
                    assert isinstance(found, StorageError), (path, offset)
                    assert f"{path.parent / path.stem}" in str(found), offset


@pytest.mark.parametrize("life", ["killed", "clean"])
def test_a_start_with_a_flipped_byte_is_refused_or_finds_the_same_data(
    life: str, request: pytest.FixtureRequest
) -> None:
    """This uses Disk.open and flips some bytes of every file."""
    specimen: Specimen = request.getfixturevalue(life)
    for path, inode in specimen.files.seen.items():
        if inode.directory or path.name == "lock":
            continue
        for offset, content in flipped(specimen.content(path), step=97):
            with specimen.spoiled(path, content):
                found = attempt(specimen.open)
                if isinstance(found, Disk):
                    assert view(found) == specimen.view, (path, offset)


def test_a_truncated_segment_is_recovered_only_if_it_is_the_newest(killed: Specimen) -> None:
    """The newest segment is torn, any other is damaged (pitfalls 69, 70, 72)."""
    for path in (killed.first, killed.last):
        whole = killed.content(path)
        seen = set()
        for size in range(len(whole)):
            with killed.spoiled(path, whole[:size]):
                found = attempt(killed.recover)
                if path == killed.first or size < SECTOR:
                    assert isinstance(found, StorageError), (path, size)
                    continue
                assert isinstance(found, Recovery), (path, size)
                records = killed.records(found)
                assert records in killed.history
                assert path.name in found.notes[0]
                assert re.search(rf"(index|after) {found.log.index.last_index}\b", found.notes[0])
                seen.add(killed.history.index(records))
        assert len(seen) == (0 if path == killed.first else 5)


def test_the_log_continues_after_its_last_frame_was_truncated(killed: Specimen) -> None:
    """Only the last write is lost, and the file has its full size again (pitfall 69)."""
    whole = killed.content(killed.last)
    end = killed.recover().segments[-1].used
    for size in range(end - 1472 + 1, end, 13):
        with killed.spoiled(killed.last, whole[:size]):
            files = killed.files.killed()
            disk = open_disk(files)
            assert view(disk).log == killed.view.log[:-1]
            assert any("incomplete write" in note for note in disk.notes)
            disk.save(None, [entry(12, 2, 100)])
            again = open_disk(files.killed())
            assert view(again).log == (*killed.view.log[:-1], entry(12, 2, 100).record)
            assert not again.notes
            assert files.size(killed.last) == len(whole)


def test_a_segment_that_ends_in_zeros_is_torn(killed: Specimen) -> None:
    """Recovery keeps the entries before the zeros, and reports them unless a frame ends there."""
    whole = killed.content(killed.last)
    edges = [SECTOR, *frame_ends(whole)]
    for size in range(SECTOR, edges[-1]):
        with killed.spoiled(killed.last, whole[:size] + bytes(len(whole) - size)):
            found = attempt(killed.recover)
            if isinstance(found, Recovery):
                records = killed.records(found)
                assert records in killed.history
                assert found.notes or size in edges
            else:
                assert min(abs(size - edge) for edge in edges) <= 32, size


def test_after_a_clean_shutdown_a_shorter_log_is_refused(clean: Specimen) -> None:
    """The log is cut or zeroed at every byte."""
    whole = clean.content(clean.last)
    end = clean.recover().segments[-1].used
    for size in range(SECTOR, len(whole), 29):
        for content in (whole[:size], whole[:size] + bytes(len(whole) - size)):
            with clean.spoiled(clean.last, content):
                error = outcome(clean.open)
                assert (error is None) == (size >= end), size


def test_a_missing_sector_is_torn_only_in_the_last_frame(killed: Specimen) -> None:
    """A missing sector in any earlier frame is corruption."""
    whole = killed.content(killed.last)
    *_, start, end = frame_ends(whole)
    for sector in range(SECTOR, len(whole), SECTOR):
        content = bytearray(whole)
        low, high = sector, min(sector + SECTOR, end)
        if not any(content[low:high]):
            continue
        content[max(low, start) : high] = bytes(max(0, high - max(low, start)))
        if low < start:
            content[low:start] = bytes(start - low)
        with killed.spoiled(killed.last, content):
            error = outcome(killed.recover)
            assert (error is None) == (low >= start), sector


def test_an_incomplete_frame_with_data_after_it_is_corruption(killed: Specimen) -> None:
    """A frame with another one after it was acknowledged, so it cannot be a torn write."""
    whole = killed.content(killed.last)
    end = frame_ends(whole)[-1]
    whole[end - 1] = 0
    with killed.spoiled(killed.last, whole):
        assert outcome(killed.recover) is None
    whole[end + 64] = 1
    with killed.spoiled(killed.last, whole):
        assert "was not the last write" in str(outcome(killed.recover))


def test_a_missing_file_is_refused(killed: Specimen) -> None:
    """Every directory and every file except the lock is needed (pitfall 71)."""
    for path in list(killed.files.seen):
        if path in {DATA.parent, DATA} or path.name == "lock":
            continue
        files = killed.files.killed()
        for each in [each for each in files.seen if each == path or path in each.parents]:
            del files.seen[each]
        if path.suffix == ".meta":
            # The log still has all entries, so this is the state before the snapshot.
            assert open_disk(files).recovered.last_index == 12
            continue
        assert outcome(partial(open_disk, files)) is not None, path


def test_files_from_an_older_copy_are_refused(clean: Specimen, killed: Specimen) -> None:
    """They do not match the other files (pitfalls 3, 10)."""
    older = killed.files.killed()
    disk = open_disk(older)
    disk.save(HardState(7, "c"), [entry(13, 7)])
    newest = older.killed()
    newest.seen[DATA / "hard-state"] = killed.files.killed().seen[DATA / "hard-state"]
    assert "log has entries of term 7" in str(outcome(lambda: open_disk(newest)))
    twin = clean.files.killed()
    open_disk(twin).save(HardState(3, None), [])
    mixed = clean.files.killed()
    mixed.seen[DATA / "hard-state"] = twin.seen[DATA / "hard-state"]
    assert "the node stopped in term 2" in str(outcome(lambda: open_disk(mixed)))


def frame_ends(content: bytes | bytearray) -> list[int]:
    """Return the offsets at which a segment's frames end, from their length fields."""
    ends = []
    position = SECTOR
    while length := int.from_bytes(content[position + 8 : position + 12], "little"):
        position += -(-(32 + length + 1) // 32) * 32
        ends.append(position)
    return ends


def test_an_error_says_where_the_corruption_is_and_what_to_do(killed: Specimen) -> None:
    """The error has the file, the offset and the range of indexes (pitfall 70)."""
    content = killed.content(killed.first)
    content[700] ^= 4
    with killed.spoiled(killed.first, content), pytest.raises(DirectoryDamaged) as raised:
        killed.open()
    error = raised.value
    assert (error.file, error.offset) == (killed.first, SECTOR)
    assert (error.first_index, error.last_index) == (1, 4)
    assert "Entries from 1 to 4 may be corrupt or missing" in str(error)
    assert "replace this member" in str(error)


def test_nothing_is_changed_when_the_start_is_refused(killed: Specimen) -> None:
    content = killed.content(killed.first)
    content[700] ^= 4
    with killed.spoiled(killed.first, content):
        files = killed.files.killed()
        files.put(WAL / "new.tmp", b"left over")
        before = files.image()
        assert outcome(lambda: open_disk(files))
        after = files.image()
        before.pop(DATA / "lock")
        after.pop(DATA / "lock")
        assert after == before


def test_metadata_of_another_snapshot_is_refused() -> None:
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1), entries(1, 9))
    for index in (3, 4):
        path = disk.snapshot_path()
        files.put(path, b"x")
        disk.adopt_snapshot(path, SnapshotMetadata(index, 1, metadata(1).configuration))
    names = DATA / "snapshots"
    files.rename(names / f"{4:016d}-1.meta", names / f"{5:016d}-1.meta")
    assert "describes another" in str(outcome(lambda: open_disk(files.killed())))


def test_a_corrupt_last_frame_is_not_mistaken_for_an_incomplete_write(killed: Specimen) -> None:
    content = bytearray(killed.content(killed.last))
    *_, start, end = frame_ends(bytes(content))
    content[(start + end) // 2] ^= 1
    with killed.spoiled(killed.last, content), pytest.raises(DirectoryDamaged):
        killed.recover()
