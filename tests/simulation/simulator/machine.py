"""The replicated state in memory: the real tables of the key-value store, in SQLite.

A state machine as raftd.state_machine.state_machine describes it. Its snapshots go to the simulated
disk. The state itself survives the process, as SQLite's file does: `lose_power` takes it back to an
earlier one, and a whole one.
"""

from __future__ import annotations

import sqlite3
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from pathlib import Path
from random import Random

from raftd.state_machine import answers, formats
from raftd.state_machine.content_hash import content_hash
from raftd.state_machine.kv import history, leases
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.readers import first_answers
from raftd.state_machine.state_machine import Committed
from raftd.storage.files import Files
from tests.support.database import memory_database

POSITION = "CREATE TABLE position (last_applied_index INTEGER, context BLOB)"
Watch = Callable[[Sequence[Committed], Sequence[bytes]], None]


class Machine:
    """`files` is where snapshots are; it changes with every life. `watch` is told what is applied,
    and with what results, and is called with nothing when the state is copied."""

    def __init__(self, files: Files) -> None:
        self.files = files
        self.watch: Watch = lambda batch, results: None
        database = memory_database()
        database.execute("PRAGMA page_size = 512")
        database.execute(POSITION)
        for statement in (*answers.SCHEMA.values(), *KeyValueTables.schema.values()):
            database.execute(statement)
        database.execute("INSERT INTO position VALUES (0, x'')")
        self._use(database)

    def _use(self, database: sqlite3.Connection) -> None:
        self._database = database
        self._cursor = database.cursor()
        self._tables = KeyValueTables()
        self.last_applied, self.context = _position(database)
        self._images = deque([self.image()], maxlen=8)
        """Of the last steps, since the state was synced."""

    def image(self) -> bytes:
        return self._database.serialize()

    def content(self) -> tuple[int, int]:
        """The same for equal states, and only for them. Their bytes may differ."""
        return self.last_applied, _hash(self._database)

    def copy(self, files: Files) -> Machine:
        """Return the same state on another disk."""
        other = Machine(files)
        other._use(_load(self.image()))
        return other

    def lose_power(self, random: Random) -> None:
        self._use(_load(random.choice(self._images)))

    def leases(self) -> int:
        """How many there are."""
        (count,) = self._cursor.execute("SELECT count(*) FROM leases").fetchone()
        return int(count)

    def begin_anew(self) -> None:
        """Do to the leases what a restore does. Unlike there, the log continues."""
        leases.reset_all(self._cursor, self.last_applied + 1)

    def trimmed(self) -> int:
        """The revision up to which the history is forgotten."""
        return history.trimmed(self._cursor)

    # ---- entries and queries

    def apply(
        self,
        batch: Sequence[Committed],
        context: Callable[[Sequence[bytes]], bytes] | None = None,
    ) -> list[bytes]:
        assert batch[0].index == self.last_applied + 1, "entries are applied in order"
        cursor = self._cursor
        cursor.execute("BEGIN")
        formats.upgrade(cursor, self._tables, batch[0].feature_level)
        results = [
            b"" if entry.body is None else self._tables.apply(cursor, entry) for entry in batch
        ]
        answers.keep(cursor, batch, results)
        if context is not None:
            self.context = context(results)
        self.last_applied = batch[-1].index
        cursor.execute("UPDATE position SET last_applied_index = ?, context = ?", _row(self))
        cursor.execute("COMMIT")
        self._images.append(self.image())
        self.watch(batch, results)
        return results

    def answers(self, node: str) -> dict[bytes, bytes]:
        return answers.find(self._cursor, node)

    def read(self, query: bytes) -> bytes:
        return self._tables.query(self._cursor, query, self.last_applied)

    def read_several(self, queries, *, quick):
        return first_answers(map(self.read, queries))

    @property
    def last_session_index(self):
        return self._tables.last_session_index

    read_now = read
    reading = nullcontext

    def keep(self, context: bytes) -> None:
        self.context = context
        self._cursor.execute("UPDATE position SET last_applied_index = ?, context = ?", _row(self))

    def hash_later(self) -> Callable[[], int]:
        copy = _load(self.image())
        return lambda: _hash(copy)

    # ---- snapshots

    def snapshot(self, path: Path) -> int:
        handle = self.files.create(path)
        try:
            self.files.write_all(handle, self.image(), 0)
        finally:
            self.files.close(handle)
        self._images = deque([self.image()], maxlen=8)
        self.watch((), ())
        return self.last_applied

    def verify(self, path: Path) -> int:
        return _position(self._read(path))[0]

    def format_of(self, path: Path) -> int:
        return self._read(path).execute("PRAGMA user_version").fetchone()[0] or formats.INITIAL

    def restore(self, path: Path) -> None:
        self._use(self._read(path))
        self.watch((), ())

    def _read(self, path: Path) -> sqlite3.Connection:
        image = self.files.read_file(path, self.files.size(path) or 0)
        try:
            database = _load(image)
            _position(database)
        except sqlite3.Error as error:
            raise ValueError(f"{path} is no snapshot: {error}") from error
        return database

    def scratch(self) -> Machine:
        return Machine(self.files)

    def knows(self, body: bytes) -> bool:
        return self._tables.knows(body)

    def describe(self, body: bytes) -> str:
        return self._tables.describe(body)

    # ---- what a state in a file needs

    began_at = 1
    wants_flush = False

    def wants_checkpoint(self, phase):
        return False

    def checkpoint(self, alone: bool) -> None:
        """`lose_power` needs none."""

    def check(self) -> None:
        """Nothing damages it."""

    def find_corruption(self) -> None:
        """Nothing damages it."""

    def interrupt(self) -> None:
        """Nothing takes long."""

    def close(self) -> None:
        """It is still there in the next life."""


def _hash(database: sqlite3.Connection) -> int:
    return content_hash(database, formats.hashed_tables(database, KeyValueTables()))


def _load(image: bytes) -> sqlite3.Connection:
    database = memory_database()
    database.deserialize(image)
    return database


def _position(database: sqlite3.Connection) -> tuple[int, bytes]:
    last_applied, context = database.execute("SELECT * FROM position").fetchone()
    return last_applied, context


def _row(machine: Machine) -> tuple[int, bytes]:
    return machine.last_applied, machine.context
