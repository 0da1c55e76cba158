"""Checks and migrates the formats in a data directory before the node opens it."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import msgspec

from raftd.daemon.reserve import Reserve
from raftd.offline.migration import migrate
from raftd.state_machine import database
from raftd.state_machine.features import NotSupported
from raftd.state_machine.formats import FIRST_RELEASE
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.storage import snapshots
from raftd.storage.directory import Directory
from raftd.storage.errors import storage_errors
from raftd.storage.files import REAL_FILES


def prepare(path: Path, name: str, reserve: Reserve) -> None:
    """Refuse a state or snapshot of an unknown format before any data changes, and migrate what an
    earlier release has left. Raises NotSupported, Diverged, and what `Disk.open` does."""
    with (
        storage_errors("open", path, raise_disk_full=True),
        closing(Directory(REAL_FILES, path)) as directory,
    ):
        document = directory.load(name)
        reserve.require_overwrites()
        state = _format_of_state(path, reserve)
        if document is None or document.lost is not None:
            return
        snapshot = _format_of_snapshot(directory.snapshots)
        if snapshot is not None and snapshot > document.format:  # the state is about to get it
            directory.store(msgspec.structs.replace(document, format=snapshot))
    if state == FIRST_RELEASE or not document.migrated:
        migrate(path)


def _format_of_state(data_dir: Path, reserve: Reserve) -> int | None:
    file = data_dir / "state" / "kv.db"
    # Even a reader rebuilds the index of the write-ahead log, which needs space.
    if database.has_log(file) and reserve.is_needed():
        reserve.release_for_state()
    return database.format_of(file, KeyValueTables())


def _format_of_snapshot(directory: Path) -> int | None:
    names = snapshots.names_in(REAL_FILES, directory) if directory.is_dir() else []
    if not names:
        return None
    file = directory / snapshots.file_name(*names[-1], "snap")
    try:
        return database.format_of(file, KeyValueTables())
    except NotSupported:
        snapshots.verified(REAL_FILES, directory, *names[-1])  # the file may be corrupt instead
        raise
