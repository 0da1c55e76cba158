"""If the state's files cannot be used, the error has the right errno and identifies the cause."""

from __future__ import annotations

import errno
import os
import resource
import shutil
import sqlite3
import tempfile
from pathlib import Path

import pytest

from raftd.state_machine.errors import OSErrors, StateError
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import Get, Put, Range
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from tests.raftd.state_machine.limits import limited
from tests.raftd.state_machine.numbered_keys import fill, items
from tests.support.scarce_files import none_left

NOBODY = 65534


def put_much(store: SqliteState) -> None:
    body = commands.encode(Put(b"a", b"x" * (1 << 20)))
    store.apply([Committed(store.last_applied + 1, 1, 0, body)])


@pytest.mark.parametrize("number", [errno.EDQUOT, errno.ENOSPC])
def test_an_exceeded_quota_is_reported_as_a_full_disk(
    number: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite reports only that a write failed, and the file system still has free space."""
    store = SqliteState(tmp_path)
    fill(store, 1)

    def full(**_: object) -> None:
        raise OSError(number, os.strerror(number))

    with limited(resource.RLIMIT_FSIZE, 512 << 10):
        with pytest.raises(StateError, match="disk I/O error") as raised:
            put_much(store)
        assert raised.value.errno == errno.EIO
        monkeypatch.setattr(tempfile, "TemporaryFile", full)
        with pytest.raises(StateError) as raised:
            put_much(store)
    assert raised.value.errno == number
    assert str(raised.value).startswith("disk full")
    assert str(raised.value).endswith(f": {tmp_path}/kv.db")
    put_much(store)
    assert len(items(store, Get(b"a"))) == 1
    store.close()
    assert [path.name for path in tmp_path.iterdir()] == ["kv.db"]


def test_a_lack_of_file_descriptors_is_reported_as_emfile(tmp_path: Path) -> None:
    store = SqliteState(tmp_path)
    fill(store, 1)
    with none_left():
        with pytest.raises(StateError, match="Too many open files: ") as raised:
            items(store, Range(b""))
        assert raised.value.errno == errno.EMFILE
        assert len(store.read_now(commands.encode(Get(b"key000001")))) > 0
    store.close()


def test_a_failure_to_open_an_accessible_file_is_reported_as_emfile(tmp_path: Path) -> None:
    """There were too many open files, and one has been closed meanwhile."""
    error = sqlite3.OperationalError("unable to open database file")
    error.sqlite_errorcode = sqlite3.SQLITE_CANTOPEN
    with pytest.raises(StateError) as raised, OSErrors(tmp_path / "kv.db"):
        raise error
    assert raised.value.errno == errno.EMFILE


@pytest.mark.parametrize("number", [errno.EDQUOT, errno.ENOSPC])
@pytest.mark.parametrize("free_inodes", [0, 1, 2])
def test_a_file_that_cannot_be_created_is_reported_as_a_full_disk(
    number: int, free_inodes: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite has already deleted the files for which there was still an inode."""
    creations = [tempfile.TemporaryFile] * free_inodes

    def create(**options: object) -> object:
        if not creations:
            raise OSError(number, os.strerror(number))
        return creations.pop()(**options)  # type: ignore[call-overload]

    monkeypatch.setattr(tempfile, "TemporaryFile", create)
    error = sqlite3.OperationalError("unable to open database file")
    error.sqlite_errorcode = sqlite3.SQLITE_CANTOPEN
    with pytest.raises(StateError, match="disk full") as raised, OSErrors(tmp_path / "kv.db"):
        raise error
    assert raised.value.errno == number


def test_a_loop_of_symbolic_links_is_reported_with_its_path(tmp_path: Path) -> None:
    (tmp_path / "kv.db").symlink_to(tmp_path / "kv.db")
    with pytest.raises(StateError, match=r"Too many levels of symbolic links: .*/kv\.db$"):
        SqliteState(tmp_path)


@pytest.mark.parametrize("suffix", ["", "-wal"])
def test_a_file_of_another_user_is_reported_with_its_path(suffix: str, tmp_path: Path) -> None:
    """SQLite opens what it may only read, and fails at the first write."""
    if os.geteuid() != 0:
        pytest.skip("only root can make one")
    place = Path(tempfile.mkdtemp())
    try:
        store = SqliteState(place)
        fill(store, 1)
        shutil.copytree(place, place / "left", ignore=lambda *_: ["left"])
        store.close()
        for path in (place, place / "left"):
            path.chmod(0o777)
        os.chown(place / "left" / "kv.db", NOBODY, NOBODY)
        (place / "left" / f"kv.db{suffix}").chmod(0o400)
        os.chown(place / "left" / f"kv.db{suffix}", 0, 0)
        os.seteuid(NOBODY)
        try:
            with pytest.raises(StateError, match=rf"Permission denied: .*/kv\.db{suffix}$"):
                SqliteState(place / "left")
        finally:
            os.seteuid(0)
    finally:
        shutil.rmtree(place)


def test_a_state_that_another_process_has_locked_is_reported_as_busy(tmp_path: Path) -> None:
    """The error comes quickly, because the event loop may be waiting for it. The state does not
    change."""
    store = SqliteState(tmp_path)
    fill(store, 1)
    other = sqlite3.connect(tmp_path / "kv.db", isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    with pytest.raises(StateError) as raised:
        fill(store, 1)
    assert store._writer.execute("PRAGMA busy_timeout").fetchone()[0] < 1000
    assert raised.value.errno == errno.EBUSY
    assert str(raised.value) == f"another process has locked the state: {tmp_path}/kv.db"
    assert len(items(store, Range(b""))) == 1
    other.execute("ROLLBACK")
    fill(store, 1)
    other.close()
    store.close()


@pytest.mark.parametrize("suffix", ["", "-wal", "-shm", "-journal"])
def test_a_fifo_in_place_of_a_file_is_removed(
    suffix: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    store = SqliteState(tmp_path)
    fill(store, 1)
    store.close()
    (tmp_path / f"kv.db{suffix}").unlink(missing_ok=True)
    os.mkfifo(tmp_path / f"kv.db{suffix}")
    store = SqliteState(tmp_path)  # to open it would wait for ever
    assert store.last_applied == (1 if suffix else 0)
    assert caplog.messages == [f"removed {tmp_path}/kv.db{suffix}, which was not a regular file"]
    fill(store, 1)
    store.close()
    assert [path.name for path in tmp_path.iterdir()] == ["kv.db"]
