"""`seed` makes a whole data directory or, if it is interrupted, one that counts as empty."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from raftd.offline import stopped
from raftd.offline.stopped import new_identity, seed
from raftd.raft.persistent import HardState
from raftd.storage.directory import node_in
from raftd.storage.disk import DirectoryMismatch, Standing
from tests.raftd.storage.node import CLUSTER, View, entries, metadata, open_disk, view
from tests.raftd.storage.simulation import DATA, SimulatedFiles

FIRST = 17_975_090_719_261
STATE = b"the state" * 100
WHOLE = View(HardState(3), (), FIRST - 1, 3, STATE)


@pytest.fixture(autouse=True)
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stopped, "_SEGMENT_BYTES", 4096)


def make(files: SimulatedFiles, state: bytes = STATE, *, replace: bool = False) -> None:
    identity = new_identity(files, "a", CLUSTER)
    begin = metadata(FIRST - 1, 3)
    seed(files, DATA, identity, begin, lambda path: files.put(path, state), replace=replace)


@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.long
def test_a_power_cut_leaves_an_empty_or_a_complete_directory(replace: bool) -> None:
    files, dice = SimulatedFiles(seed=1), random.Random(1)
    if replace:
        make(files, b"an older state")
    found = {"empty": 0, "whole": 0}

    def check(files: SimulatedFiles) -> None:
        for image in files.power_cuts(dice, torn=0):
            left = SimulatedFiles(image)
            if node_in(left, DATA) is None:
                found["empty"] += 1
                make(left)
            if replace and view(open_disk(left)).snapshot_bytes == b"an older state":
                continue
            found["whole"] += 1
            assert view(open_disk(left.killed())) == WHOLE

    files.before_change = check
    make(files, replace=replace)
    files.before_change = None
    check(files)
    assert found["empty"] > 20
    assert found["whole"] > found["empty"]


def test_a_failed_write_of_the_state_leaves_no_snapshot_and_can_be_retried() -> None:
    files = SimulatedFiles()

    def fail(path: Path) -> None:
        files.put(path, b"half of")
        raise OSError("no more")

    with pytest.raises(OSError, match="no more"):
        seed(files, DATA, new_identity(files, "a", CLUSTER), metadata(FIRST - 1), fail)
    assert files.listdir(DATA / "snapshots") == []
    make(files)
    assert view(open_disk(files)) == WHOLE


def test_data_are_not_replaced_by_mistake() -> None:
    files = SimulatedFiles()
    make(files)
    with pytest.raises(DirectoryMismatch, match="already contains a node's data"):
        make(files, b"another state")
    assert view(open_disk(files)) == WHOLE


def test_all_other_files_are_durable_before_the_directory_counts_as_complete() -> None:
    files = SimulatedFiles()
    complete = []

    def check(files: SimulatedFiles) -> None:
        if complete or node_in(files, DATA) is None:
            return
        durable = next(files.power_cuts(files.dice))
        durable[DATA / "node-id"] = files.image()[DATA / "node-id"]
        complete.append(view(open_disk(SimulatedFiles(durable))))

    files.before_change = check
    make(files)
    assert complete == [WHOLE]
    assert files.handles == {}


def test_nothing_of_a_replaced_directory_is_left() -> None:
    files = SimulatedFiles()
    make(files, b"an older state")
    disk = open_disk(files)
    disk.save(HardState(9, "b"), entries(FIRST, FIRST + 50, 9))
    disk.remember_peer("b", bytes(16), 1)
    disk.note_standing(Standing(removed_at=FIRST))
    disk.close()
    make(files, replace=True)
    disk = open_disk(SimulatedFiles(next(files.power_cuts(files.dice))))
    assert (view(disk), disk.standing) == (WHOLE, Standing())
