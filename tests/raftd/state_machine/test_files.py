"""The state's database file: corruption, restarts, snapshots and invalid snapshots."""

from __future__ import annotations

import errno
import logging
import os
import shutil
import sqlite3
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftd.state_machine import database, features, formats
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.commands import Get, Put, Range
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed, StateLost
from tests.raftd.state_machine.numbered_keys import fill, items, numbered

Maker = Callable[[Path], object]


def contents(path: Path) -> tuple[int, list[tuple[bytes, int]]]:
    """Index and keys of a snapshot, as any SQLite client sees them."""
    with sqlite3.connect(path) as connection:
        (index,) = connection.execute("SELECT last_applied_index FROM position").fetchone()
        found = connection.execute("SELECT key, event >> 16 FROM items ORDER BY key").fetchall()
    connection.close()
    return index, found


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """A good snapshot of a hundred keys."""
    store = SqliteState(tmp_path / "origin")
    fill(store, 100)
    path = tmp_path / "good.snapshot"
    store.snapshot(path)
    store.close()
    return path


def test_the_state_survives_a_restart(tmp_path: Path) -> None:
    store = SqliteState(tmp_path / "new" / "state")
    fill(store, 10)
    store.close()
    store = SqliteState(tmp_path / "new" / "state")
    assert (store.last_applied, store.last_applied_term) == (10, 2)
    fill(store, 1)
    assert len(items(store, Range(b""))) == 11
    store.close()
    store.close()


def files_of_a_killed_store(tmp_path: Path) -> Path:
    """Main file with fifty entries, and a write-ahead log with fifty more."""
    store = SqliteState(tmp_path / "killed")
    fill(store, 50)
    store._writer.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    for _ in range(5):
        fill(store, 10)
    copy = tmp_path / "left"
    shutil.copytree(tmp_path / "killed", copy)
    store.close()
    return copy


