"""A data directory to try the commands on, and how a test runs them."""

from __future__ import annotations

import json
import re
import sqlite3
from contextlib import closing
from pathlib import Path

from click.testing import CliRunner, Result

from raftd.cli import cli
from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry, EntryType
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.replay import committed
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Command, encode_command
from raftd.storage.disk import Disk
from raftd.wire import record

MEMBERS = {name: f"tls+tcp://127.0.0.1:{7000 + n}" for n, name in enumerate(("n1", "n2", "n3"), 1)}
INITIAL = Configuration(tuple(MEMBERS), addresses=MEMBERS)
LAST = 60
"""The index of the last entry."""


def fill(path: Path) -> None:
    """Make the data directory of n1, with a snapshot up to entry 20 and a log up to LAST."""
    disk = reopen(path)
    disk.save(HardState(1, "n1"), [])
    store = SqliteState(path / "state")
    for first in range(1, LAST, 10):
        batch = [put(index) for index in range(first, first + 10)]
        disk.save(None, batch)
        store.apply([committed(entry, 0) for entry in batch])
        if first == 11:
            file = disk.snapshot_path()
            store.snapshot(file)
            disk.adopt_snapshot(file, SnapshotMetadata(20, 1, INITIAL))
    store.close()
    disk.close()


def put(index: int, term: int = 1) -> Entry:
    """Put the entry's own index as the value of one of ten keys."""
    command = commands.Put(f"key{index % 10}".encode(), str(index).encode().ljust(60))
    return entry(index, command, term)


def entry(index: int, command: commands.Command, term: int = 1) -> Entry:
    payload = encode_command(Command(index.to_bytes(8), 0, "n1", commands.encode(command)))
    return record.decode(record.encode(index, term, EntryType.COMMAND, payload, 1_790_000_000_000))


def reopen(directory: Path) -> Disk:
    """Open the directory as a start of the node does."""
    return Disk.open(
        directory, name="n1", cluster_id=bytes(16), initial=INITIAL, segment_bytes=4096
    )


def add_lease(directory: Path, key: bytes = b"lock", ttl_ms: int = 15_000) -> None:
    """Append entries that grant a lease and put the key with it."""
    disk = reopen(directory)
    lease = disk.last_index + 1
    disk.save(None, [entry(lease, commands.LeaseGrant(ttl_ms))])
    disk.save(None, [entry(lease + 1, commands.Put(key, b"", lease))])
    disk.close()


def leases(state: SqliteState) -> list[int]:
    """The ids of all leases. Fails if a key has one."""
    items = queries.decode_items(state.read(commands.encode(commands.Range(b""))))
    assert not any(item.lease for item in items.items)
    found = queries.decode_answer(state.read(queries.encode(queries.Leases())))
    assert isinstance(found, queries.LeasesFound)
    return [lease.id for lease in found.leases]


def value(directory: Path, key: bytes) -> bytes:
    """The value that the newest snapshot in the directory has for a key."""
    disk = reopen(directory)
    file = disk.snapshot_file
    assert file is not None
    query = "SELECT value FROM events JOIN items ON event = id WHERE items.key = ?"
    with closing(sqlite3.connect(file)) as connection:
        row = connection.execute(query, (key,)).fetchone()
    disk.close()
    return bytes(row[0])


def configuration(tmp_path: Path, name: str, label: str = "", data: Path | None = None) -> Path:
    """Write the configuration of a member, whose data directory is `tmp_path`/new/`name`."""
    file = tmp_path / f"{name}.toml"
    data = data or tmp_path / "new" / name
    lines = [f'name = "{name}"', f'data_dir = "{data}"', f'cluster = "{label}"']
    lines += [f'socket = "{tmp_path}/{name}.sock"', "[members]"]
    lines += [f'{each} = "{url}"' for each, url in MEMBERS.items()]
    file.write_text("\n".join(lines) + "\n")
    return file


def raftd(*arguments: object) -> Result:
    """Run a command in this process. It may end with any status, but not with a traceback."""
    result = CliRunner().invoke(cli, [str(each) for each in arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def cluster_id(directory: Path) -> str:
    """The id of the cluster to which a data directory belongs. The directory must be whole."""
    found = json.loads(raftd("inspect", directory, "--json").stdout)
    assert found["whole"]
    return str(found["cluster_id"])


def plan_hash(printed: str) -> str:
    """The hash with which `repair` or `recover` wants to be confirmed."""
    found = re.search(r"--yes ([0-9a-f]{12})", printed)
    assert found is not None
    return found[1]
