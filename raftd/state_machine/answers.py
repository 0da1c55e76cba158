"""The table with the results of commands whose clients may still wait: `keep` and `find`.

A node responds to its clients when it applies their commands. After a partition, it may get a
snapshot instead of these entries. To cover this case, every node keeps the results in its state,
and snapshots include them. If a client still waits and the snapshot has no result for it, its
command is not in the snapshot.

The ids of a node's commands increase along the log, until the node restarts. Each command names
the oldest one that was still pending when it was created. Only results from that one on are kept,
and a node limits how many bytes of commands that may be (raftd.node.requests.writes). Results from
before a restart are deleted with the node's next command, and all when the member is removed.

A row has the results for one node from one batch, as a msgpack map by their ids, because a row for
each command would make writes slower. Nodes apply the log in different batches, so their rows
differ, and this table is not part of the hash of the tables.
"""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Sequence

import msgspec

from raftd.state_machine.state_machine import Committed

SCHEMA = {
    "answers": "CREATE TABLE answers (node TEXT NOT NULL, last_id BLOB NOT NULL,"
    " results BLOB NOT NULL) STRICT",
}

_FORGET = "DELETE FROM answers WHERE node = ? AND last_id NOT BETWEEN ? AND ?"
_ADD = "INSERT INTO answers VALUES (?, ?, ?)"
_encode = msgspec.msgpack.encode
_decode = msgspec.msgpack.Decoder(dict[bytes, bytes]).decode


def keep(cursor: sqlite3.Cursor, batch: Sequence[Committed], results: Sequence[bytes]) -> None:
    """Store the results of a batch of entries, and delete those that no client waits for."""
    new: defaultdict[str, dict[bytes, bytes]] = defaultdict(dict)
    newest: dict[str, Committed] = {}
    for entry, result in zip(batch, results, strict=True):
        if entry.oldest_id:
            new[entry.node][entry.id] = result
            newest[entry.node] = entry
        elif entry.members:
            _forget_others(cursor, entry.members)
            newest = {node: last for node, last in newest.items() if node in entry.members}
    for node, last in newest.items():
        cursor.execute(_FORGET, (node, last.oldest_id, last.id))
        wanted = {id_: result for id_, result in new[node].items() if id_ >= last.oldest_id}
        cursor.execute(_ADD, (node, last.id, _encode(wanted)))


def _forget_others(cursor: sqlite3.Cursor, members: Sequence[str]) -> None:
    for (node,) in cursor.execute("SELECT DISTINCT node FROM answers").fetchall():
        if node not in members:
            cursor.execute("DELETE FROM answers WHERE node = ?", (node,))


def find(cursor: sqlite3.Cursor, node: str) -> dict[bytes, bytes]:
    """Return the results that are kept for `node`, by the ids of its commands."""
    found: dict[bytes, bytes] = {}
    for (results,) in cursor.execute("SELECT results FROM answers WHERE node = ?", (node,)):
        found |= _decode(results)
    return found
