"""What makes the state durable, and what happens to it when that fails."""

from __future__ import annotations

import errno
import os
import sqlite3
import threading
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftd.state_machine import copies, database, sqlite
from raftd.state_machine.kv.commands import Range
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import StateLost
from tests.raftd.state_machine.numbered_keys import fill, items, numbered


class Syncs:
    """In place of os.fsync, which SQLite does not use: what was synced, and what fails."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, failing: str = "") -> None:
        self.names: list[str] = []
        self._failing = failing
        self._fsync = os.fsync
        monkeypatch.setattr(os, "fsync", self)

    def __call__(self, handle: int) -> None:
        name = Path(f"/proc/self/fd/{handle}").readlink().name
        self.names.append(name)
        if name == self._failing:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        self._fsync(handle)


def fill_until_due(store: SqliteState) -> None:
    batches = 0
    while not store.wants_checkpoint():
        fill(store, 20, size=1000)
        batches += 1
    assert batches > 1


def test_with_checkpoints_the_write_ahead_log_does_not_grow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite's automatic checkpoints are turned off."""
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 1 << 20)
    store = SqliteState(tmp_path)
    for _ in range(5):
        fill_until_due(store)
        store.checkpoint(False)
        fill(store, 1)
        store.checkpoint(True)
    assert (tmp_path / "kv.db-wal").stat().st_size < 2 << 20
    store.close()


def test_a_reader_that_needs_the_write_ahead_log_does_not_cause_one_checkpoint_after_the_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 1 << 20)
    store = SqliteState(tmp_path)
    fill(store, 1)
    reader = sqlite3.connect(tmp_path / "kv.db", isolation_level=None)
    reader.execute("BEGIN")
    reader.execute("SELECT * FROM position").fetchall()
    fill_until_due(store)
    store.checkpoint(True)
    assert not store.wants_checkpoint()
    reader.close()
    store.close()


def test_a_checkpoint_releases_the_space_of_a_large_write_ahead_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = 1 << 16
    monkeypatch.setattr(database, "_WAL_LIMIT", limit)
    with closing(SqliteState(tmp_path)) as store:
        fill(store, 100, size=1000)
        store.checkpoint(False)
        assert (tmp_path / "kv.db-wal").stat().st_size > limit
        store.checkpoint(True)
        assert (tmp_path / "kv.db-wal").stat().st_size <= limit


def test_a_checkpoint_that_has_failed_is_still_due(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 1 << 18)
    with closing(SqliteState(tmp_path)) as store:
        fill_until_due(store)
        full = OSError(errno.ENOSPC, "disk full")
        monkeypatch.setattr(database, "checkpoint", Mock(side_effect=full))
        with pytest.raises(OSError, match="disk full"):
            store.checkpoint(False)
        assert store.wants_checkpoint()


def test_entries_are_applied_during_a_checkpoint(tmp_path: Path) -> None:
    store = SqliteState(tmp_path)
    fill(store, 5000)
    thread = threading.Thread(target=store.checkpoint, args=(False,))
    thread.start()
    for _ in range(200):
        fill(store, 10)
    thread.join()
    store.checkpoint(True)
    assert [(item.key, item.modified) for item in items(store, Range(b""))] == numbered(1, 1000)
    assert store.last_applied == 7000
    store.close()


