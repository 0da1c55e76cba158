"""raftd.daemon: how a node stops, and whether its data can be trusted afterwards."""

from __future__ import annotations

import errno
import logging
import os
import resource
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from raftd.config.config import Config
from raftd.daemon import daemon, process
from raftd.exit_status import ExitStatus
from raftd.raft.persistent import HardState
from raftd.state_machine.kv.commands import Put, encode
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from raftd.storage import document
from raftd.storage.directory import NodeDocument
from raftd.storage.disk import Disk
from raftd.storage.files import REAL_FILES
from tests.raftd.storage.node import entry
from tests.support.config_file import ALONE, loaded

Life = Callable[[Disk, SqliteState], object]


@pytest.fixture
def config(tmp_path: Path) -> Config:
    text = f'name = "node1"\ndata_dir = "{tmp_path}/data"\nsocket = "{tmp_path}/socket"\n'
    return loaded(tmp_path / "raftd.toml", text + ALONE)


@pytest.fixture
def run(config: Config, monkeypatch: pytest.MonkeyPatch) -> Callable[[Life], int]:
    """Run the daemon with another function instead of its event loop."""
    monkeypatch.setattr(process, "settle_memory", lambda: None)

    def run(life: Life) -> int:
        def instead(_: object, __: Config, disk: Disk, store: SqliteState, *___, clock) -> None:
            life(disk, store)

        monkeypatch.setattr(trio, "run", instead)
        return daemon.run(config)

    return run


def idle(_: Disk, __: SqliteState) -> None:
    pass


def fill(disk: Disk, store: SqliteState) -> None:
    body = encode(Put(b"a", b"1" * 10_000))
    disk.save(HardState(1), [entry(1, 1, body)])
    store.apply([Committed(1, 1, 0, body)])


def is_closed(config: Config) -> bool:
    """Whether the directory was closed cleanly."""
    found = document.read(REAL_FILES, config.data_dir / "node-id", "node-id", NodeDocument)
    assert found is not None
    return found.closed is not None


def test_a_state_that_cannot_be_synced_is_deleted_and_ends_the_node(
    config: Config,
    run: Callable[[Life], int],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """After a failed fsync, unsynced data still looks durable to the next one (pitfall 65)."""
    fsync = os.fsync

    def fail(handle: int) -> None:
        if Path(f"/proc/self/fd/{handle}").readlink().name == "kv.db":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        fsync(handle)

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        assert run(fill) == ExitStatus.IO_FAILED
    assert not (config.data_dir / "state" / "kv.db").exists()
    said = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert len(said) == 1
    assert "cannot sync" in said[0].getMessage()
    assert said[0].exc_info is None
    found: list[int] = []
    assert run(lambda _, store: found.append(store.last_applied)) == ExitStatus.OK
    assert found == [0]
    assert is_closed(config)


@pytest.mark.system
@pytest.mark.parametrize(
    ("number", "status"),
    [
        (errno.EDQUOT, ExitStatus.TRY_AGAIN),
        (errno.EMFILE, ExitStatus.TRY_AGAIN),
        (errno.EIO, ExitStatus.IO_FAILED),
    ],
)
def test_a_snapshot_that_cannot_be_copied_ends_the_node_with_a_message(
    number: int,
    status: int,
    run: Callable[[Life], int],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    def life(disk: Disk, store: SqliteState) -> None:
        path = disk.snapshot_path()
        store.snapshot(path)
        monkeypatch.setattr(shutil, "copyfile", fail)
        store.restore(path)

    monkeypatch.setattr(daemon, "PAUSE_WITHOUT_SPACE", 0)
    assert run(life) == status
    said = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert len(said) == 1
    assert f"kv.db.new: {os.strerror(number)}" in said[0].getMessage()
    assert said[0].exc_info is None


@pytest.mark.parametrize(
    ("hard", "connections"),
    [(200, 84), (1500, 734), (2079, 1023), (2080, 1024), (resource.RLIM_INFINITY, 1024)],
)
def test_the_limit_of_open_files_also_limits_connections(
    hard: int,
    connections: int,
    config: Config,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Otherwise, clients that only connect could end the node."""
    seen: list[Config] = []
    monkeypatch.setattr(process, "settle_memory", lambda: None)
    monkeypatch.setattr(resource, "getrlimit", lambda _: (100, hard))
    monkeypatch.setattr(resource, "setrlimit", lambda *_: None)
    monkeypatch.setattr(trio, "run", lambda _, config, *__, clock: seen.append(config))
    assert daemon.run(config) == ExitStatus.OK
    assert seen[0].limits.connections == connections
    said = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert len(said) == (connections < 1024)
