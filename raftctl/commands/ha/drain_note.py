"""Records who has drained a node, and why. A drain continues if that is not possible."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

from raftd.client import calls
from raftd.client.values import Compare, Delete, Put
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.reboot import turns
from raftd.workloads import drain_notes
from raftd.workloads.drain_notes import DRAIN_NOTES, MAX_REASON, DrainNote
from raftd.workloads.keys import DRAINED


def revision(connection: NodeConnection) -> int:
    """Return the local node's revision of the store, or 0 if it is unknown."""
    try:
        return connection.do(calls.keys(DRAINED, stale=True)).revision
    except Failure:
        return 0


def record(connection: NodeConnection, node: str, note: DrainNote) -> None:
    """Attach the note to the drain of a node that has just been drained. Warn if a reason that the
    administrator has specified is lost."""
    try:
        is_recorded = connection.do(node_calls.status()).writable and _write(connection, node, note)
    except Failure:
        connection.close()
        is_recorded = False
    if note.reason and not is_recorded:
        message = "cannot record the reason: repeat the command when the cluster can write"
        print(f"raftctl: warning: {message}", file=sys.stderr)


def delete(connection: NodeConnection, node: str) -> None:
    """Delete the note of a drain that has ended. A note that remains does no harm."""
    key = f"{DRAIN_NOTES}{node}"
    with suppress(Failure):
        if connection.do(calls.get(key, None, stale=True)) is not None:
            is_undrained = Compare(f"{DRAINED}{node}", absent=True)
            conditional.write(connection, {}, Delete(key), only_if=[is_undrained])


def _write(connection: NodeConnection, node: str, note: DrainNote) -> bool:
    """Write the note unless the drain has a better one. Return False if the drain has ended."""
    if note.for_reboot and (turn := turns.read(connection, stale=True)) and turn.drained:
        return True  # An administrator has drained the node, and that drain outlasts the reboot.
    key = f"{DRAINED}{node}"
    read_key = calls.get(key, None, stale=False)
    item = connection.do(read_key)
    if item is None:
        # Without elected services, the command has left this key to the node, which may be slower.
        conditional.write_if_value(connection, None, Put(key, ""))
        item = connection.do(read_key)
    if item is None:
        return False
    stored = connection.do(calls.get(f"{DRAIN_NOTES}{node}", None, stale=True))
    old = drain_notes.decode(stored.value if stored else "")
    ends_reboot = old.for_reboot and not note.for_reboot
    if old.drain == item.created and not (note.reason or ends_reboot):
        return True
    sudo_user = os.environ.get("SUDO_USER", "")[:MAX_REASON]
    value = drain_notes.encode(note._replace(drain=item.created, sudo_user=sudo_user))
    connection.do(calls.put(f"{DRAIN_NOTES}{node}", value, None))
    return True
