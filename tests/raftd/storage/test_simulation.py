"""The simulated disk loses what was not synced. Otherwise its tests would prove nothing."""

from __future__ import annotations

import pytest

from tests.raftd.storage.simulation import ROOT, SECTOR, Crashed, SimulatedFiles

OLD, NEW = ROOT / "old", ROOT / "new"


def written(seed: int) -> SimulatedFiles:
    """Overwrite two synced sectors and create a file, without syncing."""
    files = SimulatedFiles({OLD: b"a" * 2 * SECTOR}, seed=seed)
    handle = files.open(OLD)
    files.write_all(handle, b"b" * 2 * SECTOR, 0)
    files.put(NEW, b"new")
    return files


def test_a_power_cut_loses_any_part_of_unsynced_writes() -> None:
    found = set()
    for seed in range(600):
        files = written(seed)
        files.lose_power()
        content = files.image()[OLD]
        assert content is not None
        found.add((content[::SECTOR], files.image().get(NEW)))
        assert not files.has_unsynced
    sectors = {b"aa", b"ab", b"ba", b"bb"}
    assert found == {(old, new) for old in sectors for new in (None, b"", b"\0\0\0", b"new")}


def test_a_power_cut_keeps_synced_writes() -> None:
    for seed in range(50):
        files = written(seed)
        for path in (OLD, NEW):
            files.fsync(files.open(path))
        files.fsync_dir(ROOT)
        files.lose_power()
        assert files.image() == {ROOT: None, OLD: b"b" * 2 * SECTOR, NEW: b"new"}


def test_a_crash_leaves_what_was_written() -> None:
    """All further calls fail, and the next process finds what was written."""
    sizes = set()
    for seed in range(50):
        files = SimulatedFiles(seed=seed)
        handle = files.create(NEW)
        files.crash_in = 2
        files.pwrite(handle, b"one", 0)
        with pytest.raises(Crashed, match="bytes at 3"):
            files.pwrite(handle, b"two", 3)
        with pytest.raises(Crashed, match="dead already"):
            files.size(NEW)
        files.close(handle)
        sizes.add(files.killed().size(NEW))
    assert sizes == {3, 4, 5, 6}
