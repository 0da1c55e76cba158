"""`raftd export BACKUP FILE`: convert a backup to an etcd snapshot."""

from __future__ import annotations

import os
import shlex
from contextlib import closing
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import BinaryIO

import click

from raftd.config import say
from raftd.exit_status import ExitStatus
from raftd.offline import offline
from raftd.offline.sources import BackupSource
from raftd.setup.output import OUTPUT, report
from raftd.state_machine import database
from raftd.state_machine.errors import OSErrors, sync
from raftd.state_machine.kv.contents import Contents
from raftd.storage.files import naming

_FILE = click.Path(path_type=Path, dir_okay=False)


@click.command("export", short_help="Convert a backup to an etcd snapshot.")
@click.argument("backup", metavar="BACKUP", type=_FILE)
@click.argument("file", metavar="FILE", type=_FILE)
@OUTPUT
def export(backup: Path, file: Path, output: str) -> None:
    """Convert BACKUP to an etcd snapshot in the new file FILE.

    Use this command to migrate from raftd to etcd. Create BACKUP with `raftctl snapshot save`, and
    load FILE with `etcdutl snapshot restore`.

    Keys keep their revisions, versions and leases. Their history is not exported, and neither are
    the keys under raftd/ and their leases.

    Disconnect all clients before you save BACKUP. Otherwise, etcd reuses revisions that clients
    have already seen, and two clients could hold the same lock.
    """
    report(output, partial(_export, backup, file))


def _export(backup: Path, file: Path) -> dict[str, object]:
    offline.reject_stdout(file)
    if os.path.lexists(file):
        say.fail(f"{file} already exists; choose another name", ExitStatus.USAGE)
    if not os.access(file.parent, os.W_OK):
        say.fail(f"cannot write to {file.parent}; choose another directory", ExitStatus.USAGE)
    with (
        offline.exit_statuses(),
        offline.open_input(backup) as opened,
        TemporaryDirectory(prefix=".raftd-export-", dir=file.parent) as scratch,
    ):
        state = Path(scratch, "state")
        part = Path(scratch, "snapshot")
        BackupSource(opened).copy_state(state, "reading ")
        part.touch(0o600)
        with naming(file), part.open("r+b") as written:
            counts = _write(state, written)
        sync(part)
        part.rename(file)
        sync(file.parent)
    offline.print_rows([(name.title(), str(count)) for name, count in counts.items()])
    command = shlex.join(
        ["etcdutl", "snapshot", "restore", str(file.absolute()), "--data-dir", "DIR"]
    )
    click.echo(
        f"\nOn each etcd host, run this command with that member's options:\n\n    {command}"
    )
    return {"file": str(file), **counts}


def _write(state: Path, file: BinaryIO) -> dict[str, int]:
    """Write the etcd snapshot. Return the revision and the key and lease counts. Raises OSError."""
    from raftd.etcd import snapshot_file  # noqa: PLC0415 - it loads protobuf

    with OSErrors(state), closing(database.connect(state, mode="ro", immutable=True)) as tables:
        contents = Contents(tables)
        keys, leases = contents.counts()
        snapshot_file.write(file, contents, offline.Progress("writing ", keys))
    return {"revision": contents.revision, "keys": keys, "leases": leases}
