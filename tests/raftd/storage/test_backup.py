"""Backups are read as they were written, and anything else is refused."""

from __future__ import annotations

import gzip
import hashlib
import itertools
import json
import os
import sqlite3
from pathlib import Path
from typing import Any
from zlib import crc32

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.storage import backup
from raftd.storage.backup import Backup, InvalidBackup
from tests.support.syncs import Syncs


def database(path: Path, rows: int = 50) -> bytes:
    connection = sqlite3.connect(path)
    connection.execute("CREATE TABLE items (key, value)")
    connection.executemany("INSERT INTO items VALUES (?, ?)", [(n, "x" * 100) for n in range(rows)])
    connection.commit()
    connection.close()
    return path.read_bytes()


def about(data: bytes, **fields: Any) -> Backup:
    values: dict[str, Any] = {
        "cluster_id": "ab" * 16,
        "last_included_index": 7,
        "last_included_term": 3,
        "members": {"n1": "tcp://127.0.0.1:1"},
        "node": "n1",
        "version": "0.1.0",
        "time_ms": 1,
        "size": len(data),
        "sha256": hashlib.sha256(data).hexdigest(),
    }
    return Backup(**values | fields)


def written(path: Path, data: bytes) -> Backup:
    writer = backup.Writer(path)
    writer.write(data)
    expected = about(data)
    writer.finish(expected)
    return expected


@pytest.fixture
def file(tmp_path: Path) -> Path:
    written(tmp_path / "backup", database(tmp_path / "db"))
    return tmp_path / "backup"


def test_a_backup_is_read_as_it_was_written(tmp_path: Path) -> None:
    data = database(tmp_path / "db")
    expected = written(tmp_path / "backup", data)
    seen: list[int] = []
    assert backup.verify(tmp_path / "backup", seen.append) == expected
    assert seen[-1] == len(data)
    with (tmp_path / "backup").open("rb") as file:
        assert backup.read(file) == expected
        assert b"".join(backup.pieces(file, expected)) == data
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600


def test_sqlite_opens_a_backup(file: Path) -> None:
    connection = sqlite3.connect(file)
    assert connection.execute("SELECT count(*) FROM items").fetchone() == (50,)
    assert connection.execute("PRAGMA integrity_check").fetchone() == ("ok",)
    connection.close()
    backup.verify(file)


def test_every_flipped_byte_is_found(file: Path) -> None:
    """pitfall 61."""
    data = bytearray(file.read_bytes())
    ends = range(len(data) - 420, len(data))
    for offset in [*range(0, len(data), 997), *ends]:
        data[offset] ^= 1
        file.write_bytes(data)
        with pytest.raises(InvalidBackup):
            backup.verify(file)
        data[offset] ^= 1


def test_every_truncation_is_detected(file: Path) -> None:
    data = file.read_bytes()
    for size in [*range(0, len(data), 997), *range(len(data) - 30, len(data))]:
        file.write_bytes(data[:size])
        with pytest.raises(InvalidBackup):
            backup.verify(file)


def test_an_existing_file_is_not_replaced(file: Path) -> None:
    before = file.read_bytes()
    with pytest.raises(FileExistsError):
        backup.Writer(file)
    assert file.read_bytes() == before


def test_an_abandoned_backup_leaves_no_file(tmp_path: Path) -> None:
    writer = backup.Writer(tmp_path / "backup")
    writer.write(b"half")
    writer.abandon()
    assert list(tmp_path.iterdir()) == []


def test_data_that_does_not_match_its_checksum_is_refused(tmp_path: Path) -> None:
    writer = backup.Writer(tmp_path / "backup")
    writer.write(b"other bytes")
    with pytest.raises(InvalidBackup, match="SHA-256"):
        writer.finish(about(b"some bytes"))
    writer.abandon()
    assert list(tmp_path.iterdir()) == []


def ending(fields: object) -> bytes:
    body = json.dumps(fields).encode()
    length = len(body).to_bytes(8, "little")
    return body + length + crc32(body + length).to_bytes(4, "little") + backup.MAGIC


