"""Migrates a data directory that was last used by 0.1.0, before the node opens it.

The log and the snapshot stay unchanged, because raftd reads the formats of both 0.1.0 releases. A
state database of the first release is rebuilt from them: that release never synced it, so it cannot
be trusted after a crash. Commands that a release skipped (origin.py) are covered by a snapshot, so
that neither this node nor a follower ever applies them.

Every step is idempotent, and `origin.examine` reaches the same result after each. After a crash or
a full disk, the next start therefore resumes the migration.
"""

from __future__ import annotations

import logging
import shutil
import time
from contextlib import closing
from pathlib import Path

import msgspec

import raftd
from raftd.node.applying import restoring
from raftd.offline import founding, offline, origin
from raftd.offline.origin import Skipped
from raftd.offline.stopped import Stopped
from raftd.raft.persistent import SnapshotMetadata
from raftd.state_machine import database, errors, formats
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.replay import Read, replay
from raftd.state_machine.sqlite import SqliteState
from raftd.storage import backup
from raftd.storage.errors import storage_errors
from raftd.storage.files import PRIVATE, REAL_FILES
from raftd.storage.opening import DirectoryContents

log = logging.getLogger("raftd.storage")

KEPT = "skipped-commands"
"""The directory for a copy of a log with skipped commands, and a backup of their keys."""
KEYS = "keys.backup"


def migrate(path: Path) -> None:
    """Migrate the directory. Raises NotSupported, Diverged, and the errors of `Disk.open`."""
    with (
        Stopped(REAL_FILES, path, offline.last_applied) as stopped,
        storage_errors("migrate", path, raise_disk_full=True),
    ):
        found = stopped.load()
        with stopped.log(found) as entries:
            _Migration(stopped, found, entries.read).run()


class _Migration:
    def __init__(self, stopped: Stopped, found: DirectoryContents, read: Read) -> None:
        self._stopped = stopped
        self._found = found
        self._read = read
        self._origin = origin.examine(found, read)
        self._state = stopped.path / "state" / "kv.db"
        self._is_old = database.format_of(self._state, KeyValueTables()) == formats.FIRST_RELEASE
        self._rebuilds = self._is_old or self._origin.first_release

    def run(self) -> None:
        if (skipped := self._origin.skipped) is not None:
            self._archive(skipped)
            if self._found.snapshot.last_included_index < skipped.last:
                self._take_snapshot(max(self._origin.applied, skipped.last))
        # After the mark, a state in the current format is trusted. Before the mark, a state in the
        # old format must stay, because `origin.examine` relies on it.
        if self._rebuilds and not self._is_old:
            errors.remove(self._state)
        self._mark_migrated()
        if self._rebuilds:
            log.info("rebuilding %s from the snapshot and log of raftd 0.1.0", self._state)
            errors.remove(self._state)
            with closing(SqliteState(self._state.parent)) as machine:
                self._advance(machine, self._origin.applied)

    def _mark_migrated(self) -> None:
        document = self._found.document
        if not document.migrated:
            self._stopped.directory.store(msgspec.structs.replace(document, migrated=True))

    def _advance(self, machine: SqliteState, index: int) -> None:
        file = self._found.snapshot_file
        in_snapshot = self._found.snapshot.last_included_index
        if file is not None and machine.last_applied < in_snapshot:
            restoring.restore(machine, file, in_snapshot)

        def limit_write_ahead_log(_: int) -> None:
            if machine.wants_checkpoint():
                machine.checkpoint(alone=True)

        replay(machine, self._origin.reader(self._read), index, limit_write_ahead_log)

    def _take_snapshot(self, index: int) -> None:
        snapshots = self._found.snapshots
        machine = SqliteState(self._state.parent, durable=not self._rebuilds)
        with closing(machine), self._stopped.temporary(self._found) as path:
            self._advance(machine, index)
            machine.snapshot(path)
            snapshots.adopt(path, snapshots.sync(path, self._describe(machine)))

    def _describe(self, machine: SqliteState) -> SnapshotMetadata:
        members = self._found.snapshot.configuration
        for index, configuration in self._found.recovery.log.configurations:
            members = configuration if index <= machine.last_applied else members
        return SnapshotMetadata(machine.last_applied, machine.last_applied_term, members)

    def _archive(self, skipped: Skipped) -> None:
        archive = self._stopped.path / KEPT
        if not archive.exists():
            partial = archive.with_suffix(".tmp")
            shutil.rmtree(partial, ignore_errors=True)
            try:
                self._copy_files(partial, skipped)
                partial.rename(archive)
            finally:
                shutil.rmtree(partial, ignore_errors=True)
        errors.sync(self._stopped.path)
        how = f"`raftd inspect {archive} --entries 1-{skipped.last}` lists them"
        if (archive / KEYS).exists():
            how = f"to recover their keys, run `raftd restore {archive / KEYS}` on a spare node"
        log.warning(
            "raftd 0.1.0 skipped commands that another 0.1.0 release wrote, up to entry %d, so"
            " their changes are not in the store. %s has a copy of that log; %s"
            " (see operations/upgrade-from-old-releases.md)",
            skipped.last,
            archive,
            how,
        )

    def _copy_files(self, target: Path, skipped: Skipped) -> None:
        """Copy enough of the directory for `raftd inspect`."""
        source = self._stopped.path
        for directory in (target, target / "wal", target / "snapshots"):
            directory.mkdir(PRIVATE)
        files = [source / name for name in ("node-id", "hard-state", "peers")]
        files += [segment.path for segment in self._found.recovery.segments]
        if (snapshot := self._found.snapshot_file) is not None:
            files += [snapshot, snapshot.with_suffix(".meta")]
        for file in files:
            shutil.copy(file, target / file.relative_to(source))
        if skipped.of_first_release and self._found.first_index == 1:
            self._back_up_keys(target / KEYS, skipped.last)
        for path in (*target.rglob("*"), target):
            errors.sync(path)

    def _back_up_keys(self, file: Path, last: int) -> None:
        """Write a backup of the state that the first release had after entry `last`."""
        identity = self._found.document.identity
        machine = SqliteState(self._state.parent, durable=False)
        with closing(machine), self._stopped.temporary(self._found) as snapshot:
            replay(machine, Skipped(False, last).reader(self._read), last)
            machine.snapshot(snapshot)
            info = backup.Backup(
                identity.cluster_id.hex(),
                last,
                machine.last_applied_term,
                dict(self._describe(machine).configuration.addresses),
                identity.name,
                raftd.__version__,
                time.time_ns() // 1_000_000,
            )
            with backup.create(file) as target:
                founding.write_backup(REAL_FILES, snapshot, target, info)
