"""Makes each system call of each operation of `Disk` fail in turn.

An operation that returns is durable. After DiskFull, nothing has changed, and the operation can be
repeated. After any other error, the disk refuses all changes. No error leaves a file open.
"""

from __future__ import annotations

import errno
import os

import pytest

from raftd.raft.log import EntryType
from raftd.raft.persistent import HardState
from raftd.storage.disk import Disk, DiskFull, Standing, StorageFailed
from raftd.wire import record
from tests.raftd.storage.node import entries, metadata, open_disk, whole_log
from tests.raftd.storage.simulation import DATA, SimulatedFiles

RECEIVED = DATA / "snapshots" / "received.tmp"
FEATURES = record.decode(record.encode(4, 1, EntryType.FEATURES, b"\1", 0))


def write_snapshot(disk: Disk):
    """Write the file as a state machine does, without any fault."""
    files = disk._files
    if files.size(RECEIVED) is None:
        fault, files.before_change = files.before_change, None
        files.put(RECEIVED, b"a newer state")
        files.before_change = fault
    return RECEIVED


def save_in_the_spare(disk: Disk) -> None:
    disk.prepare_spare()
    disk.save(None, entries(4, 4, 1, 2000))


OPERATIONS = {
    "vote": lambda disk: disk.save(HardState(2, "b"), []),
    "append": lambda disk: disk.save(None, entries(4, 5)),
    "append to a new segment": lambda disk: disk.save(None, entries(4, 4, 1, 2000)),
    "append to the spare": save_in_the_spare,
    "append a newer type": lambda disk: disk.save(None, [FEATURES]),
    "raise the format": lambda disk: disk.raise_format(3),
    "remember a peer": lambda disk: disk.remember_peer("b", bytes(16), 7),
    "note the standing": lambda disk: disk.note_standing(Standing(drained=True)),
    "adopt": lambda disk: disk.adopt_snapshot(write_snapshot(disk), metadata(3)),
    "install": lambda disk: disk.install_snapshot(write_snapshot(disk), metadata(9)),
    "compact": lambda disk: disk.compact(2),
}


@pytest.fixture(scope="module")
def stopped() -> SimulatedFiles:
    """A directory with three segments, and a snapshot that covers two of them."""
    files = SimulatedFiles()
    disk = open_disk(files)
    for index in range(1, 4):
        disk.save(HardState(1), entries(index, index, 1, 2000))
    disk.adopt_snapshot(write_snapshot(disk), metadata(2))
    return files


def describe(disk: Disk) -> dict[str, object]:
    return {
        "hard state": disk._hard_state.value,
        "log": [entry for entry in whole_log(disk) if entry.index > 2],
        "last index": disk.last_index,
        "snapshot": disk.snapshot,
        "peers": dict(disk.known_peers),
        "standing": disk.standing,
    }


def after_a_power_cut(files: SimulatedFiles) -> Disk:
    """Open the directory without any of the changes that were not synced."""
    return open_disk(SimulatedFiles(next(files.power_cuts(files.dice))))


def fail_once(files: SimulatedFiles, position: int, number: int) -> None:
    """Let the call that would get this position in `files.calls` fail with the error `number`."""

    def fail(_: SimulatedFiles) -> None:
        if len(files.calls) == position:
            files.before_change = None
            raise OSError(number, os.strerror(number))

    files.calls.clear()
    files.before_change = fail


class Undisturbed:
    """The calls and the effect of an operation that has no fault."""

    def __init__(self, stopped: SimulatedFiles, name: str) -> None:
        files = stopped.killed()
        disk = open_disk(files)
        self.before = describe(disk)
        files.calls.clear()
        OPERATIONS[name](disk)
        self.calls = files.calls[2:] if name in {"adopt", "install"} else files.calls[:]
        self.skipped = len(files.calls) - len(self.calls)
        """The calls of `write_snapshot`, which never fail."""
        self.after = describe(disk)
        self.format = disk.document.format
        self._first_index = disk.first_index
        self.check_is_durable(files, disk)

    def check_is_durable(self, files: SimulatedFiles, disk: Disk) -> None:
        again = after_a_power_cut(files)
        assert describe(again) == describe(disk) == self.after
        assert again.document.format == disk.document.format == self.format
        assert again.first_index == self._first_index


@pytest.mark.parametrize("name", OPERATIONS)
def test_after_any_failed_call_the_disk_refuses_changes_and_can_be_opened_again(stopped, name):
    expected = Undisturbed(stopped, name)
    for position, call in enumerate(expected.calls, expected.skipped):
        files = stopped.killed()
        disk = open_disk(files)
        fail_once(files, position, errno.EIO)
        with pytest.raises(StorageFailed, match="Input/output error"):
            OPERATIONS[name](disk)
        with pytest.raises(StorageFailed):
            disk.save(None, [])
        disk.close()
        assert len(files.calls) == position, f"the disk was changed after a failed {call}"
        assert files.handles == {}, call
        again = open_disk(files)
        assert describe(again) in (expected.before, expected.after), call
        if FEATURES in whole_log(again):
            assert again.document.format == 2, call


def needs_space(call: str) -> bool:
    """Return whether the node must keep running if this call finds the disk full."""
    verb, name, *_ = call.split()
    if verb == "write":
        return True
    return verb in {"create", "sync"} and name.endswith(".tmp")


@pytest.mark.parametrize("name", OPERATIONS)
def test_a_full_disk_changes_nothing_and_the_operation_can_be_repeated(stopped, name):
    expected = Undisturbed(stopped, name)
    calls = enumerate(expected.calls, expected.skipped)
    for position, call in calls:
        is_seal = call.startswith("write 00000003") and "rename new.tmp" in str(expected.calls)
        if is_seal or not needs_space(call):
            continue
        files = stopped.killed()
        disk = open_disk(files)
        fail_once(files, position, errno.ENOSPC)
        try:
            OPERATIONS[name](disk)
        except DiskFull:
            assert describe(disk) == expected.before, call
            assert {path for path in files.seen if path.suffix == ".tmp"} <= {RECEIVED}, call
            OPERATIONS[name](disk)
        expected.check_is_durable(files, disk)
        disk.close()
        assert files.handles == {}, call


def test_an_entry_of_a_newer_type_raises_the_format_and_nothing_lowers_it(stopped):
    disk = open_disk(stopped.killed())
    disk.save(None, entries(4, 4))
    assert disk.document.format == 1
    disk.save(None, [FEATURES, *entries(5, 5)])
    assert disk.document.format == 2
    disk.raise_format(4)
    disk.raise_format(3)
    disk.save(None, [FEATURES])
    assert disk.document.format == 4


@pytest.mark.parametrize("is_new", [True, False])
def test_a_start_that_fails_at_any_call_leaves_no_file_open_and_can_be_repeated(stopped, is_new):
    original = SimulatedFiles() if is_new else stopped
    files = original.killed()
    expected = describe(open_disk(files))
    for position, call in enumerate(files.calls):
        failing = original.killed()
        fail_once(failing, position, errno.EIO)
        with pytest.raises(StorageFailed):
            open_disk(failing)
        assert failing.handles == {}, call
        assert describe(open_disk(failing)) == expected, call