@pytest.mark.parametrize(
    "change",
    [
        {"format": 2},
        {"format": "1"},
        {"size": -1},
        {"size": True},
        {"last_included_index": 1.5},
        {"cluster_id": "xy"},
        {"members": ["n1"]},
        {"members": {"n1": 5}},
        {"members": {"n1": "tcp://127.0.0.1:1", "n2": 5}},
        {"more": 1},
        {"node": None},
    ],
)
def test_an_invalid_description_is_refused(tmp_path: Path, change: dict[str, object]) -> None:
    fields = {"format": 1, **about(b"")._asdict()}
    path = tmp_path / "backup"
    path.write_bytes(ending(fields))
    backup.verify(path)
    path.write_bytes(ending(fields | change))
    with pytest.raises(InvalidBackup):
        backup.verify(path)


def test_a_newer_format_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "backup"
    path.write_bytes(ending({"format": 2, "whatever": 1}))
    with pytest.raises(InvalidBackup, match="newer than this raftd supports"):
        backup.verify(path)


@given(st.binary(max_size=200), st.binary(max_size=60), st.booleans())
def test_any_other_bytes_are_refused(
    tmp_path_factory: Any, front: bytes, body: bytes, whole: bool
) -> None:
    """pitfall 77."""
    path = tmp_path_factory.getbasetemp() / "any"
    end = len(body).to_bytes(8, "little")
    if whole:
        end += crc32(body + end).to_bytes(4, "little") + backup.MAGIC
    path.write_bytes(front + body + end)
    with pytest.raises(InvalidBackup):
        backup.verify(path)


@pytest.mark.parametrize("received", [b"dat", b"date"])
def test_a_stream_of_the_wrong_bytes_gets_no_trailer(tmp_path: Path, received: bytes) -> None:
    with (tmp_path / "backup").open("wb") as file, pytest.raises(InvalidBackup, match="received"):
        backup.stream(file, about(b"data"), [received])
    assert (tmp_path / "backup").read_bytes() == received


def test_a_backup_is_durable_before_it_gets_its_name(tmp_path, monkeypatch) -> None:
    syncs = Syncs(monkeypatch, tmp_path)
    linked = []

    def check(_call, path):
        assert syncs.is_synced(path)
        linked.append(backup.verify(path))

    syncs.before_change = check
    expected = written(tmp_path / "backup", b"state")
    assert linked == [expected]
    assert syncs.unsynced() == set()
    assert list(tmp_path.iterdir()) == [tmp_path / "backup"]


def test_the_part_that_a_killed_writer_has_left_is_replaced(tmp_path) -> None:
    (tmp_path / ".backup.part").write_bytes(b"half of")
    assert written(tmp_path / "backup", b"state") == backup.verify(tmp_path / "backup")


def test_a_streamed_backup_is_durable(tmp_path, monkeypatch) -> None:
    syncs = Syncs(monkeypatch, tmp_path)
    with backup.create(tmp_path / "backup") as file:
        backup.stream(file, about(b"state"), [b"sta", b"te"])
    assert syncs.unsynced() == set()
    assert backup.verify(tmp_path / "backup") == about(b"state")


def test_a_backup_can_be_streamed_into_a_pipe_but_not_read_from_one() -> None:
    reading, writing = os.pipe()
    with os.fdopen(writing, "wb") as pipe:
        backup.stream(pipe, about(b"state"), [b"state"])
    with Path(f"/proc/self/fd/{reading}").open("rb", buffering=0) as pipe:
        assert pipe.read() == b"state" + backup.trailer(about(b"state"))
        with pytest.raises(InvalidBackup, match="from a pipe"):
            backup.read(pipe)
    os.close(reading)


def test_a_backup_that_is_truncated_during_the_read_is_refused(file) -> None:
    with file.open("rb", buffering=0) as opened:
        info = backup.read(opened)
        os.truncate(file, 100)
        with pytest.raises(InvalidBackup, match="truncated"):
            list(itertools.islice(backup.pieces(opened, info), 3))


def test_a_compressed_backup_is_refused_with_the_command_that_decompresses_it(file) -> None:
    file.write_bytes(gzip.compress(file.read_bytes()))
    with pytest.raises(InvalidBackup, match="`gzip -d`"):
        backup.verify(file)
