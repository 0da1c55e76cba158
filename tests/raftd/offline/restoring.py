"""Creates backups, and runs `raftd restore` and `raftd recover`."""

from __future__ import annotations

import hashlib
import re
import shlex
from pathlib import Path

from click.testing import Result

from raftd.state_machine.sqlite import SqliteState
from raftd.storage import backup
from raftd.storage.backup import Backup
from tests.raftd.offline.node import (
    plan_hash,
    raftd,
)


def save(directory: Path, members: dict[str, str]) -> Path:
    """Make a backup of an empty cluster with these members."""
    store = SqliteState(directory / "state")
    store.snapshot(directory / "snapshot")
    store.close()
    data = (directory / "snapshot").read_bytes()
    writer = backup.Writer(directory / "backup")
    writer.write(data)
    digest = hashlib.sha256(data).hexdigest()
    writer.finish(Backup("ab" * 16, 0, 1, members, "node1", "0.1.0", 1, len(data), digest))
    return directory / "backup"


def restore(file: Path, *options: object) -> Result:
    return raftd("restore", file, *options)


def next_command(done: Result) -> list[str]:
    """The command for the other hosts, as the first host has printed it."""
    assert done.exit_code == 0, done.output
    found = re.search(r"^    raftd (restore .*)$", done.stdout, re.MULTILINE)
    assert found is not None, done.stdout
    return shlex.split(found[1])


def recover(directory: Path) -> str:
    """Recover and confirm. Returns what was printed."""
    plan = plan_hash(raftd("recover", directory).stderr)
    done = raftd("recover", directory, "--yes", plan)
    assert done.exit_code == 0, done.output
    return done.stdout