def test_a_torn_write_ahead_log_gives_an_earlier_whole_state(tmp_path: Path) -> None:
    left = files_of_a_killed_store(tmp_path)
    log = (left / "kv.db-wal").read_bytes()
    seen = set()
    for length in range(0, len(log), len(log) // 40):
        (left / "kv.db-wal").write_bytes(log[:length])
        copy = tmp_path / f"cut-{length}"
        shutil.copytree(left, copy)
        store = SqliteState(copy)
        found = [(item.key, item.modified) for item in items(store, Range(b""))]
        assert found == numbered(1, store.last_applied)
        seen.add(store.last_applied)
        store.close()
    assert len(seen) > 3


@pytest.mark.parametrize("where", [0, 0.01, 0.3, 0.5, 0.9, 0.999])
def test_a_truncated_file_is_recreated(
    tmp_path: Path, where: float, caplog: pytest.LogCaptureFixture
) -> None:
    """pitfall 91"""
    store = SqliteState(tmp_path)
    fill(store, 500)
    store.close()
    data = (tmp_path / "kv.db").read_bytes()
    (tmp_path / "kv.db").write_bytes(data[: int(len(data) * where)])
    with caplog.at_level(logging.WARNING, "raftd.state"):
        store = SqliteState(tmp_path)
    assert store.last_applied == 0
    assert "rebuilding it from the snapshot and the log" in caplog.text
    fill(store, 3)
    assert len(items(store, Range(b""))) == 3
    store.close()


def other_tables(path: Path) -> None:
    with sqlite3.connect(path) as connection:
        connection.execute(f"PRAGMA application_id = {formats.APPLICATION_ID}")
        connection.execute(f"PRAGMA user_version = {formats.INITIAL}")
        connection.execute("CREATE TABLE stranger (x)")
    connection.close()


def foreign(path: Path) -> None:
    with sqlite3.connect(path) as connection:
        connection.execute("CREATE TABLE stranger (x)")
    connection.close()


def changed(statement: str) -> Maker:
    def make(path: Path) -> None:
        database.open_writer(path, KeyValueTables()).close()
        with sqlite3.connect(path) as connection:
            connection.execute(statement)
            connection.execute("PRAGMA journal_mode = DELETE")
        connection.close()

    return make


def broken_page(path: Path) -> None:
    store = SqliteState(path.parent / "donor")
    fill(store, 500)
    store.snapshot(path)
    store.close()
    data = bytearray(path.read_bytes())
    size = database.PAGE_BYTES
    data[size * 9 : size * 10] = b"\xa5" * size  # behind the first page of each table
    path.write_bytes(data)


OTHER_FORMATS = {
    "foreign": foreign,
    "other tables": other_tables,
    "newer": changed("PRAGMA user_version = 99"),
    "trigger": changed(
        "CREATE TRIGGER t AFTER INSERT ON items BEGIN DELETE FROM items; END",
    ),
}
NO_DATABASES: dict[str, Maker] = {
    "empty": lambda path: path.write_bytes(b""),
    "zeros": lambda path: path.write_bytes(bytes(8192)),
    "text": lambda path: path.write_bytes(b"hello world\n" * 1000),
    "header only": lambda path: path.write_bytes(b"SQLite format 3\0" + b"\xff" * 5000),
    "no position": changed("DELETE FROM position"),
    "negative": changed("UPDATE position SET last_applied_index = -1"),
    "begins later than it ends": changed("UPDATE position SET began_at = 2000"),
    "broken page": broken_page,
}
BROKEN_AT_ONCE = {name: make for name, make in NO_DATABASES.items() if name != "broken page"}


@pytest.mark.parametrize("make", BROKEN_AT_ONCE.values(), ids=BROKEN_AT_ONCE)
def test_a_file_that_is_not_a_database_is_recreated(
    tmp_path: Path, make: Maker, caplog: pytest.LogCaptureFixture
) -> None:
    """pitfall 77"""
    state = tmp_path / "state"
    state.mkdir()
    make(state / "kv.db")
    (state / "kv.db-wal").write_bytes(b"garbage" * 1000)
    (state / "kv.db-shm").write_bytes(b"garbage" * 1000)
    with caplog.at_level(logging.WARNING, "raftd.state"):
        store = SqliteState(state)
    assert store.last_applied == 0
    assert "kv.db is corrupt" in caplog.text
    fill(store, 3)
    store.close()
    store = SqliteState(state)
    assert store.last_applied == 3
    store.close()


@pytest.mark.parametrize("make", OTHER_FORMATS.values(), ids=OTHER_FORMATS)
def test_another_format_is_refused_and_left_alone(tmp_path: Path, make: Maker) -> None:
    file = tmp_path / "kv.db"
    make(file)
    before = file.read_bytes()
    with pytest.raises(features.NotSupported, match=r"which has .*format"):
        SqliteState(tmp_path)
    assert list(tmp_path.iterdir()) == [file]
    store = SqliteState(tmp_path / "other")
    fill(store, 7)
    for use in (store.verify, store.restore):
        with pytest.raises(features.NotSupported, match=str(file)):
            use(file)
    assert len(items(store, Range(b""))) == 7
    store.close()
    assert file.read_bytes() == before


def test_a_check_finds_a_corrupt_page_and_the_next_start_recreates_the_state(
    tmp_path: Path,
) -> None:
    """A start does not read the whole file."""
    broken_page(tmp_path / "kv.db")
    store = SqliteState(tmp_path)
    assert store.last_applied == 500
    before = (tmp_path / "kv.db").read_bytes()
    with pytest.raises(StateLost, match="It was discarded; the next start rebuilds it") as raised:
        store.check()
    assert raised.value.errno == errno.EBADMSG
    store.close()
    # Only a start whose log and snapshot are intact opens the state, and deletes the old one.
    assert (tmp_path / "kv.db.discarded").read_bytes() == before
    store = SqliteState(tmp_path)
    assert not list(tmp_path.glob("*discarded*"))
    assert store.last_applied == 0
    store.check()
    store.close()


def test_a_read_of_a_corrupt_page_discards_the_state(tmp_path: Path) -> None:
    broken_page(tmp_path / "kv.db")
    store = SqliteState(tmp_path)
    with pytest.raises(StateLost, match="the state is corrupt"):
        store.read(commands.encode(Range(b"")))
    assert not (tmp_path / "kv.db").exists()
    store.close()
    assert not (tmp_path / "kv.db").exists()


def test_a_snapshot_of_a_corrupt_page_discards_the_state(tmp_path: Path) -> None:
    (tmp_path / "state").mkdir()
    broken_page(tmp_path / "state" / "kv.db")
    store = SqliteState(tmp_path / "state")
    with pytest.raises(StateLost, match="the state is corrupt"):
        store.snapshot(tmp_path / "snapshot")
    assert not (tmp_path / "state" / "kv.db").exists()
    assert not (tmp_path / "snapshot").exists()
    store.close()


@pytest.mark.parametrize("make", NO_DATABASES.values(), ids=NO_DATABASES)
def test_restoring_an_invalid_snapshot_changes_nothing(tmp_path: Path, make: Maker) -> None:
    """pitfall 53, pitfall 61"""
    bad = tmp_path / "bad.snapshot"
    make(bad)
    store = SqliteState(tmp_path / "state")
    fill(store, 7)
    with pytest.raises(ValueError, match="not a snapshot"):
        store.restore(bad)
    assert store.last_applied == 7
    assert len(items(store, Range(b""))) == 7
    fill(store, 1)
    store.close()
    assert [path.name for path in (tmp_path / "state").iterdir()] == ["kv.db"]


def test_a_snapshot_that_is_corrupted_while_it_is_copied_is_not_restored(tmp_path, monkeypatch):
    with closing(SqliteState(tmp_path / "state")) as store:
        store.snapshot(tmp_path / "snapshot")
        fill(store, 7)
        monkeypatch.setattr(
            shutil, "copyfile", lambda old, new: new.write_bytes(old.read_bytes()[:-1])
        )
        with pytest.raises(ValueError, match="not a snapshot"):
            store.restore(tmp_path / "snapshot")
        assert len(items(store, Range(b""))) == 7


def test_restoring_a_missing_file_or_a_directory_is_refused(tmp_path: Path) -> None:
    store = SqliteState(tmp_path / "state")
    for path in (tmp_path / "missing", tmp_path):
        with pytest.raises(ValueError, match="not a snapshot"):
            store.restore(path)
    store.close()


def test_every_truncation_of_a_snapshot_is_refused(tmp_path: Path, snapshot: Path) -> None:
    """pitfall 61"""
    data = snapshot.read_bytes()
    store = SqliteState(tmp_path / "state")
    for length in {*range(0, len(data), 1021), len(data) - 1}:
        snapshot.write_bytes(data[:length])
        with pytest.raises(ValueError, match="not a snapshot"):
            store.restore(snapshot)
    snapshot.write_bytes(data)
    store.restore(snapshot)
    assert store.last_applied == 100
    store.close()


def test_a_snapshot_is_one_plain_sqlite_file(tmp_path: Path, snapshot: Path) -> None:
    names = {path.name for path in tmp_path.iterdir()}
    assert names == {"origin", "good.snapshot"}
    assert snapshot.read_bytes()[18:20] == b"\x01\x01", "1: rollback journal, no WAL (file format)"
    assert contents(snapshot) == (100, numbered(1, 100))


def test_restore_replaces_everything(tmp_path: Path, snapshot: Path) -> None:
    store = SqliteState(tmp_path / "state")
    fill(store, 300)
    store.apply([Committed(301, 2, 0, commands.encode(Put(b"only here", b"")))])
    assert len(items(store, Get(b"only here"))) == 1
    store.restore(snapshot)
    assert (store.last_applied, store.last_applied_term) == (100, 2)
    assert items(store, Get(b"only here")) == ()
    fill(store, 5)
    assert len(items(store, Range(b""))) == 105
    store.close()
    store = SqliteState(tmp_path / "state")
    assert store.last_applied == 105
    store.close()
    assert contents(snapshot)[0] == 100, "the snapshot itself is left as it was"


def test_restoring_an_empty_snapshot_empties_the_state(tmp_path: Path) -> None:
    store = SqliteState(tmp_path / "state")
    assert store.snapshot(tmp_path / "empty") == 0
    fill(store, 5)
    store.restore(tmp_path / "empty")
    assert (store.last_applied, items(store, Range(b""))) == (0, ())
    store.close()


def test_leftovers_of_a_crash_do_no_harm(tmp_path: Path) -> None:
    """pitfall 60"""
    store = SqliteState(tmp_path)
    fill(store, 5)
    store.close()
    for suffix in ("", "-wal", "-shm", "-journal"):
        (tmp_path / f"kv.db.new{suffix}").write_bytes(b"half a file")
    store = SqliteState(tmp_path)
    assert store.last_applied == 5
    assert not list(tmp_path.glob("kv.db.new*"))
    store.close()


def test_a_snapshot_never_overwrites(tmp_path: Path) -> None:
    store = SqliteState(tmp_path / "state")
    (tmp_path / "taken").write_bytes(b"precious")
    with pytest.raises(FileExistsError):
        store.snapshot(tmp_path / "taken")
    assert (tmp_path / "taken").read_bytes() == b"precious"
    with pytest.raises(OSError, match=r"No such file or directory: .*no such directory"):
        store.snapshot(tmp_path / "no such directory" / "snapshot")
    store.close()


class Interrupted(SqliteState):
    """Does something else each time SQLite asks, in the middle of a snapshot, whether to go on."""

    looks = 0

    def _must_stop(self) -> bool:
        self.looks += 1
        if self.looks == 3:
            self.meanwhile()
        return super()._must_stop()

    def meanwhile(self) -> None:
        raise NotImplementedError


def test_entries_that_are_applied_during_a_snapshot_are_not_in_it(tmp_path: Path) -> None:
    """pitfall 62: the snapshot is the state at its start, and the writer is not held up."""

    class Writing(Interrupted):
        def meanwhile(self) -> None:
            for _ in range(30):
                fill(self, 100)

    store = Writing(tmp_path / "state")
    fill(store, 20_000)
    assert store.snapshot(tmp_path / "snapshot") == 20_000
    assert store.looks >= 3
    assert store.last_applied == 23_000
    assert contents(tmp_path / "snapshot") == (20_000, numbered(1, 20_000))
    store.close()


def test_closing_during_a_snapshot(tmp_path: Path) -> None:
    """pitfall 58"""

    class Closing(Interrupted):
        def meanwhile(self) -> None:
            self.close()

    store = Closing(tmp_path / "state")
    fill(store, 20_000)
    with pytest.raises(OSError, match="interrupted"):
        store.snapshot(tmp_path / "snapshot")
    assert not (tmp_path / "snapshot").exists()
    store = Closing(tmp_path / "state")
    assert store.last_applied == 20_000
    store.close()


@pytest.mark.long
def test_during_a_restore_readers_see_the_old_or_the_new_state(
    tmp_path: Path, snapshot: Path
) -> None:
    store = SqliteState(tmp_path / "state")
    fill(store, 300)
    stop = threading.Event()
    seen: set[tuple[int, int]] = set()
    failures: list[BaseException] = []

    def watch() -> None:
        try:
            while not stop.is_set():
                found = queries.decode_items(store.read(commands.encode(Range(b""))))
                seen.add((found.applied_index, len(found.items)))
        except BaseException as error:
            failures.append(error)

    threads = [threading.Thread(target=watch) for _ in range(4)]
    for thread in threads:
        thread.start()
    for _ in range(10):
        store.restore(snapshot)
        assert len(items(store, Range(b""))) == 100
        fill(store, 200)
        assert len(items(store, Range(b""))) == 300
    stop.set()
    for thread in threads:
        thread.join()
    assert not failures
    assert seen <= {(300, 300), (100, 100)}
    store.close()


def test_reading_after_close_says_so(tmp_path: Path) -> None:
    store = SqliteState(tmp_path)
    store.close()
    with pytest.raises(ValueError, match="closed"):
        store.read(commands.encode(Get(b"a")))


def test_a_directory_in_the_way_is_an_error_and_stays(tmp_path: Path) -> None:
    (tmp_path / "kv.db").mkdir()
    with pytest.raises(OSError, match=r"Is a directory: .*kv\.db$"):
        SqliteState(tmp_path)
    assert (tmp_path / "kv.db").is_dir()


@pytest.mark.parametrize("kind", ["file", "pipe", "link"])
def test_scratch_states_are_deleted(tmp_path: Path, kind: str) -> None:
    """When they are closed, and at the next start if they were not."""
    state, scratch = tmp_path / "state", tmp_path / "state" / "scratch.db"
    store = SqliteState(state)
    fill(store, 3)
    with closing(store.scratch()) as other:
        assert other.last_applied == 0
        fill(other, 1)
        assert store.last_applied == 3
    store.close()
    assert [path.name for path in state.iterdir()] == ["kv.db"]
    (tmp_path / "other").touch()
    match kind:
        case "file":
            scratch.touch()
        case "pipe":
            os.mkfifo(scratch)
        case _:
            scratch.symlink_to(tmp_path / "other")
    SqliteState(state).close()
    assert [path.name for path in state.iterdir()] == ["kv.db"]
    assert (tmp_path / "other").exists()


def test_a_checkpoint_copies_nothing_from_a_log_that_is_reset_under_it(tmp_path, monkeypatch):
    """That is what SQLite's WAL-reset bug needs."""
    store, file = SqliteState(tmp_path), tmp_path / "kv.db"
    fill(store, 100)
    database.checkpoint(file)  # all is copied, so the next commit resets the log
    size, pragma = file.stat().st_size, database._pragma

    def after_a_commit(connection, text):
        fill(store, 500)
        return pragma(connection, text)

    with monkeypatch.context() as patch:
        patch.setattr(database, "_pragma", after_a_commit)
        database.checkpoint(file)
    assert file.stat().st_size == size
    database.checkpoint(file)
    assert file.stat().st_size > size
    store.check()
    store.close()


def test_other_users_cannot_open_and_lock_the_files(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    SqliteState(tmp_path).close()
    assert tmp_path.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("name", ["kv.db", "kv.db-wal"])
def test_a_state_whose_file_was_deleted_opens_no_new_connection(tmp_path, name):
    with closing(SqliteState(tmp_path)) as store:
        fill(store, 3)
        (tmp_path / name).unlink()
        for use in (store.size, store.reader, lambda: store.checkpoint(alone=True)):
            with pytest.raises(OSError, match="deleted or replaced"):
                use()
        assert not (tmp_path / name).exists()


def test_a_quick_read_of_a_corrupt_page_discards_the_state(tmp_path, monkeypatch):
    error = sqlite3.DatabaseError("database disk image is malformed")
    error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    error.sqlite_errorname = "SQLITE_CORRUPT"
    with closing(SqliteState(tmp_path)) as store:
        monkeypatch.setattr(KeyValueTables, "query", Mock(side_effect=error))
        with pytest.raises(StateLost):
            store.read_now(commands.encode(Get(b"k")))
    assert not (tmp_path / "kv.db").exists()
