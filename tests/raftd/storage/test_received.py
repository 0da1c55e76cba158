"""Snapshots that the leader sends in pieces."""

from __future__ import annotations

import errno
import hashlib
from pathlib import Path

import pytest

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage.disk import Disk, DiskFull, SnapshotRejected, StorageFailed
from raftd.storage.received import Received
from tests.raftd.storage.node import INITIAL, open_disk
from tests.raftd.storage.simulation import DATA, SimulatedFiles

STATE = bytes(range(256)) * 8


def snapshot(index: int = 9, data: bytes = STATE) -> SnapshotMetadata:
    return SnapshotMetadata(index, 1, INITIAL, len(data), hashlib.sha256(data).hexdigest())


def left_over(files: SimulatedFiles) -> list[str]:
    return [name for name in files.listdir(DATA / "snapshots") if ".tmp" in name]


class Verified:
    """A state machine that refuses the snapshots up to an index in `bad`."""

    def __init__(self) -> None:
        self.seen: list[int] = []
        self.bad: set[int] = set()

    def __call__(self, path: Path, index: int) -> None:
        self.seen.append(index)
        if index in self.bad:
            raise SnapshotRejected("no state")


@pytest.fixture
def files() -> SimulatedFiles:
    return SimulatedFiles()


@pytest.fixture
def disk(files: SimulatedFiles) -> Disk:
    return open_disk(files)


@pytest.fixture
def verified() -> Verified:
    return Verified()


@pytest.fixture
def received(disk: Disk, verified: Verified) -> Received:
    return Received(disk, verified)


def test_only_the_next_piece_is_accepted(
    files: SimulatedFiles, disk: Disk, received: Received, verified: Verified
) -> None:
    assert received.write(snapshot(), 0, STATE[:1000]) == 1000
    assert received.write(snapshot(), 0, STATE[:1000]) == 1000, "a repeated piece"
    assert received.write(snapshot(), 1500, STATE[1500:]) == 1000, "one is missing before it"
    assert verified.seen == []
    assert received.write(snapshot(), 1000, STATE[1000:]) == len(STATE)
    assert received.write(snapshot(), 1000, STATE[1000:]) == len(STATE)
    assert verified.seen == [9]
    received.install(snapshot())
    received.install(snapshot())
    assert disk.snapshot == snapshot()
    assert disk.read_snapshot(0, len(STATE)) == STATE
    assert not left_over(files)


def test_a_corrupt_snapshot_must_be_sent_again(
    files: SimulatedFiles, received: Received, verified: Verified
) -> None:
    received.write(snapshot(), 0, b"x" * 1000)
    with pytest.raises(SnapshotRejected, match="SHA-256"):
        received.write(snapshot(), 1000, STATE[1000:])
    assert (received.size, verified.seen, left_over(files)) == (0, [], [])
    verified.bad = {9}
    with pytest.raises(SnapshotRejected, match="no state"):
        received.write(snapshot(), 0, STATE)
    assert (received.size, left_over(files)) == (0, [])
    verified.bad = set()
    assert received.write(snapshot(), 0, STATE) == len(STATE)


def test_another_snapshot_replaces_an_incomplete_one(
    files: SimulatedFiles, received: Received
) -> None:
    received.write(snapshot(), 0, STATE[:1000])
    assert received.write(snapshot(12), 1000, STATE[1000:]) == 0
    assert received.write(snapshot(12), 0, STATE) == len(STATE)
    received.write(snapshot(15), 0, STATE[:1000])
    assert len(left_over(files)) == 2
    received.discard_others([snapshot(12)])
    assert len(left_over(files)) == 2
    received.discard_others([])
    assert len(left_over(files)) == 1
    assert received.size == 1000


def test_without_space_the_piece_must_be_sent_again(
    files: SimulatedFiles, received: Received
) -> None:
    received.write(snapshot(), 0, STATE[:1000])
    files.capacity = files.used() + 10
    with pytest.raises(OSError, match="No space"):
        received.write(snapshot(), 1000, STATE[1000:])
    assert received.size == 1000
    files.capacity = None
    assert received.write(snapshot(), 1000, STATE[1000:]) == len(STATE)
    files.capacity = files.used()
    with pytest.raises(DiskFull):
        received.install(snapshot())
    files.capacity = None
    received.install(snapshot())


def test_after_a_failed_sync_all_calls_fail(
    files: SimulatedFiles, disk: Disk, received: Received
) -> None:
    files.failing_syncs = 1
    with pytest.raises(StorageFailed) as raised:
        received.write(snapshot(), 0, STATE)
    assert raised.value.errno == errno.EIO
    with pytest.raises(StorageFailed):
        disk.save(None, [])
