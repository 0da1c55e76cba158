"""`save`: writes a stale backup from the state database of a corrupt data directory.

A node whose snapshot is corrupt cannot start, and no repair is possible once its log has been
compacted. `state/kv.db` may still have every key. `save` copies that file, checks the copy, and
applies the rest of the log to it if the log is intact. It only reads the directory.
"""

from __future__ import annotations

import os
import shlex
import shutil
import sqlite3
import time
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

import click
import msgspec

import raftd
from raftd.offline import founding, offline
from raftd.offline.stopped import Stopped
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.state_machine import copies, database
from raftd.state_machine.errors import CorruptState, OSErrors, faults_are_damage
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.replay import replay
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_hash import Diverged
from raftd.storage import backup, document, snapshots
from raftd.storage.directory import NodeDocument
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch, StorageError, storage_errors
from raftd.storage.files import REAL_FILES
from raftd.storage.recovery import Recovery, recover

_SCRATCH = "/var/tmp"  # noqa: S108 - only through tempfile
_UNKNOWN_CLUSTER = bytes(16)
_NO_MEMBERS = Configuration(())


class Saved(msgspec.Struct, frozen=True):
    """The result of `save`. `log_problem` says why the rest of the log was not applied."""

    info: backup.Backup
    log_problem: str | None


def save(stopped: Stopped, file: BinaryIO) -> Saved:
    """Write the backup to `file`. Raises DirectoryMismatch, NotSupported, OSError."""
    node = _node(stopped)
    parent = os.environ.get("TMPDIR") or _SCRATCH
    with TemporaryDirectory(prefix="raftd-", dir=parent) as name:
        scratch = Path(name)
        _copy_state(stopped.path / "state" / "kv.db", scratch / "kv.db")
        with closing(SqliteState(scratch)) as machine:
            recovery = None
            problem = None
            try:
                recovery = _read_log(stopped, node, machine)
                _apply_log(stopped, recovery, machine)
            except (DirectoryDamaged, DirectoryMismatch) as error:
                problem = f"{error.file}: {error.reason}"
            except (StorageError, Diverged) as error:
                problem = str(error)
            info = backup.Backup(
                (node.identity.cluster_id if node else _UNKNOWN_CLUSTER).hex(),
                machine.snapshot(scratch / "snapshot"),
                machine.last_applied_term,
                dict(_members(stopped, node, recovery).addresses),
                node.identity.name if node else "an unknown node",
                raftd.__version__ + backup.STALE,
                time.time_ns() // 1_000_000,
            )
        founding.write_backup(REAL_FILES, scratch / "snapshot", file, info)
    return Saved(info, problem)


def report(saved: Saved, directory: Path, file: Path) -> None:
    """Print what the backup has, what it may lack, and how to restore it."""
    info = saved.info
    last = info.last_included_index
    log = "applied up to its end, even if entries were never acknowledged"
    if saved.log_problem is not None:
        log = f"not applied after entry {last}: {saved.log_problem}"
    offline.print_rows(
        [
            ("Directory", str(directory)),
            ("Kept", f"all entries up to {last} of term {info.last_included_term}"),
            ("Lost", f"all entries after {last}, even if they were acknowledged"),
            ("Log", log),
            ("Members", ", ".join(info.members) or "unknown; pass --members to `raftd restore`"),
            ("Not checked", "the values: SQLite checks only the structure of state/kv.db"),
        ]
    )
    aside = shlex.join(["mv", "-T", str(directory), f"{directory}.corrupt-{offline.timestamp()}"])
    click.echo(
        f"\nWrote the stale backup {file}; nothing was changed in {directory}."
        "\nIf another member has intact data, keep using that data instead. Otherwise, stop"
        "\nall nodes of the cluster, and create a new cluster from this backup:"
        f"\n\n    {aside}\n    {shlex.join(['raftd', 'restore', str(file.absolute())])}"
    )


def _node(stopped: Stopped) -> NodeDocument | None:
    """Return the content of `node-id`, or None if that file is corrupt."""
    with suppress(DirectoryDamaged):
        return stopped.directory.load(None)
    return None


def _copy_state(source: Path, copy: Path) -> None:
    """Copy the database with its write-ahead log, and check the copy. SQLite never opens the
    original, because it would change it. Raises DirectoryMismatch if it is not intact."""
    if not source.is_file():
        raise _unusable(source, "the file is missing")
    for suffix in ("", "-wal"):
        if Path(f"{source}{suffix}").is_file():
            shutil.copyfile(f"{source}{suffix}", f"{copy}{suffix}")
    try:
        with OSErrors(copy), faults_are_damage(), closing(database.connect(copy)) as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchall()
            _require_consistent_indexes(connection)
        index = copies.verify(copy, KeyValueTables(), source)
    except CorruptState as error:
        raise _unusable(source, " ".join(str(error).split())) from error
    if not index:
        raise _unusable(source, "no entry has been applied to it")
    copies.convert(copy, KeyValueTables())


def _require_consistent_indexes(connection: sqlite3.Connection) -> None:
    """Run SQLite's full check, because no checksum covers this file. Raises CorruptState."""
    (fault,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
    if fault != "ok":
        raise CorruptState(f"SQLite reports corruption: {fault}")


def _unusable(source: Path, reason: str) -> DirectoryMismatch:
    return DirectoryMismatch(
        source,
        f"cannot save its keys: {reason}. Nothing was changed. If `raftd repair` cannot repair this"
        " directory, use the data of another member, or restore a backup with `raftd restore`",
    )


def _read_log(stopped: Stopped, node: NodeDocument | None, machine: SqliteState) -> Recovery:
    """Read the log, and check that it continues the state. Raises StorageError."""
    directory = stopped.directory.wal
    if node is None:
        raise DirectoryMismatch(stopped.path / "node-id", "the file is missing or corrupt")
    applied = machine.last_applied
    end = SnapshotMetadata(applied, machine.last_applied_term, _NO_MEMBERS)
    with storage_errors("read", directory):
        recovery = recover(stopped.files, directory, node.identity.cluster_id, end)
    if recovery.restart_at is not None:
        raise DirectoryMismatch(directory, f"the log lacks the last applied entry, {applied}")
    if recovery.log.first_release_end > applied:
        raise DirectoryMismatch(directory, "raftd 0.1.0 may have skipped some of its commands")
    return recovery


def _apply_log(stopped: Stopped, recovery: Recovery, machine: SqliteState) -> None:
    """Apply all entries that the state lacks. Raises StorageError, Diverged."""
    last = recovery.log.index.last_index
    applied = machine.last_applied
    progress = offline.Progress("replaying the log", last - applied)

    def advance(index: int) -> None:
        progress(index - applied)
        if machine.wants_checkpoint():
            machine.checkpoint(alone=True)

    with stopped.log_of(recovery) as log:
        replay(machine, log.read, last, advance)


def _members(
    stopped: Stopped, node: NodeDocument | None, recovery: Recovery | None
) -> Configuration:
    """Return the newest members that an intact file lists."""
    if recovery is not None and recovery.log.configurations:
        _, members = recovery.log.configurations[-1]
        return members
    directory = stopped.directory.snapshots
    with suppress(OSError, StorageError):
        for index, term in reversed(snapshots.names_in(stopped.files, directory)):
            file = directory / snapshots.file_name(index, term, "meta")
            metadata = document.read(stopped.files, file, snapshots.KIND, SnapshotMetadata)
            if metadata is not None:
                return metadata.configuration
    return node.initial if node else _NO_MEMBERS
