"""Term and vote are never lost, and older ones never return."""

from __future__ import annotations

from zlib import crc32

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.raft.persistent import HardState
from raftd.storage import hard_state as form
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch, DiskFull
from raftd.storage.hard_state import FILE_SIZE, SECTOR, SLOT_OFFSETS, HardStateFile
from tests.raftd.storage.simulation import ROOT, Inode, SimulatedFiles

PATH = ROOT / "hard-state"
names = st.none() | st.text(min_size=1, max_size=63)


def created() -> tuple[SimulatedFiles, HardStateFile]:
    files = SimulatedFiles()
    HardStateFile.create(files, PATH)
    return files, HardStateFile(files, PATH)


def spoil(files: SimulatedFiles, slot: int) -> None:
    files.seen[PATH].content[SLOT_OFFSETS[slot] + 100] ^= 1


def test_a_new_node_is_in_term_0() -> None:
    _, file = created()
    assert file.value == HardState(0, None)
    assert not file.had_invalid_slot


@given(st.lists(st.tuples(st.integers(1, 2**40), names), max_size=8))
def test_each_saved_state_is_read_again(changes: list[tuple[int, str | None]]) -> None:
    """This is true even if one of the two slots is damaged."""
    files, file = created()
    term = 0
    for step, vote in changes:
        term += step
        file.save(HardState(term, vote))
        assert HardStateFile(files, PATH).value == HardState(term, vote)
        for slot in (0, 1):
            spoil(files, slot)
            broken = HardStateFile(files, PATH)
            assert broken.value == HardState(term, vote)
            assert broken.had_invalid_slot
            spoil(files, slot)


def test_both_slots_are_synced_one_by_one_unless_nothing_has_changed() -> None:
    files, file = created()
    files.calls.clear()
    file.save(HardState(3, "b"))
    assert files.calls == ["write hard-state", "sync hard-state"] * 2
    file.save(HardState(3, "b"))
    assert len(files.calls) == 4


def test_a_torn_slot_does_not_affect_the_other() -> None:
    """The previous state remains even if a sector is written only in part (pitfall 3)."""
    files, file = created()
    file.save(HardState(1, "a"))
    file.save(HardState(2, "b"))
    before = bytes(files.seen[PATH].durable)
    target = SLOT_OFFSETS[4 % 2]
    new = form.encode(4, HardState(3, "c"))
    for size in range(SECTOR + 1):
        content = bytearray(before)
        content[target : target + size] = new[:size]
        torn = SimulatedFiles({ROOT: None, PATH: bytes(content)})
        found = HardStateFile(torn, PATH)
        assert found.value == (HardState(3, "c") if size == SECTOR else HardState(2, "b"))
        found.settle()
        assert HardStateFile(torn, PATH).value == found.value


def test_settling_writes_both_slots_durably() -> None:
    files, file = created()
    file.save(HardState(1, "a"))
    spoil(files, 0)
    file = HardStateFile(files, PATH)
    file.settle()
    left = SimulatedFiles({ROOT: None, PATH: files.seen[PATH].durable})
    for slot in (1, 0):
        spoil(left, slot)
        assert HardStateFile(left, PATH).value == HardState(1, "a")
        spoil(left, slot)


@pytest.mark.parametrize("size", [0, 100, 511])
def test_a_file_without_a_valid_slot_is_corrupt_and_not_term_0(size: int) -> None:
    """pitfall 1"""
    files, _ = created()
    files.seen[PATH] = Inode(bytes(files.seen[PATH].content[:size]))
    with pytest.raises(DirectoryDamaged, match="both copies"):
        HardStateFile(files, PATH)
    files.seen[PATH] = Inode(bytes(FILE_SIZE))
    with pytest.raises(DirectoryDamaged, match="both copies"):
        HardStateFile(files, PATH)
    del files.seen[PATH]
    with pytest.raises(DirectoryDamaged, match="missing"):
        HardStateFile(files, PATH)


def test_a_lower_term_or_another_vote_is_an_assertion_error() -> None:
    """pitfalls 1 and 4"""
    _, file = created()
    file.save(HardState(5, None))
    file.save(HardState(5, "a"))
    for wrong in (HardState(4, "a"), HardState(5, None), HardState(5, "b")):
        with pytest.raises(AssertionError):
            file.save(wrong)
    assert file.value == HardState(5, "a")


def test_a_full_disk_leaves_the_old_state() -> None:
    """A file system that copies on write may need space to overwrite (pitfall 66)."""
    files, file = created()
    file.save(HardState(1, "a"))
    files.room = 0
    with pytest.raises(DiskFull):
        file.save(HardState(2, None))
    files.room = None
    assert file.value == HardState(1, "a")
    assert HardStateFile(files, PATH).value == HardState(1, "a")
    file.save(HardState(2, None))
    assert HardStateFile(files, PATH).value == HardState(2, None)


def test_a_newer_version_is_not_reported_as_corruption() -> None:
    files, _ = created()
    slot = bytearray(form.encode(9, HardState(4)))
    slot[8] = 2
    slot[-4:] = crc32(slot[:-4]).to_bytes(4, "little")
    files.seen[PATH].content[: len(slot)] = slot
    with pytest.raises(DirectoryMismatch, match="newer"):
        HardStateFile(files, PATH)


def check_torn_sectors(files: SimulatedFiles, acknowledged: HardState) -> None:
    """From now on, check that a power cut that destroys each unsynced slot keeps that state."""

    def check(_: SimulatedFiles) -> None:
        inode = files.seen[PATH]
        content = bytearray(inode.durable)
        for offset, _ in inode.pending:
            content[offset : offset + SECTOR] = bytes(SECTOR)
        left = HardStateFile(SimulatedFiles({PATH: bytes(content)}), PATH)
        assert left.value.current_term >= acknowledged.current_term

    files.before_change = check


@pytest.mark.parametrize("term", [1, 2])
def test_a_start_first_syncs_the_slot_that_a_killed_save_has_written(term: int) -> None:
    files, file = created()
    for earlier in range(1, term + 1):
        file.save(HardState(earlier))
    killed = []
    files.before_change = lambda _: killed.append(files.killed())
    file.save(HardState(term + 1))
    before_the_first_sync = killed[1]
    check_torn_sectors(before_the_first_sync, HardState(term))
    restarted = HardStateFile(before_the_first_sync, PATH)
    restarted.settle()
    assert restarted.value == HardState(term + 1)


def test_a_save_first_writes_the_slot_that_a_full_disk_has_left_outdated() -> None:
    files, file = created()
    for term in (1, 2, 3):
        files.room = SECTOR
        check_torn_sectors(files, file.value)
        file.save(HardState(term))
        assert HardStateFile(files, PATH).value == HardState(term)


def test_a_corrupt_file_is_closed() -> None:
    files = SimulatedFiles({PATH: bytes(FILE_SIZE)})
    with pytest.raises(DirectoryDamaged):
        HardStateFile(files, PATH)
    assert files.handles == {}
