"""Copies of a state, as in snapshots and backups: `verify`, `copy` and `convert`.

A copy is a file as raftd.state_machine.database describes it, without a write-ahead log.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from raftd.state_machine import database, formats
from raftd.state_machine.errors import OSErrors, faults_are_damage, in_words, sync
from raftd.state_machine.first_release import tables as old
from raftd.state_machine.tables import Tables

_SYNC_BYTES = 16 << 20


def verify(path: Path, tables: Tables, name: Path | None = None) -> int:
    """Check the whole file at `path`, which error messages call `name`. Return the index of the
    last entry applied. Raises CorruptState, NotSupported."""
    with (
        OSErrors(path),
        faults_are_damage(),
        closing(database.connect(path, mode="ro", immutable=True)) as connection,
    ):
        database.check_ends(connection, path, formats.identify(connection, name or path, tables))
        database.check(connection)
        return database.position(connection)[0]


def copy(source: Path, target: Path, tables: Tables) -> None:
    """Copy a state to a new file that a node can use, and sync that. A state of the first release
    is converted. Raises CorruptState, NotSupported, OSError."""
    is_old = database.format_of(source, tables) == formats.FIRST_RELEASE
    if is_old:
        verify(source, tables)
        _convert(source, target, tables)
    try:
        if not is_old:
            shutil.copyfile(source, target)
        sync(target)
    except OSError as error:
        raise in_words(error, target) from error


def convert(path: Path, tables: Tables) -> None:
    """Convert the verified file at `path` to the current format, if it has a state of the first
    release. The caller syncs it."""
    if database.format_of(path, tables) != formats.FIRST_RELEASE:
        return
    converted = path.with_name(f"{path.name}.tmp")
    try:
        _convert(path, converted, tables)
        shutil.copymode(path, converted)
        converted.replace(path)
    finally:
        converted.unlink(missing_ok=True)


def _convert(source: Path, target: Path, tables: Tables) -> None:
    with (
        OSErrors(target),
        closing(database.connect(source, mode="ro", immutable=True)) as reader,
        closing(database.connect(target, mode="rwc")) as writer,
    ):
        writer.execute(f"PRAGMA page_size = {database.PAGE_BYTES}")
        writer.execute("PRAGMA journal_mode = MEMORY").fetchall()
        with database.Transaction(writer, "IMMEDIATE") as cursor:
            formats.create(cursor, tables)
            old.copy(reader, cursor)


class SnapshotSyncer:
    """A progress handler that syncs a snapshot while SQLite writes it, and returns whether to stop.

    A sync of a gigabyte at the end would delay the log on the same disk. If a sync fails, the
    snapshot stops, because a later fsync would not report it.
    """

    def __init__(self, path: Path, must_stop: Callable[[], bool]) -> None:
        self._path = path
        self._must_stop = must_stop
        self._synced = 0

    def __call__(self) -> bool:
        try:
            size = self._path.stat().st_size
            if size - self._synced >= _SYNC_BYTES:
                handle = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
                try:
                    os.fdatasync(handle)
                finally:
                    os.close(handle)
                self._synced = size
        except OSError:
            return True
        return self._must_stop()
