"""A repair keeps what is not damaged, and reports what is lost."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from zlib import crc32

import pytest

from raftd.offline.repair import Cut, Irreparable, Plan, SetAside, apply_plan, make_plan
from raftd.offline.stopped import Stopped
from raftd.raft.persistent import HardState
from raftd.storage.directory import node_in
from raftd.storage.disk import (
    DirectoryDamaged,
    DirectoryMismatch,
    DiskFull,
    RealFiles,
    StorageError,
)
from raftd.storage.files import PRIVATE
from raftd.storage.hard_state import SLOT_OFFSETS
from raftd.storage.opening import DirectoryContents
from tests.raftd.storage.node import entries, metadata, open_disk, view
from tests.support.syncs import Syncs

LAST = 90


class WithoutSync(RealFiles):
    """Skips syncs, because these tests have no power cuts."""

    def fsync(self, handle: int) -> None:
        del handle

    def fdatasync(self, handle: int) -> None:
        del handle

    def fsync_dir(self, path: Path) -> None:
        del path


def make(path: Path, *, snapshot: int = 0, compact: bool = False, clean: bool = True) -> None:
    """Create a node's directory with the entries 1 to LAST in several segments."""
    disk = open_disk(WithoutSync(), path)
    disk.save(HardState(3, "b"), [])
    for first in range(1, LAST, 10):
        disk.save(None, entries(first, first + 9, 1 + first // 30))
    if snapshot:
        file = disk.snapshot_path()
        file.write_bytes(b"state" * 300)
        disk.adopt_snapshot(file, metadata(snapshot, 1 + (snapshot - 1) // 30))
        if compact:
            disk.compact(snapshot)
    disk.close(clean=clean)


def flip(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 0x40
    path.write_bytes(data)


def segment(path: Path, number: int) -> Path:
    return sorted((path / "wal").iterdir())[number]


def loaded(path: Path) -> DirectoryContents:
    with Stopped(RealFiles(), path) as stopped:
        return stopped.load()


def plan_of(path: Path) -> Plan:
    with Stopped(RealFiles(), path) as stopped:
        return make_plan(stopped)


def repair(path: Path) -> Plan:
    with Stopped(WithoutSync(), path) as stopped:
        plan = make_plan(stopped)
        apply_plan(stopped, plan, path / "aside")
        assert not make_plan(stopped).steps, "a repaired directory is whole"
    return plan


def test_an_intact_directory_needs_no_repair(tmp_path: Path) -> None:
    make(tmp_path, snapshot=45)
    assert plan_of(tmp_path).steps == ()


def test_a_torn_last_write_is_removed_without_loss(tmp_path: Path) -> None:
    """pitfall 69."""
    make(tmp_path, clean=False)
    last = segment(tmp_path, -1)
    used = len(last.read_bytes().rstrip(b"\0"))
    with last.open("r+b") as file:
        file.seek(-(-used // 32) * 32)
        file.write(b"\x01\x02\x03")
    plan = repair(tmp_path)
    assert plan.lost is None
    assert [type(step) for step in plan.steps] == [Cut]
    assert next((tmp_path / "aside").iterdir()).read_bytes().startswith(b"\x01\x02\x03")
    assert open_disk(WithoutSync(), tmp_path).last_index == LAST


def test_corruption_of_entries_that_the_snapshot_covers_loses_nothing(tmp_path: Path) -> None:
    make(tmp_path, snapshot=75)
    before = open_disk(WithoutSync(), tmp_path)
    expected = view(before)
    before.close()
    first = segment(tmp_path, 0)
    flip(first, 700)
    plan = repair(tmp_path)
    assert plan.lost is None
    assert SetAside(first, "the snapshot contains all of its entries") in plan.steps
    assert (tmp_path / "aside" / first.name).exists()
    assert view(open_disk(WithoutSync(), tmp_path)) == expected


def test_a_repair_of_the_log_says_which_entries_are_lost(tmp_path: Path) -> None:
    """pitfall 70: a log never becomes shorter silently."""
    make(tmp_path, snapshot=15)
    flip(segment(tmp_path, 1), 900)
    (tmp_path / "state").mkdir()
    plan = repair(tmp_path)
    assert plan.lost is not None
    first, last = plan.lost
    assert 15 < first <= 60
    assert last == LAST
    assert plan.last_index == first - 1
    assert (tmp_path / "aside" / "state").is_dir(), "it may contain what the log has lost"
    with pytest.raises(DirectoryMismatch, match=f"entries {first} to {last}"):
        open_disk(WithoutSync(), tmp_path)
    assert loaded(tmp_path).last_index == first - 1


@pytest.mark.parametrize("number", [1, 2])
def test_a_missing_segment_ends_the_log_before_it(tmp_path: Path, number: int) -> None:
    """pitfall 71."""
    make(tmp_path)
    gone = segment(tmp_path, number)
    first = int(gone.name.split("-")[1].split(".")[0])
    gone.unlink()
    plan = repair(tmp_path)
    assert plan.lost == (first, LAST)
    assert loaded(tmp_path).last_index == first - 1


def test_a_missing_last_segment_is_a_loss(tmp_path: Path) -> None:
    make(tmp_path)
    gone = segment(tmp_path, -1)
    first = int(gone.name.split("-")[1].split(".")[0])
    gone.unlink()
    assert repair(tmp_path).lost == (first, LAST)


def test_a_corrupt_snapshot_is_removed_if_the_log_has_all_entries(tmp_path: Path) -> None:
    """pitfall 53, pitfall 61."""
    make(tmp_path, snapshot=45)
    flip(next((tmp_path / "snapshots").glob("*.snap")), 11)
    plan = repair(tmp_path)
    assert plan.lost is None
    disk = open_disk(WithoutSync(), tmp_path)
    assert disk.snapshot.last_included_index == 0
    assert [each.index for each in disk.recovered.tail] == list(range(1, LAST + 1))


def test_a_corrupt_snapshot_is_irreparable_if_the_log_begins_after_it(tmp_path: Path) -> None:
    """pitfall 53: there must be no gap."""
    make(tmp_path, snapshot=75, compact=True)
    flip(next((tmp_path / "snapshots").glob("*.snap")), 11)
    with pytest.raises(Irreparable, match="SHA-256"):
        plan_of(tmp_path)


def test_a_corrupt_snapshot_is_a_loss_if_the_log_ends_before_it(tmp_path: Path) -> None:
    """pitfall 53: a crash came after a snapshot from the leader, before the log's restart."""
    make(tmp_path)
    disk = open_disk(WithoutSync(), tmp_path)
    file = disk.snapshot_path()
    file.write_bytes(b"state" * 300)
    disk.adopt_snapshot(file, metadata(LAST + 100, 3))
    disk.close(clean=False)
    assert plan_of(tmp_path).steps == ()
    flip(next((tmp_path / "snapshots").glob("*.snap")), 11)
    assert plan_of(tmp_path).lost == (LAST + 1, LAST + 100)


@pytest.mark.parametrize("name", ["node-id", "peers"])
def test_a_corrupt_identity_cannot_be_repaired(tmp_path: Path, name: str) -> None:
    make(tmp_path)
    flip(tmp_path / name, 30)
    with pytest.raises(Irreparable, match=name):
        plan_of(tmp_path)


def test_a_corrupt_vote_cannot_be_repaired(tmp_path: Path) -> None:
    """pitfall 1: a node without its term and vote could vote twice."""
    make(tmp_path)
    for offset in SLOT_OFFSETS:
        flip(tmp_path / "hard-state", offset + 25)
    with pytest.raises(Irreparable, match="term and vote"):
        plan_of(tmp_path)


def test_a_vote_that_is_older_than_the_last_clean_shutdown_cannot_be_repaired(
    tmp_path: Path,
) -> None:
    make(tmp_path)
    kept = (tmp_path / "hard-state").read_bytes()
    disk = open_disk(WithoutSync(), tmp_path)
    disk.save(HardState(9, "c"), [])
    disk.close()
    (tmp_path / "hard-state").write_bytes(kept)
    flip(segment(tmp_path, -1), 600)
    with pytest.raises(Irreparable):
        plan_of(tmp_path)


def test_a_newer_directory_is_not_changed(tmp_path: Path) -> None:
    make(tmp_path)
    first = segment(tmp_path, 0)
    newer = bytearray(first.read_bytes())
    newer[8] = 9
    newer[508:512] = crc32(newer[:508]).to_bytes(4, "little")
    first.write_bytes(newer)
    with pytest.raises(DirectoryMismatch, match="newer"):
        plan_of(tmp_path)


def test_an_empty_directory_is_refused(tmp_path: Path) -> None:
    with pytest.raises(DirectoryMismatch, match="not a raftd data directory"):
        Stopped(RealFiles(), tmp_path)
    assert list(tmp_path.iterdir()) == [], "looking makes nothing"


@pytest.mark.parametrize(("snapshot", "compact"), [(0, False), (45, False), (75, True)])
@pytest.mark.long
def test_a_repair_of_any_flipped_byte_reports_its_loss_correctly(
    tmp_path: Path, snapshot: int, compact: bool
) -> None:
    """If the plan says that nothing is lost, that is true. Other damage gives a clear error."""
    origin = tmp_path / "origin"
    make(origin, snapshot=snapshot, compact=compact)
    shutil.copytree(origin, tmp_path / "copy")
    disk = open_disk(WithoutSync(), tmp_path / "copy")
    expected = view(disk)
    disk.close()
    outcomes = set()
    for file in sorted(path for path in origin.rglob("*") if path.is_file()):
        used = len(file.read_bytes().rstrip(b"\0"))
        for offset in range(0, used, max(1, used // 12)):
            place = tmp_path / "try"
            shutil.rmtree(place, ignore_errors=True)
            shutil.copytree(origin, place)
            flip(place / file.relative_to(origin), offset)
            outcomes.add(_outcome(place, expected))
    assert outcomes >= {"whole", "lost", "irreparable"}


def _outcome(place: Path, expected: object) -> str:
    try:
        plan = repair(place)
    except StorageError:
        return "irreparable"
    if plan.lost is not None:
        assert loaded(place).last_index == plan.lost[0] - 1
        return "lost"
    disk = open_disk(WithoutSync(), place)
    try:
        found = view(disk)
        if found.snapshot_index == expected.snapshot_index:  # type: ignore[attr-defined]
            assert found == expected
        else:
            assert found.log[-len(expected.log) :] == expected.log  # type: ignore[attr-defined]
            assert len(found.log) == LAST
        return "whole" if not plan.steps else "repaired"
    finally:
        disk.close()


class Killed(Exception):
    """The process was killed."""


class Mortal(WithoutSync):
    """Raises `Killed` in the change number `left`."""

    def __init__(self, left: int) -> None:
        self.left = left

    def _step(self) -> None:
        self.left -= 1
        if self.left < 0:
            raise Killed

    def create(self, path: Path) -> int:
        self._step()
        return super().create(path)

    def pwrite(self, handle: int, data: bytes | bytearray | memoryview, offset: int) -> int:
        self._step()
        return super().pwrite(handle, data, offset)

    def rename(self, old: Path, new: Path) -> None:
        self._step()
        super().rename(old, new)

    def mkdir(self, path: Path, mode: int = PRIVATE) -> None:
        self._step()
        super().mkdir(path, mode)


DAMAGES: list[Callable[[Path], None]] = [
    lambda path: flip(segment(path, 1), 900),
    lambda path: flip(segment(path, 0), 900),
    lambda path: segment(path, 1).unlink(),
]


@pytest.mark.parametrize("number", range(len(DAMAGES)))
def test_a_repair_that_was_killed_can_be_repeated(tmp_path: Path, number: int) -> None:
    """Until then, a start is refused or finds everything."""
    left = 0
    while True:
        place = tmp_path / str(left)
        make(place, snapshot=45)
        DAMAGES[number](place)
        planned = plan_of(place)
        stopped = Stopped(Mortal(1 << 30), place)
        stopped.files = stopped.directory._files = Mortal(left)
        try:
            apply_plan(stopped, make_plan(stopped), place / "aside")
            break
        except Killed:
            pass
        finally:
            stopped.close()
        with Stopped(WithoutSync(), place) as again:
            plan = make_plan(again)
            assert plan.last_index == planned.last_index
            if plan.steps:
                apply_plan(again, plan, place / "aside2")
        assert loaded(place).last_index == planned.last_index
        left += 1
    assert left >= 2


def test_a_directory_in_use_is_refused(tmp_path: Path) -> None:
    disk = open_disk(WithoutSync(), tmp_path)
    with pytest.raises(StorageError, match="is using this data directory"):
        Stopped(RealFiles(), tmp_path)
    disk.close()


def test_planning_a_repair_changes_nothing(tmp_path: Path) -> None:
    """A start still refuses the damage."""
    make(tmp_path)
    flip(segment(tmp_path, 1), 900)
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    plan_of(tmp_path)
    after = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    before.pop(tmp_path / "lock"), after.pop(tmp_path / "lock")
    assert after == before
    with pytest.raises(DirectoryDamaged):
        open_disk(WithoutSync(), tmp_path)


@pytest.mark.parametrize("snapshot", [15, 75])
def test_a_repair_saves_the_removed_data_and_marks_the_loss_before_it_changes_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, snapshot: int
) -> None:
    make(tmp_path, snapshot=snapshot)
    flip(segment(tmp_path, 1), 2500)
    before = {path: path.read_bytes() for path in (tmp_path / "wal").iterdir()}
    plan = plan_of(tmp_path)
    assert (plan.lost is None) == (snapshot == 75)
    aside = tmp_path / "aside"
    syncs = Syncs(monkeypatch, tmp_path)
    changed = set()

    def check(call: str, path: Path) -> None:
        if path not in before:
            return
        changed.add(path)
        assert node_in(RealFiles(), tmp_path).lost == plan.lost
        assert syncs.unsynced() <= ({aside} if call == "rename" else {path})
        for cut in plan.steps:
            if isinstance(cut, Cut):
                copy = aside / f"{cut.path.name}.from-byte-{cut.offset}"
                assert copy.read_bytes() == before[cut.path][cut.offset :]
        if len(changed) == 1:
            assert syncs.is_synced(aside)

    syncs.before_change = check
    with Stopped(RealFiles(), tmp_path) as stopped:
        apply_plan(stopped, plan, aside)
    assert changed == {step.path for step in plan.steps} - {tmp_path / "state"}
    assert syncs.unsynced() == set()
    document = node_in(RealFiles(), tmp_path)
    assert document.format == (1 if plan.lost is None else 2), "0.1.0 would ignore the mark"


def test_a_log_that_was_shortened_after_a_clean_shutdown_is_a_loss(tmp_path: Path) -> None:
    make(tmp_path)
    last = segment(tmp_path, -1)
    older = last.read_bytes()
    disk = open_disk(WithoutSync(), tmp_path)
    disk.save(None, entries(LAST + 1, LAST + 1, 3, 1))
    disk.close()
    assert segment(tmp_path, -1) == last
    last.write_bytes(older)
    assert repair(tmp_path).lost == (LAST + 1, LAST + 1)


def test_a_log_that_lacks_applied_entries_is_a_loss(tmp_path: Path) -> None:
    make(tmp_path, clean=False)
    with Stopped(RealFiles(), tmp_path, lambda _: LAST + 3) as stopped:
        assert make_plan(stopped).lost == (LAST + 1, LAST + 3)


def test_a_repair_keeps_the_entries_before_the_corrupt_frame(tmp_path: Path) -> None:
    make(tmp_path)
    with closing(open_disk(WithoutSync(), tmp_path)) as disk:
        info = disk.segments()[1]
    flip(segment(tmp_path, 1), info.used_bytes - 100)
    assert repair(tmp_path).lost == (info.last_index - 9, LAST)


def test_a_repair_without_space_for_its_copies_reports_a_full_disk_and_changes_nothing(tmp_path):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    path = tmp_path / "data"
    make(path)
    flip(segment(path, -1), 700)
    before = segment(path, -1).read_bytes()
    plan = plan_of(path)
    with Stopped(WithoutSync(), path) as stopped:
        stopped.files.pwrite = fail
        with pytest.raises(DiskFull):
            apply_plan(stopped, plan, path / "aside")
    assert segment(path, -1).read_bytes() == before
    assert plan_of(path) == plan
