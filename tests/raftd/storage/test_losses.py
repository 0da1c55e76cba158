"""`Disk.losses` lists each file that somebody else has changed, and none of the node's changes."""

from __future__ import annotations

import itertools
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftd.raft.persistent import HardState
from raftd.storage.disk import Disk, Standing
from raftd.storage.files import RealFiles
from tests.raftd.storage.node import entries, metadata, open_disk


def append(disk: Disk) -> None:
    """Save an entry that needs a new segment."""
    index = disk.last_index + 1
    disk.save(HardState(1), entries(index, index, 1, 3000))


def install(disk: Disk, index: int) -> None:
    path = disk.snapshot_path()
    path.write_bytes(b"state")
    disk.install_snapshot(path, metadata(index))


def compact(disk: Disk) -> None:
    install(disk, disk.last_index)
    disk.compact(disk.last_index)


def restart_the_log(disk: Disk) -> None:
    install(disk, disk.last_index + 5)


@pytest.fixture
def disk(tmp_path, monkeypatch):
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda _: None)
    with closing(open_disk(path=tmp_path / "data")) as disk:
        append(disk)
        append(disk)
        install(disk, 1)
        disk.note_standing(Standing(drained=True))
        yield disk


def find(disk: Disk, pattern: str) -> Path:
    return max(disk.path.rglob(pattern))


@pytest.mark.parametrize("pattern", ["*.seg", "*.snap", "*.meta", "hard-state", "node-id", "peers"])
def test_a_truncated_or_deleted_file_is_listed(disk, pattern):
    path = find(disk, pattern)
    os.truncate(path, 3)
    (loss,) = disk.losses()
    assert loss.startswith((f"{path} has 3 bytes", f"{path} is corrupt"))
    path.unlink()
    assert list(disk.losses()) == [f"{path} is missing"]


def test_only_a_corrupt_standing_is_listed(disk):
    os.truncate(disk.path / "standing", 3)
    assert list(disk.losses()) == [f"{disk.path}/standing is corrupt or was replaced"]
    (disk.path / "standing").unlink()
    assert list(disk.losses()) == []


def test_the_identity_of_another_directory_is_listed(disk, tmp_path):
    open_disk(path=tmp_path / "other").close()
    shutil.copy(tmp_path / "other" / "node-id", disk.path)
    assert list(disk.losses()) == [f"{disk.path}/node-id is corrupt or was replaced"]


@pytest.mark.parametrize("pattern", ["*.seg", "hard-state"])
def test_an_open_file_that_was_replaced_stays_listed_after_later_saves(disk, tmp_path, pattern):
    path = find(disk, pattern)
    shutil.copy(path.rename(tmp_path / "moved"), path)
    for _ in range(2):
        assert list(disk.losses()) == [f"{path} was replaced"]
        append(disk)


def interrupt(monkeypatch, names, action) -> None:
    """Call `action` before and after these calls of `RealFiles`, except for its own calls."""
    is_running = False

    def act():
        nonlocal is_running
        if not is_running:
            is_running = True
            action()
            is_running = False

    def interrupted(call):
        def run(*arguments):
            act()
            result = call(*arguments)
            act()
            return result

        return run

    for name in names:
        monkeypatch.setattr(RealFiles, name, interrupted(getattr(RealFiles, name)))


@pytest.mark.parametrize("change", [append, compact, restart_the_log])
def test_nothing_is_listed_in_the_middle_of_the_nodes_own_change(disk, monkeypatch, change):
    results = []
    with monkeypatch.context() as patch:
        interrupt(patch, ["close", "rename", "unlink"], lambda: results.append([*disk.losses()]))
        change(disk)
    assert results
    assert not any(results)


@pytest.mark.parametrize("change", [append, compact, restart_the_log])
def test_nothing_is_listed_if_the_node_changes_its_files_during_the_check(
    disk, monkeypatch, change
):
    calls_left = 0

    def change_once():
        nonlocal calls_left
        calls_left -= 1
        if calls_left == 0:
            change(disk)

    for position in itertools.count(1):
        compact(disk)
        append(disk)
        calls_left = position
        with monkeypatch.context() as patch:
            interrupt(patch, ["is_at", "size"], change_once)
            assert list(disk.losses()) == [], position
        if calls_left > 0:
            break
    assert position > 10


def test_a_segment_is_not_listed_because_the_next_one_has_just_been_opened(disk, monkeypatch):
    def compare_with_the_next_segment(_files, _handle, path):
        monkeypatch.setattr(RealFiles, "is_at", is_at)
        append(disk)
        return is_at(disk._files, disk._wal._handle, path)

    is_at = RealFiles.is_at
    monkeypatch.setattr(RealFiles, "is_at", compare_with_the_next_segment)
    assert list(disk.losses()) == []
