"""Which segments of the log may be missing, empty or unsealed, and which must not."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from zlib import crc32

import pytest

from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry
from raftd.raft.persistent import HardState
from raftd.storage import segment as form
from raftd.storage.disk import DirectoryDamaged, DirectoryMismatch, Disk
from raftd.storage.segment import SECTOR, Header
from tests.raftd.storage.node import (
    CLUSTER,
    SEGMENT,
    configuration_entry,
    entries,
    entry,
    metadata,
    open_disk,
    view,
)
from tests.raftd.storage.simulation import DATA, SimulatedFiles

WAL = DATA / "wal"


def node_with(*saves: list[Entry]) -> SimulatedFiles:
    """Return the files of a node that made these saves and was killed."""
    files = SimulatedFiles()
    disk = open_disk(files)
    for save in saves:
        disk.save(HardState(save[-1].term), save)
    return files.killed()


def three_segments() -> SimulatedFiles:
    return node_with(entries(1, 3, 1, 900), entries(4, 6, 1, 900), entries(7, 8, 1, 900))


def segments(files: SimulatedFiles) -> list[Path]:
    return sorted(path for path in files.seen if path.suffix == ".seg")


def rewrite(files: SimulatedFiles, path: Path, change: Callable[[bytearray], None]) -> None:
    change(files.seen[path].content)


def raw_segment(header: Header, *frames: list[Entry], seal: int | None = None) -> bytes:
    content = bytearray(header.encode().ljust(header.size, b"\0"))
    position = SECTOR
    for frame in frames:
        data = form.encode_frame(
            header.salt, position, frame[0].index, [each.record for each in frame]
        )
        content[position : position + len(data)] = data
        position += len(data)
    if seal is not None:
        content[position : position + 32] = form.encode_seal(header.salt, position, seal)
    return bytes(content)


def refused(files: SimulatedFiles, match: str) -> DirectoryDamaged:
    with pytest.raises(DirectoryDamaged, match=match) as raised:
        open_disk(files)
    return raised.value


def test_three_segments_are_one_log() -> None:
    files = three_segments()
    assert len(segments(files)) == 3
    disk = open_disk(files)
    assert [each.index for each in disk.recovered.tail] == list(range(1, 9))
    assert [(s.first_index, s.last_index) for s in disk.segments()] == [(1, 3), (4, 6), (7, 8)]
    assert disk.notes == []


@pytest.mark.parametrize("number", [0, 1, 2])
def test_a_missing_segment_is_corruption(number: int) -> None:
    """pitfall 71"""
    files = three_segments()
    files.unlink(segments(files)[number])
    match = [
        "the log begins at index 4",
        "segment 2 of the log is missing",
        "the segment after this one is missing",
    ]
    error = refused(files, match[number])
    if number == 1:
        assert (error.first_index, error.last_index) == (1, 6)


def test_a_log_without_segments_is_corrupt() -> None:
    files = node_with(entries(1, 3))
    files.unlink(segments(files)[0])
    refused(files, "has no segment")
    del files.seen[WAL]
    refused(files.killed(), "the log is missing")


def test_names_that_do_not_match_the_headers_are_corruption() -> None:
    """pitfall 71"""
    files = three_segments()
    first = segments(files)[0]
    files.rename(first, first.with_name(f"{1:08d}-{2:016d}.seg"))
    refused(files, "its header belongs to a file called")
    files = three_segments()
    files.put(WAL / f"{2:08d}-{9:016d}.seg", b"twin")
    refused(files, "a segment is duplicated")


def test_the_range_of_missing_entries_is_never_reversed() -> None:
    files = three_segments()
    files.put(WAL / f"{9:08d}-{1:016d}.seg", b"planted")
    error = refused(files, "segment 4 of the log is missing.* Entries from 7 onward may be corrupt")
    assert (error.first_index, error.last_index) == (7, None)


def test_a_segment_of_another_cluster_or_newer_version_is_refused() -> None:
    """pitfall 10"""
    for cluster in (b"x" * 16, CLUSTER):
        files = node_with(entries(1, 3))
        [path] = segments(files)
        sector = bytearray(Header(cluster, 1, 1, SEGMENT, b"saltsalt").encode())
        if cluster == CLUSTER:
            sector[8] = 9
            sector[-4:] = crc32(sector[:-4]).to_bytes(4, "little")
        files.seen[path].content[:SECTOR] = sector
        before = files.seen[path].content
        with pytest.raises(DirectoryMismatch, match=r"another cluster|version 9 is newer"):
            open_disk(files)
        assert files.seen[path].content == before


def leave_newest(files: SimulatedFiles, content: bytes, sequence: int = 2, first: int = 4) -> Path:
    path = WAL / f"{sequence:08d}-{first:016d}.seg"
    files.put(path, content)
    return path


VALID = Header(CLUSTER, 2, 4, SEGMENT, b"saltsalt").encode()


@pytest.mark.parametrize(
    "content",
    [b"", b"\0", bytes(SECTOR), bytes(SEGMENT), VALID[:100], VALID, VALID.ljust(SEGMENT, b"\0")],
)
def test_an_empty_newest_segment_is_removed_if_the_previous_one_is_unsealed(content: bytes) -> None:
    """A crash left it before anything was written there (pitfall 72)."""
    files = node_with(entries(1, 3))
    path = leave_newest(files, content)
    disk = open_disk(files)
    assert view(disk).log == tuple(each.record for each in entries(1, 3))
    assert any(path.name in note for note in disk.notes)
    assert files.size(path) is None
    disk.save(None, entries(4, 6, 1, 900))
    assert open_disk(files.killed()).last_index == 6


def test_an_unsealed_segment_before_one_with_entries_is_corrupt() -> None:
    files = node_with(entries(1, 3))
    header = Header(CLUSTER, 2, 4, SEGMENT, b"saltsalt")
    leave_newest(files, raw_segment(header, entries(4, 5)))
    refused(files, "has no seal")
    files.seen[segments(files)[1]].content[:100] = bytes(100)
    refused(files, "header is not valid")


def test_a_sealed_segment_needs_the_next_one() -> None:
    """If it is empty, zeroed or missing, acknowledged entries may be lost (pitfalls 71, 72)."""
    files = three_segments()
    last = segments(files)[-1]
    for content in (b"", bytes(SEGMENT), VALID):
        files.seen[last].content = bytearray(content)
        refused(files, "header is not valid|belongs to a file")
    files.unlink(last)
    refused(files, "the segment after this one is missing")


def test_the_seal_and_the_next_header_must_agree() -> None:
    files = node_with(entries(1, 3))
    [first] = segments(files)
    header = Header(CLUSTER, 1, 1, SEGMENT, b"saltsalt")
    files.seen[first].content[:] = raw_segment(header, entries(1, 3), seal=5)
    leave_newest(files, VALID.ljust(SEGMENT, b"\0"))
    refused(files, "the seal has index 5, but the log continues at 4")
    files.seen[first].content[:] = raw_segment(header, entries(1, 2), seal=3)
    refused(files, "this one to begin at index 3")


@pytest.mark.parametrize(
    ("frames", "match"),
    [
        ([[entry(1), entry(2)], [entry(4)]], "entry 4 follows entry 2"),
        ([[entry(2)]], "entry 2 follows entry 0"),
        ([[entry(1, 3)], [entry(2, 2)]], "term 2 follows term 3"),
        ([[entry(1, 3), entry(2, 4)], [entry(2, 2)]], "term 2 follows term 3"),
        ([[entry(1), entry(3)]], "expected entry 2, found entry 3"),
    ],
)
def test_frames_in_an_impossible_order_are_corruption(
    frames: list[list[Entry]], match: str
) -> None:
    """Each frame by itself is valid."""
    files = node_with([entry(1, 9)])
    [path] = segments(files)
    header = Header(CLUSTER, 1, 1, SEGMENT, b"saltsalt")
    files.seen[path].content[:] = raw_segment(header, *frames)
    refused(files, match)


def test_invalid_records_in_a_valid_frame_are_refused() -> None:
    def with_record(record: bytes) -> SimulatedFiles:
        files = node_with([entry(1)])
        header = Header(CLUSTER, 1, 1, SEGMENT, b"saltsalt")
        content = raw_segment(header, [Entry(1, 1, entry(1).type, record)])
        files.seen[segments(files)[0]].content[:] = content
        return files

    good = entry(1).record
    changed = good[:40] + b"?" + good[41:]
    refused(with_record(changed), "record's checksum")

    def of_type(kind):
        body = good[4:32] + bytes([kind]) + good[33:]
        return with_record(crc32(body).to_bytes(4, "little") + body)

    refused(of_type(2), "configuration is not valid")
    with pytest.raises(DirectoryMismatch, match="unknown entry type 9"):
        open_disk(of_type(9))
    refused(with_record(good + b"more"), "entries do not match its header")


def test_a_file_that_is_longer_than_its_header_says_is_corrupt() -> None:
    files = node_with(entries(1, 3))
    files.seen[segments(files)[0]].content.extend(b"more")
    refused(files, "4100 bytes, but its header says 4096")


def test_recovery_returns_configurations_and_terms() -> None:
    """Replaced ones are not among them (pitfalls 40, 41)."""
    one, two = Configuration(("a",)), Configuration(("a", "b"), ("a",))
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(3), [configuration_entry(1, 1, one), entry(2), entry(3, 3)])
    disk.save(None, [configuration_entry(4, 3, two), configuration_entry(5, 3, one)])
    recovered = open_disk(files.killed()).recovered
    assert recovered.configurations == ((1, one), (4, two), (5, one))
    assert recovered.term_runs == ((1, 1), (3, 3))
    disk.save(HardState(4), [entry(4, 4)])
    recovered = open_disk(files.killed()).recovered
    assert recovered.configurations == ((1, one),)
    assert recovered.term_runs == ((1, 1), (3, 3), (4, 4))
    disk.save(HardState(5), [configuration_entry(1, 5, two)])
    recovered = open_disk(files.killed()).recovered
    assert recovered.configurations == ((1, two),)
    assert recovered.term_runs == ((1, 5),)
    path = disk.snapshot_path()
    files.put(path, b"state")
    disk.adopt_snapshot(path, metadata(1, 5))
    assert open_disk(files.killed()).recovered.configurations == ()


def test_entries_that_replaced_part_of_a_deleted_segment_are_recovered() -> None:
    """They were replaced before the segment was deleted (pitfall 57)."""
    files = SimulatedFiles()
    disk = open_disk(files)
    disk.save(HardState(1), entries(1, 3, 1, 900))
    disk.save(None, entries(4, 5, 1, 900))
    disk.save(HardState(2), entries(3, 4, 2, 100))
    path = disk.snapshot_path()
    files.put(path, b"state")
    disk.adopt_snapshot(path, metadata(2))
    disk.compact(2)
    assert (disk.first_index, len(disk.segments())) == (3, 1)
    again = open_disk(files.killed())
    assert [each.record for each in again.recovered.tail] == [e.record for e in entries(3, 4, 2)]


def test_the_tail_has_the_newest_entries_that_fit() -> None:
    files = three_segments()
    for tail_bytes, count in ((0, 0), (932, 0), (1000, 1), (2000, 2), (4000, 4), (10**6, 8)):
        disk = open_disk(files, tail_bytes=tail_bytes)
        found = [each.index for each in disk.recovered.tail]
        assert found == list(range(9 - count, 9))
        disk.close()


def test_the_tail_does_not_count_the_space_between_records() -> None:
    files = node_with(*[[entry(index)] for index in range(1, 41)])
    disk = open_disk(files, tail_bytes=20 * 133 + 132)
    found = [each.index for each in disk.recovered.tail]
    assert 19 <= len(found) <= 20
    assert found == list(range(41 - len(found), 41))


def disk_with_snapshot(files: SimulatedFiles, index: int, term: int) -> Disk:
    disk = open_disk(files)
    path = disk.snapshot_path()
    files.put(path, b"state")
    disk.adopt_snapshot(path, metadata(index, term))
    return disk


def test_the_log_restarts_after_a_snapshot_that_it_does_not_contain() -> None:
    """A crash came after the snapshot was durable and before the restart (pitfalls 51, 52)."""
    for index, term in ((50, 3), (3, 2)):
        files = node_with(entries(1, 6, 1))
        disk_with_snapshot(files, index, term)
        disk = open_disk(files.killed())
        assert (disk.first_index, disk.last_index) == (index + 1, index)
        assert any("continues after the snapshot" in note for note in disk.notes)
        disk.save(HardState(4), entries(index + 1, index + 3, 4))
        again = open_disk(files.killed())
        assert again.last_index >= index


def test_a_lower_term_after_the_snapshot_is_corruption() -> None:
    files = node_with(entries(1, 6, 1))
    disk = open_disk(files)
    path = disk.snapshot_path()
    files.put(path, b"state")
    disk.install_snapshot(path, metadata(10, 5))
    disk.save(HardState(6), entries(11, 12, 6))
    files = files.killed()
    [segment] = segments(files)
    header = form.decode_header(bytes(files.seen[segment].content[:SECTOR]))
    files.seen[segment].content[:] = raw_segment(header, entries(11, 12, 4))
    refused(files, "term 4 follows the snapshot's term 5")


def test_a_restarted_log_forgets_the_configurations_of_its_discarded_entries() -> None:
    files = node_with([*entries(1, 5), configuration_entry(6, 1, Configuration(("x",)))])
    disk_with_snapshot(files, 3, 2)
    assert open_disk(files.killed()).recovered.configurations == ()


@pytest.mark.parametrize(("snapshot_index", "last_index"), [(3, 6), (50, 50)])
def test_a_start_is_refused_if_the_state_has_applied_more_entries_than_were_saved(
    snapshot_index: int, last_index: int
) -> None:
    files = node_with(entries(1, 6))
    disk_with_snapshot(files, snapshot_index, 1)
    with pytest.raises(DirectoryDamaged, match=f"up to {last_index + 1} were applied"):
        open_disk(files.killed(), last_applied=lambda: last_index + 1)
    assert open_disk(files.killed(), last_applied=lambda: last_index).last_index == last_index


def test_a_start_makes_a_restart_segment_durable_before_it_deletes_the_old_log() -> None:
    files = node_with(entries(1, 6))
    disk = open_disk(files)
    files.put(path := disk.snapshot_path(), b"state")
    kills = []

    def kill_after_the_rename(_: SimulatedFiles) -> None:
        if files.calls[-1].startswith("rename new.tmp"):
            kills.append(files.killed())

    def cut_the_power(killed: SimulatedFiles) -> None:
        for image in killed.power_cuts(killed.dice, torn=0):
            assert open_disk(SimulatedFiles(image)).last_index == 50

    files.before_change = kill_after_the_rename
    disk.install_snapshot(path, metadata(50))
    (killed,) = kills
    killed.before_change = cut_the_power
    assert open_disk(killed).first_index == 51


def with_torn_write(torn: str, *later: list[Entry]) -> SimulatedFiles:
    """Return entries 1 to 3, half of a "seal" or "frame", and a segment for each of `later`."""
    files = node_with(entries(1, 3))
    [first] = segments(files)
    content = files.seen[first].content
    header = form.decode_header(bytes(content[:SECTOR]))
    position = SECTOR + form.frame_size(sum(len(each.record) for each in entries(1, 3)))
    whole = form.encode_seal(header.salt, position, 4)
    if torn == "frame":
        whole = form.encode_frame(header.salt, position, 4, [entry(4).record])
    content[position : position + len(whole) // 2] = whole[: len(whole) // 2]
    for sequence, saved in enumerate(later, 2):
        following = Header(CLUSTER, sequence, 4, header.size, header.salt)
        frames = [saved] if saved else []
        leave_newest(files, raw_segment(following, *frames), sequence)
    return files


def test_a_torn_seal_before_an_empty_segment_is_removed() -> None:
    files = with_torn_write("seal", [])
    disk = open_disk(files)
    assert (disk.last_index, len(segments(files))) == (3, 1)
    disk.save(None, entries(4, 4))
    assert open_disk(files.killed()).last_index == 4


@pytest.mark.parametrize(
    ("torn", "later"), [("frame", [[]]), ("seal", [entries(4, 4)]), ("seal", [[], []])]
)
def test_any_other_torn_write_before_another_segment_is_corruption(torn, later) -> None:
    refused(with_torn_write(torn, *later), "a write is incomplete, but more segments follow")


def test_the_new_incarnation_is_the_last_change_of_a_start() -> None:
    files = node_with(entries(1, 3))
    files.put(DATA / "snapshots" / "1.tmp", b"left over")
    files.calls.clear()
    open_disk(files)
    assert {"unlink 1.tmp", "sync hard-state", "sync directory wal"} <= set(files.calls)
    first = files.calls.index("create node-id.tmp")
    *writes, last = files.calls[first:]
    assert all("node-id" in call for call in writes), writes
    assert last == f"sync directory {DATA.name}"
