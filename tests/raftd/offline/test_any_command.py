"""What `raftd inspect`, `repair` and `recover` have in common."""

from __future__ import annotations

import errno
import os
import random
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage.directory import Directory
from raftd.storage.files import REAL_FILES
from tests.raftd.offline.node import LAST, raftd, reopen

COMMANDS = ["inspect", "repair", "recover"]


def test_nothing_changes_without_a_confirmation(directory: Path) -> None:
    def content() -> dict[Path, bytes]:
        files = [path for path in directory.rglob("*") if path.is_file() and path.name != "lock"]
        return {path: path.read_bytes() for path in files}

    before = content()
    for command in COMMANDS:
        raftd(command, directory)
    assert content() == before


@pytest.mark.parametrize("command", COMMANDS)
def test_the_directory_of_a_running_node_is_refused(directory: Path, command: str) -> None:
    """pitfall 76: the tools leave it alone, and say which process it is."""
    disk = reopen(directory)
    result = raftd(command, directory)
    disk.close()
    assert result.exit_code == 75
    assert f"PID {os.getpid()}" in result.stderr


@pytest.mark.parametrize("command", COMMANDS)
def test_a_missing_or_foreign_directory_is_refused(tmp_path: Path, command: str) -> None:
    missing = tmp_path / "missing"
    result = raftd(command, missing)
    assert (result.exit_code, result.stderr) == (64, f"error: {missing}: no such directory\n")
    (tmp_path / "passwd").touch()
    result = raftd(command, tmp_path)
    assert (result.exit_code, result.stderr) == (
        65,
        f"error: {tmp_path}: not a raftd data directory.\n",
    )
    assert [path.name for path in tmp_path.iterdir()] == ["passwd"], "no file was made"


@pytest.mark.long
@pytest.mark.parametrize("command", COMMANDS)
def test_unexpected_file_types_and_contents_give_a_short_error(
    directory: Path, command: str
) -> None:
    """pitfall 77: the command ends with one sentence. It never hangs or shows a traceback."""
    for name in ("node-id", "peers", "hard-state", "wal", "snapshots"):
        for trick in ("fifo", "directory", "loop", "zeros", "random", "file"):
            copy = directory.parent / f"{name}-{trick}"
            shutil.copytree(directory, copy)
            _replace(copy / name, trick)
            result = raftd(command, copy)
            if (name, trick) == ("snapshots", "directory"):
                assert result.exit_code in {0, 64}, "the log has all entries"
                continue
            assert result.exit_code in {65, 74}, (name, trick, result.output)
            assert result.stderr.startswith("error: ")


def _replace(target: Path, trick: str) -> None:
    shutil.rmtree(target) if target.is_dir() else target.unlink()
    match trick:
        case "fifo":
            os.mkfifo(target)
        case "directory":
            target.mkdir()
        case "loop":
            target.symlink_to(target)
        case "zeros":
            target.write_bytes(bytes(5000))
        case "random":
            target.write_bytes(random.Random(1).randbytes(9000))
        case "file":
            target.write_bytes(b"raftd node-id 99999999999 00000000\n{}")


@pytest.mark.parametrize(
    ("number", "status"),
    [(errno.EACCES, 64), (errno.ENOSPC, 75), (errno.EDQUOT, 75), (errno.EIO, 74)],
)
def test_an_operating_system_error_gives_its_message_and_exit_status(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, status: int
) -> None:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number), str(tmp_path))

    monkeypatch.setattr("raftd.offline.offline.Stopped", fail)
    result = raftd("inspect", tmp_path)
    assert (result.exit_code, result.stderr) == (
        status,
        f"error: {tmp_path}: {os.strerror(number)}\n",
    )


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("newer", ["state", "snapshot"])
def test_a_state_or_snapshot_of_a_later_release_is_refused(directory, command, newer):
    with closing(reopen(directory)) as disk:
        file = directory / "state" / "kv.db"
        if newer == "snapshot":
            file = shutil.copy(file, disk.snapshot_path())
        with closing(sqlite3.connect(file)) as connection:
            connection.execute("PRAGMA user_version = 77")
        if newer == "snapshot":
            disk.adopt_snapshot(file, SnapshotMetadata(LAST, 1, disk.initial))
    result = raftd(command, directory)
    assert (result.exit_code, "format 77" in result.output) == (65, True)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_directory_whose_creation_was_interrupted_is_refused(directory, command):
    with closing(Directory(REAL_FILES, directory)) as opened:
        document = opened.load(None)
        opened.store(replace(document, identity=replace(document.identity, incarnation=0)))
    result = raftd(command, directory)
    assert result.exit_code == 65
