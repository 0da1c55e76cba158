"""The formats of a state: `identify` detects that of a file, and `upgrade` moves it to a later one.

The number of a format is SQLite's user_version.

    1, 2   with the tables of the first release: raftd.state_machine.first_release
    1      feature levels 0 and 1: `position`, `answers` and `Tables.schema`
    3      feature level 2: the same after `Tables.upgrades[2]`. Each later level adds one.

Every state begins in format 1, and changes its format in the transaction that applies a FEATURES
entry. As a result, all nodes have the same tables after the same entry, and the previous release
can read them until the level rises.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

from raftd.state_machine import answers, features
from raftd.state_machine.errors import CorruptState
from raftd.state_machine.first_release import tables as old
from raftd.state_machine.tables import Tables

APPLICATION_ID = 0x7261_6674  # "raft"
FIRST_RELEASE = 0
"""Stands for both formats of the first release, whose own numbers are ambiguous."""
INITIAL = 1
_OWN_TABLES = {
    "position": "CREATE TABLE position (one INTEGER PRIMARY KEY CHECK (one = 1),"
    " last_applied_index INTEGER NOT NULL, last_applied_term INTEGER NOT NULL,"
    " context BLOB NOT NULL, began_at INTEGER NOT NULL) STRICT",
    **answers.SCHEMA,
}
Database = sqlite3.Connection | sqlite3.Cursor


def at_level(level: int) -> int:
    """Return the format of a state at this feature level."""
    return INITIAL if level <= features.CHECKS else level + 1


def has_level(database: Database, level: int) -> bool:
    """Return whether the state has the tables of this feature level."""
    return _number(database) >= at_level(level)


def create(database: Database, tables: Tables) -> None:
    """Create the tables of an empty state in an empty database."""
    database.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    database.execute(f"PRAGMA user_version = {INITIAL}")
    for statement in (*_OWN_TABLES.values(), *tables.schema.values()):
        database.execute(statement)
    database.execute("INSERT INTO position VALUES (1, 0, 0, x'', 1)")


def upgrade(database: Database, tables: Tables, level: int) -> None:
    """Upgrade the state to the format of `level`, if necessary, in the caller's transaction."""
    for step in range(features.RELEASE_0_2, level + 1):
        if not has_level(database, step):
            for statement in tables.upgrades.get(step, ()):
                database.execute(statement)
            database.execute(f"PRAGMA user_version = {at_level(step)}")


def hashed_tables(database: Database, tables: Tables) -> list[str]:
    """Return the tables and indexes that nodes compare. The hash depends on their order."""
    later = _schema(database).keys() - _OWN_TABLES.keys() - tables.schema.keys()
    return [*tables.schema, *sorted(later)]


def identify(database: Database, path: Path, tables: Tables) -> int:
    """Return the format of the database, which messages call `path`.

    Raises NotSupported if it is unknown, CorruptState if the database is empty, and sqlite3.Error.
    """
    number, found = _number(database), _schema(database)
    (application,) = database.execute("PRAGMA application_id").fetchone()
    if application != APPLICATION_ID and not found:
        raise CorruptState("it is not a raftd state database")
    levels = {at_level(level): level for level in range(features.SUPPORTED + 1)}
    if application != APPLICATION_ID:
        what = f"the format of another program (SQLite application id {application})"
    elif number in levels and found == _schema_at(levels[number], tables):
        return number  # the very same tables and nothing else: no triggers, no views
    elif found == _schema_of_first_release(number):
        return FIRST_RELEASE
    elif number in levels:
        what = f"format {number}, but with other tables: {', '.join(map(ascii, sorted(found)))}"
    else:
        what = f"format {number} (the newest known is {max(levels)})"
    raise features.NotSupported(
        f"{path}: this raftd cannot read the state, which has {what}. Nothing was changed;"
        " use the version of raftd that wrote it"
    )


def _schema_at(level: int, tables: Tables) -> dict[str, str]:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as empty:
        create(empty, tables)
        upgrade(empty, tables, level)
        return _schema(empty)


def _schema_of_first_release(number: int) -> dict[str, str] | None:
    return old.SCHEMAS.get(number)


def _schema(database: Database) -> dict[str, str]:
    """Return the schema, without the statistics tables that a manual ANALYZE leaves behind."""
    query = "SELECT name, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_stat[0-9]'"
    return dict(database.execute(query).fetchall())


def _number(database: Database) -> int:
    return int(database.execute("PRAGMA user_version").fetchone()[0])
