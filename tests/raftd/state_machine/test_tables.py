"""Other tables than those of the key-value store, and the hash of their rows."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import ClassVar

import pytest

from raftd.state_machine import content_hash, features
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from raftd.state_machine.tables import Tables


class Words:
    """A command adds a word; the result and a query tell how many there are."""

    schema: ClassVar[Mapping[str, str]] = {
        "words": "CREATE TABLE words (length INTEGER, place INTEGER, word TEXT, note BLOB,"
        " PRIMARY KEY (length, place)) STRICT, WITHOUT ROWID",
    }
    copied_bytes = 0
    upgrades: ClassVar = {2: ["CREATE TABLE later (id INTEGER PRIMARY KEY) STRICT"]}

    def apply(self, cursor: sqlite3.Cursor, entry: Committed) -> bytes:
        assert entry.body is not None
        row = (len(entry.body), entry.index, entry.body.decode(), None)
        cursor.execute("INSERT INTO words VALUES (?, ?, ?, ?)", row)
        return self.query(cursor, b"", entry.index)

    def query(self, cursor: sqlite3.Cursor, query: bytes, applied_index: int) -> bytes:
        del query
        count = cursor.execute("SELECT count(*) FROM words").fetchone()[0]
        return b"%d at %d" % (count, applied_index)

    def describe(self, body: bytes) -> str:
        return f"add {body!r}"


@pytest.fixture
def state(tmp_path: Path) -> Iterator[SqliteState]:
    with closing(SqliteState(tmp_path / "state", Words)) as opened:
        yield opened


def add(state: SqliteState, *words: str) -> list[bytes]:
    first = state.last_applied + 1
    return state.apply(
        [Committed(index, 1, 0, word.encode()) for index, word in enumerate(words, first)]
    )


def test_the_tables_decide_what_commands_and_queries_mean(state: SqliteState) -> None:
    tables: Tables = Words()
    assert add(state, "one", "two") == [b"1 at 1", b"2 at 2"]
    assert state.read(b"slow") == state.read_now(b"") == b"2 at 2"
    assert state.describe(b"three") == tables.describe(b"three")


def test_after_many_reads_together_entries_are_applied_as_before(state: SqliteState) -> None:
    add(state, "one")
    with state.reading():
        assert state.read_now(b"") == state.read_now(b"") == b"1 at 1"
    assert add(state, "two") == [b"2 at 2"]


def test_reads_together_survive_that_sqlite_has_ended_their_transaction(state: SqliteState) -> None:
    """It does that when the disk cannot be read."""
    add(state, "one")
    with state.reading():
        state._writer.execute("ROLLBACK")
        assert state.read_now(b"") == b"1 at 1"
    assert add(state, "two") == [b"2 at 2"]


def test_a_snapshot_has_the_same_tables(state: SqliteState, tmp_path: Path) -> None:
    add(state, "one", "two", "three")
    assert state.snapshot(tmp_path / "snapshot") == 3
    with closing(state.scratch()) as other:
        other.restore(tmp_path / "snapshot")
        assert add(other, "four") == [b"4 at 4"]
    with (
        closing(SqliteState(tmp_path / "keys")) as keys,
        pytest.raises(features.NotSupported, match="other tables"),
    ):
        keys.restore(tmp_path / "snapshot")


def test_the_tables_change_with_the_entry_for_a_level(state: SqliteState, tmp_path: Path) -> None:
    file = tmp_path / "state" / "kv.db"
    state.apply([Committed(1, 1, 0, None, feature_level=1)])
    with pytest.raises(ZeroDivisionError):
        state.apply([Committed(2, 1, 0, None, feature_level=2)], lambda _: 1 / 0)
    assert state.format_of(file) == 1
    state.apply([Committed(2, 1, 0, None, feature_level=2)])
    assert state.format_of(file) == 3
    before = state.hash_later()()
    state._writer.execute("INSERT INTO later VALUES (1)")
    assert state.hash_later()() != before
    state.snapshot(tmp_path / "snapshot")
    state.restore(tmp_path / "snapshot")
    assert state.apply([Committed(3, 1, 0, b"one", feature_level=2)]) == [b"1 at 3"]


def test_the_hash_sees_every_change(state: SqliteState) -> None:
    add(state, "one", "two", "three")
    seen = {state.hash_later()()}
    for change in (
        "UPDATE words SET word = 'owt' WHERE place = 2",
        "UPDATE words SET note = x'' WHERE place = 2",
        "UPDATE words SET place = 9 WHERE place = 2",
        "DELETE FROM words WHERE place = 3",
        "DELETE FROM words",
    ):
        state._writer.execute(change)
        seen.add(state.hash_later()())
    assert len(seen) == 6
    assert 0 not in seen


@pytest.mark.parametrize("rows", [1, 2, 3, 7, 50])
def test_the_hash_does_not_depend_on_how_many_rows_are_read_at_a_time(
    state: SqliteState, monkeypatch: pytest.MonkeyPatch, rows: int
) -> None:
    add(state, *("x" * (number % 3 + 1) for number in range(50)))
    expected = state.hash_later()()
    monkeypatch.setattr(content_hash, "_ROWS", rows)
    assert state.hash_later()() == expected
    monkeypatch.setattr(content_hash, "_BYTES", 10)
    assert state.hash_later()() == expected
