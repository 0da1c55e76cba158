"""How the daemon ends when it cannot start."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path

import pytest

from raftd.config.config import Config
from raftd.daemon import daemon
from raftd.exit_status import ExitStatus
from raftd.offline.stopped import new_identity, seed
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.state_machine.kv.commands import Put, encode
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from raftd.storage.files import REAL_FILES


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return Config(
        name="n1",
        source=tmp_path / "raftd.toml",
        listen="tcp://127.0.0.1:1",
        advertise="tcp://127.0.0.1:1",
        data_dir=tmp_path / "data",
        socket=tmp_path / "socket",
        members={"n1": "tcp://127.0.0.1:1"},
    )


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """Create a snapshot up to entry 2."""
    store = SqliteState(tmp_path / "other")
    store.apply([Committed(1, 1, 0, None), Committed(2, 1, 0, encode(Put(b"key", b"value")))])
    store.snapshot(tmp_path / "snapshot")
    store.close()
    return tmp_path / "snapshot"


def begin_with(config: Config, snapshot: Path, index: int) -> None:
    """Create a node that has only this snapshot."""
    config.data_dir.mkdir()
    members = Configuration(("n1",), addresses=dict(config.members))
    metadata = SnapshotMetadata(index, 1, members)
    identity = new_identity(REAL_FILES, "n1", b"cluster-of-tests")
    seed(REAL_FILES, config.data_dir, identity, metadata, snapshot.rename)


@pytest.mark.parametrize("index", [2, 3], ids=["garbage", "too old"])
def test_an_invalid_snapshot_is_reported_as_damage(
    config: Config, snapshot: Path, index: int, caplog: pytest.LogCaptureFixture
) -> None:
    if index == 2:
        snapshot.write_bytes(b"no database")
    begin_with(config, snapshot, index)
    assert daemon.run(config) == ExitStatus.DAMAGED
    (line,) = [each for each in caplog.records if each.levelname == "CRITICAL"]
    assert str(config.data_dir / "snapshots") in line.getMessage()
    assert line.exc_info is None


@pytest.mark.system
@pytest.mark.parametrize(
    ("number", "status"),
    [
        (errno.ENOSPC, ExitStatus.TRY_AGAIN),
        (errno.EDQUOT, ExitStatus.TRY_AGAIN),
        (errno.EIO, ExitStatus.IO_FAILED),
    ],
)
def test_a_snapshot_that_cannot_be_copied_at_the_start_ends_the_node(
    config: Config,
    snapshot: Path,
    number: int,
    status: ExitStatus,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    begin_with(config, snapshot, 2)

    def fail(source: Path, target: Path) -> None:
        raise OSError(number, "it cannot be done", str(source))

    monkeypatch.setattr(shutil, "copyfile", fail)
    monkeypatch.setattr(daemon, "PAUSE_WITHOUT_SPACE", 0)
    assert daemon.run(config) == status
    (line,) = [each for each in caplog.records if each.levelname == "CRITICAL"]
    assert "cannot copy the snapshot" in line.getMessage()
    assert line.exc_info is None
