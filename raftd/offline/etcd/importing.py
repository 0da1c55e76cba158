"""`EtcdSource` creates the state of a new cluster from an etcd snapshot.

Each key keeps its revisions and its version, but no history. The state depends only on the file,
`keep_leases` and the first index, so each host can create it independently. The file is read twice,
first to find the newest changes and then for their values, so that the keys need not fit in memory.
"""

# ruff: noqa: S608 - statements are made of constants
from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO, NoReturn

import click

from raftd.api.leases.remote_leases import MAX_TTL_MS
from raftd.config.etcd import Etcd
from raftd.etcd.messages import Message
from raftd.node.peers.old_voters import OldVoters
from raftd.offline import founding
from raftd.offline.etcd.bbolt import Malformed, Reader
from raftd.offline.etcd.snapshot import Snapshot
from raftd.offline.etcd.users import Users
from raftd.state_machine import database, formats
from raftd.state_machine.errors import OSErrors
from raftd.state_machine.kv import leases, writers
from raftd.state_machine.kv.commands import MAX_LEASE_KEYS
from raftd.state_machine.kv.describe import show
from raftd.state_machine.kv.guards import entry_key
from raftd.state_machine.kv.intervals import VISIBLE
from raftd.state_machine.kv.schema import event_id, revision_of
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.kv.transactions import MAX_KEY_BYTES
from raftd.storage.backup import Backup, InvalidBackup
from raftd.storage.files import REAL_FILES

MAX_VALUE_BYTES = 2 << 20
_MIN_TTL_MS = 7000
"""The minimum TTL for the default election timeouts. Local settings must not affect the state."""
_TERM = 1
_WRITER = writers.stored("etcd", writers.IMPORTED)
_MAX_EXAMPLES = 5
"""How many examples of each kind of unsupported data an error message lists."""
_UNSUPPORTED = {
    "keys under raftd/": f"SELECT key FROM items WHERE NOT ({VISIBLE})",
    f"keys longer than {MAX_KEY_BYTES} bytes": (
        f"SELECT key FROM items WHERE length(key) > {MAX_KEY_BYTES}"
    ),
    f"values larger than {MAX_VALUE_BYTES >> 20} MiB": (
        f"SELECT key FROM events WHERE length(value) > {MAX_VALUE_BYTES}"
    ),
    "leases with a negative ID": "SELECT id FROM leases WHERE id < 0",
    f"leases with more than {MAX_LEASE_KEYS} keys": (
        f"SELECT id FROM leases WHERE keys > {MAX_LEASE_KEYS}"
    ),
}


