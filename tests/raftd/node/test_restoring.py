"""Which errors of the state machine reject a snapshot, are retried, or stop the node."""

from errno import EDQUOT, EIO, ENOSPC
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.node.applying import restoring
from raftd.state_machine import features, formats
from raftd.storage.errors import DirectoryDamaged, DiskFull, SnapshotRejected, StorageFailed
from tests.raftd.node.steps import Steps


def test_a_snapshot_is_rejected_unless_it_is_a_state_at_the_expected_index():
    steps = Steps()
    machine = SimpleNamespace(verify=steps.function("verify", 5))
    restoring.check(machine, Path("snapshot"), 5)
    for index in (4, 6):
        with pytest.raises(SnapshotRejected, match="up to entry 5"):
            restoring.check(machine, Path("snapshot"), index)
    steps.errors["verify"] = [ValueError("no database")]
    with pytest.raises(SnapshotRejected, match="no database"):
        restoring.check(machine, Path("snapshot"), 5)


@pytest.mark.parametrize(
    ("found", "raised"), [(2, 2), (None, formats.at_level(features.SUPPORTED))]
)
def test_the_directory_gets_the_format_of_the_snapshot_or_else_the_newest(found, raised):
    calls = []
    machine = SimpleNamespace(format_of=lambda _: found)
    restoring.raise_format(SimpleNamespace(raise_format=calls.append), machine, Path("snapshot"))
    assert calls == [raised]


@pytest.mark.parametrize(
    ("errors", "last_applied", "raised"),
    [
        ([ValueError("no database")], 5, DirectoryDamaged),
        ([OSError(ENOSPC, "")], 5, DiskFull),
        ([OSError(EDQUOT, "")], 5, DiskFull),
        ([OSError(EIO, "")], 5, StorageFailed),
        ([OSError("no number")], 5, StorageFailed),
        ([], 4, DirectoryDamaged),
    ],
)
def test_a_failed_restore_raises_the_matching_storage_error(tmp_path, errors, last_applied, raised):
    steps = Steps()
    steps.errors["restore"] += errors
    machine = SimpleNamespace(restore=steps.function("restore"), last_applied=last_applied)
    with pytest.raises(raised):
        restoring.restore(machine, tmp_path / "snapshot", 5)