@pytest.mark.parametrize("failing", ["kv.db", "kv.db-wal"])
def test_a_failed_sync_deletes_the_state(
    failing: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """pitfall 65: the next sync would succeed, although the data exists only in memory."""
    store = SqliteState(tmp_path / "state")
    fill(store, 5)
    with monkeypatch.context() as patch:
        Syncs(patch, failing=failing)
        with pytest.raises(StateLost, match="cannot sync the state") as raised:
            store.checkpoint(False)
    assert raised.value.errno == errno.EIO
    assert not (tmp_path / "state" / "kv.db").exists()
    store.close()
    store = SqliteState(tmp_path / "state")
    assert store.last_applied == 0
    store.close()


def test_a_snapshot_fails_if_the_state_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its pages came from memory, and the disk may never have had them."""
    store = SqliteState(tmp_path / "state")
    fill(store, 5)
    with monkeypatch.context() as patch:
        Syncs(patch, failing="kv.db-wal")
        with pytest.raises(StateLost):
            store.snapshot(tmp_path / "snapshot")
    store.close()


def test_a_restore_durably_removes_the_old_write_ahead_log_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The removal of the old files is synced before the new database gets their name."""
    store = SqliteState(tmp_path / "state")
    store.snapshot(tmp_path / "snapshot")
    fill(store, 5)
    syncs = Syncs(monkeypatch)
    store.restore(tmp_path / "snapshot")
    assert syncs.names == ["kv.db.new", "state", "state", "state"]
    assert store.last_applied == 0
    store.close()


def stored_position(path: Path) -> int:
    """Return the last entry in the file itself, without its write-ahead log."""
    with closing(database.connect(path, mode="ro", immutable=True)) as connection:
        return database.position(connection)[0]


def test_each_phase_of_a_checkpoint_copies_the_write_ahead_log(tmp_path, monkeypatch):
    with closing(SqliteState(tmp_path)) as store:
        syncs = Syncs(monkeypatch)
        fill(store, 5)
        store.checkpoint(False)
        assert (stored_position(tmp_path / "kv.db"), syncs.names) == (5, ["kv.db-wal", "kv.db"])
        fill(store, 5)
        header = (tmp_path / "kv.db-wal").read_bytes()[:32]
        store.checkpoint(True)
        assert stored_position(tmp_path / "kv.db") == 10
        restarted = (tmp_path / "kv.db-wal").read_bytes()[:32]
        assert restarted != header, "otherwise the next commit would sync in the event loop"


def test_closing_syncs_the_state_once_and_releases_its_files(tmp_path, monkeypatch):
    store = SqliteState(tmp_path)
    fill(store, 5)
    assert len(items(store, Range(b""))) == 5
    syncs = Syncs(monkeypatch)
    store.close()
    store.close()
    assert (len(syncs.names), stored_position(tmp_path / "kv.db")) == (2, 5)
    links = [link for link in Path("/proc/self/fd").iterdir() if link.is_symlink()]
    assert not [link for link in links if link.readlink().is_relative_to(tmp_path)]


@pytest.mark.parametrize("durable", [True, False])
def test_only_a_durable_state_is_synced_and_never_by_an_automatic_checkpoint(tmp_path, durable):
    for _ in ("created", "reopened"):
        writer = database.open_writer(tmp_path / "kv.db", KeyValueTables(), durable=durable)
        with closing(writer):
            mode, synchronous, automatic = [
                writer.execute(f"PRAGMA {name}").fetchone()[0]
                for name in ("journal_mode", "synchronous", "wal_autocheckpoint")
            ]
        assert (mode, synchronous, automatic == 0) == ("wal", durable, durable)


def test_a_snapshot_is_synced_as_it_grows_and_stops_after_a_failed_sync(tmp_path, monkeypatch):
    monkeypatch.setattr(copies, "_SYNC_BYTES", 10)
    path = tmp_path / "snapshot"
    synced = []

    def sync(handle):
        synced.append(os.fstat(handle).st_size)
        if len(synced) == 3:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fdatasync", sync)
    syncer = copies.SnapshotSyncer(path, lambda: False)
    for size in (9, 10, 19, 20, 30):
        path.write_bytes(bytes(size))
        assert syncer() == (size == 30)
    assert synced == [10, 20, 30]
    assert copies.SnapshotSyncer(path, lambda: True)()


def test_the_write_ahead_log_shrinks_to_a_lower_limit(tmp_path):
    with closing(SqliteState(tmp_path)) as store:
        fill(store, 300, size=1000)
        wal = tmp_path / "kv.db-wal"
        assert wal.stat().st_size > 300_000
        store.limit_checkpoints(100_000)
        store.checkpoint(alone=True)
        assert wal.stat().st_size <= 100_000