class EtcdSource:
    """A `Source` that reads an etcd snapshot, for a cluster of `members`. `port` is the restored
    node's [etcd] section. Raises InvalidBackup, OSError."""

    def __init__(
        self,
        file: BinaryIO,
        members: Mapping[str, str],
        port: Etcd | None = None,
        *,
        keep_leases: bool,
    ) -> None:
        self.old_voters = OldVoters({})
        self._port = port or Etcd()
        self._name = file.name
        self._keep_leases = keep_leases
        self._keys = self._leases = self._dropped = 0
        with self._reading():
            self._snapshot = found = Snapshot(file)
            self._users = Users(Reader(file, found.size))
        if found.revision > founding.MAX_FIRST_INDEX - founding.MIN_GAP:
            raise InvalidBackup(f"{self._name}: revision {found.revision} is too high for raftd")
        # The cluster ID is derived from this, so hosts that disagree about leases reject each
        # other.
        users = b"users" if self._users.clients else b""
        digest = hashlib.sha256(found.sha256 + bytes([keep_leases]) + users).hexdigest()
        self.info = Backup("", found.revision, _TERM, members, "", "", 0, found.size, digest)

    def has_lasting_leases(self) -> bool:
        return False  # The checksum in `info` covers --keep-leases.

    def write_state(self, first_index: int, path: Path) -> None:
        REAL_FILES.close(REAL_FILES.create(path))
        with OSErrors(path), closing(database.connect(path)) as empty:
            empty.execute(f"PRAGMA page_size = {database.PAGE_BYTES}")
            formats.create(empty, KeyValueTables())
        with self._reading():
            database.begin_at(path, first_index, self._fill)

    def report(self, target: Path) -> None:
        kept = f" and {_count(self._leases, 'lease')}" if self._keep_leases else ""
        click.echo(
            f"Restored {_count(self._keys, 'key')}{kept} from etcd revision"
            f" {self._snapshot.revision} to {target}."
        )
        if not self._keep_leases:
            click.echo(
                f"Skipped {_count(self._leases, 'lease')} with {_count(self._dropped, 'key')}."
                " The cluster grants no leases for its first 80 seconds; see --keep-leases."
            )
        self._users.report(self._port)

    def _fill(self, cursor: sqlite3.Cursor, first_index: int) -> None:
        cursor.executemany(
            "INSERT OR REPLACE INTO items VALUES (?, ?, ?, ?, ?)",
            (
                (each.key, event, each.create_revision, each.version, each.lease)
                for event, each in self._events("keys    ")
            ),
        )
        cursor.execute("DELETE FROM items WHERE version = 0")
        self._add_leases(cursor, first_index)
        origin = writers.NO_USER, _WRITER, first_index // leases.INDEXES_PER_MS
        self._keys = cursor.executemany(
            "INSERT INTO events SELECT event, key, ?, 0, created, version, lease, ?, ?, ?"
            " FROM items WHERE key = ? AND event = ?",
            ((each.value, *origin, each.key, event) for event, each in self._events("values  ")),
        ).rowcount
        if unsupported := "; ".join(_unsupported(cursor)):
            self._refuse(unsupported)
        self._add_clients(cursor, origin)
        cursor.execute("INSERT INTO trimmed VALUES (1, ?)", (first_index - 1,))
        cursor.execute("UPDATE position SET last_applied_term = ?", (_TERM,))

    def _add_clients(self, cursor: sqlite3.Cursor, origin: tuple[int, str, int]) -> None:
        """Insert the imported users as clients, each at an unused revision after etcd's last."""
        clients = self._users.clients.items()
        for revision, (name, client) in enumerate(clients, self._snapshot.revision + 1):
            key = entry_key(name)
            event = event_id(revision, 1)
            cursor.execute("INSERT INTO items VALUES (?, ?, ?, 1, 0)", (key, event, revision))
            cursor.execute(
                "INSERT INTO events VALUES (?, ?, ?, 0, ?, 1, 0, ?, ?, ?)",
                (event, key, client.encode(), revision, *origin),
            )

    def _events(self, activity: str) -> Iterator[tuple[int, Message]]:
        """Yield (event ID, change) for each change. The ID is 0 for a deletion."""
        event = 0
        for change in self._snapshot.changes(activity):
            if not change.version:
                yield 0, change
                continue
            event = max(event + 1, event_id(change.mod_revision, 1))
            if revision_of(event) != change.mod_revision:
                self._refuse(f"the number of keys written in revision {change.mod_revision}")
            yield event, change

    def _add_leases(self, cursor: sqlite3.Cursor, first_index: int) -> None:
        self._leases = cursor.executemany(
            "INSERT INTO leases SELECT ?1, ?2, ?3, 0, '', ?4, ?5, count(*) FROM items"
            " WHERE lease = ?1 AND lease != 0",
            (
                (id_, first_index - 1, _ttl_ms(ttl), _WRITER, writers.NO_USER)
                for id_, ttl in self._snapshot.leases()
            ),
        ).rowcount
        # In etcd, a key whose lease is missing never expires.
        cursor.execute(
            "UPDATE items SET lease = 0 WHERE lease != 0 AND lease NOT IN (SELECT id FROM leases)"
        )
        if not self._keep_leases:
            self._dropped = cursor.execute("DELETE FROM items WHERE lease != 0").rowcount
            cursor.execute("DELETE FROM leases")
            leases.reset_all(cursor, first_index)

    def _refuse(self, what: str) -> NoReturn:
        raise InvalidBackup(
            f"{self._name}: raftd does not support {what}. Delete this data in etcd, compact etcd,"
            " and save a new snapshot"
        )

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except Malformed as error:
            raise InvalidBackup(
                f"{self._name}: not a valid etcd snapshot: {error}; create one with"
                " `etcdctl snapshot save`"
            ) from error


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _ttl_ms(seconds: int) -> int:
    return min(max(seconds * 1000, _MIN_TTL_MS), MAX_TTL_MS)


def _unsupported(cursor: sqlite3.Cursor) -> Iterator[str]:
    for what, query in _UNSUPPORTED.items():
        if first := cursor.execute(query).fetchmany(_MAX_EXAMPLES):
            names = (show(each) if isinstance(each, bytes) else f"{each:x}" for (each,) in first)
            more = sum(1 for _ in cursor)
            yield f"{what} ({', '.join(names)}{f' and {more} more' if more else ''})"
