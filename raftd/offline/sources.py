"""The sources of `raftd restore`: a raftd backup or an etcd snapshot."""

from __future__ import annotations

import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from typing import BinaryIO, Protocol

import click

from raftd.config import say
from raftd.config.config import Config
from raftd.exit_status import ExitStatus
from raftd.node.peers.old_voters import OldVoters
from raftd.offline import founding, offline, old_cluster
from raftd.offline.clients import print_clients
from raftd.offline.etcd import bbolt
from raftd.state_machine import copies, database
from raftd.state_machine.errors import CorruptState
from raftd.state_machine.kv import leases
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.storage import backup
from raftd.storage.backup import Backup, InvalidBackup
from raftd.storage.files import REAL_FILES, naming


class Source(Protocol):
    info: Backup
    old_voters: OldVoters
    """The raftd nodes that may still run the cluster that the data comes from."""

    def has_lasting_leases(self) -> bool:
        """Return whether the state will keep leases that `info` does not already imply."""

    def write_state(self, first_index: int, path: Path) -> None:
        """Create the state file `path` for a cluster whose log begins at `first_index`. Raises
        InvalidBackup, OSError."""

    def report(self, target: Path) -> None:
        """Print what was restored to the directory `target`."""


def open_source(
    file: BinaryIO, config: Config | None, given: str | None, *, keep_leases: bool
) -> Source:
    """Detect the format of `file`, and return its source. `given` is the value of --members.
    Raises InvalidBackup or OSError, and exits if the options do not fit the format."""
    if not (file.seekable() and bbolt.is_bbolt_file(file)):
        source = BackupSource(file)
        if keep_leases:
            say.fail(
                f"{file.name} is a raftd backup, but --keep-leases applies only to etcd snapshots;"
                " omit the option",
                ExitStatus.USAGE,
            )
        return source
    if given is None and (config is None or config.own_keys or config.join):
        say.fail(
            f"{file.name} is an etcd snapshot; specify the members of the new cluster with"
            " --members NAME=ADDRESS,...",
            ExitStatus.USAGE,
        )
    from raftd.offline.etcd.importing import EtcdSource  # noqa: PLC0415 - it loads protobuf

    if config is None:
        return EtcdSource(file, {}, keep_leases=keep_leases)
    return EtcdSource(file, config.members, config.etcd, keep_leases=keep_leases)


class BackupSource:
    """A `Source` that reads a raftd backup."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.info = backup.read(file)
        self.old_voters = OldVoters(dict(self.info.members))
        if self.info.is_marked_stale:
            say.warning(
                f"{file.name} is a stale backup: it ends at entry"
                f" {self.info.last_included_index}, and may lack later acknowledged writes"
            )

    def has_lasting_leases(self) -> bool:
        # The first releases have no table of leases. `copy_state` reports a corrupt file.
        with suppress(sqlite3.DatabaseError):
            connection = database.connect(Path(self._file.name), mode="ro", immutable=True)
            with closing(connection):
                return bool(leases.lasting(connection.cursor()))
        return False

    def write_state(self, first_index: int, path: Path) -> None:
        self.copy_state(path, "restoring")
        date_ms = founding.date_ms(self.info, first_index)
        old_cluster.begin_state(path, first_index, date_ms, self.old_voters)
        print_clients(path)

    def copy_state(self, path: Path, activity: str) -> None:
        """Copy the state to the new file `path`, verify it, and upgrade its format."""
        source = self._file
        info = self.info
        progress = offline.Progress(activity, info.size)
        handle = REAL_FILES.create(path)
        try:
            done = 0
            for chunk in backup.pieces(source, info):
                with naming(path):
                    REAL_FILES.write_all(handle, chunk, done)
                done += len(chunk)
                progress(done)
        finally:
            REAL_FILES.close(handle)
        try:
            index = copies.verify(path, KeyValueTables(), Path(source.name))
        except CorruptState as error:
            raise InvalidBackup(
                f"{source.name}: the data in the backup is unusable: {error}"
            ) from error
        if index != info.last_included_index:
            raise InvalidBackup(
                f"{source.name}: the backup contains the state up to entry {index}, but its"
                f" metadata says {info.last_included_index}"
            )
        copies.convert(path, KeyValueTables())

    def report(self, target: Path) -> None:
        click.echo(f"Restored all entries up to {self.info.last_included_index} to {target}.")
        click.echo(
            "Stop all nodes of the old cluster before you start the new one. Otherwise, a"
            "\nservice could run in both clusters (split-brain)."
        )
