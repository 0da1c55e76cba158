"""`export`: writes the keys and leases of a state as a snapshot of etcd."""

# ruff: noqa: S608 - statements are made of constants
from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from raftd.etcd.messages import Message, pb
from raftd.offline.etcd import snapshot
from raftd.offline.offline import Progress
from raftd.state_machine import database
from raftd.state_machine.errors import OSErrors
from raftd.state_machine.kv.intervals import VISIBLE
from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.kv.schema import REVISION

_NEWEST = f"FROM events WHERE id IN (SELECT event FROM items WHERE {VISIBLE})"
_FIELDS = "key", "value", "create_revision", "mod_revision", "version", "lease"


def export(state: Path, file: BinaryIO) -> dict[str, int]:
    """Returns the revision, and the numbers of keys and leases. Raises OSError."""
    with OSErrors(state), closing(database.connect(state, mode="ro", immutable=True)) as tables:
        revision = max(1, database.position(tables)[0])
        (count,) = tables.execute(f"SELECT count(*) FROM items WHERE {VISIBLE}").fetchone()
        leases = tables.execute(
            "SELECT id, (ttl_ms + 999) / 1000 FROM leases WHERE id > ? ORDER BY id", (FOUNDING,)
        ).fetchall()
        snapshot.write(file, revision, _keys(tables, count), leases)
    return {"revision": revision, "keys": count, "leases": len(leases)}


def _keys(tables: sqlite3.Connection, count: int) -> Iterator[Message]:
    progress = Progress("writing ", count)
    query = f"SELECT key, value, created, {REVISION}, version, lease {_NEWEST} ORDER BY id"
    for done, row in enumerate(tables.execute(query), 1):
        yield pb.KeyValue(**dict(zip(_FIELDS, row, strict=True)))
        progress(done)
