"""Reads and changes the record of a set (raftd.workloads.set_records). Functions raise Failure."""

from __future__ import annotations

from collections.abc import Callable

from raftd.client import calls
from raftd.client.values import Item, Put
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import set_records
from raftd.workloads.set_records import SetRecord

_ATTEMPTS = 5


def cluster_id(connection: NodeConnection) -> str:
    return connection.do(node_calls.version()).cluster_id


def read(connection: NodeConnection, unit: str, *, stale: bool = False) -> SetRecord:
    def get(key: str) -> Item | None:
        return connection.do(calls.get(key, None, stale=stale))

    return set_records.load(unit, get, cluster_id(connection))


def change(
    connection: NodeConnection, unit: str, edit: Callable[[SetRecord], SetRecord]
) -> SetRecord:
    """Replace the record with the result of `edit`, and return the previous record.

    If an agent changes the record meanwhile, `edit` is called again with the newer record."""
    for _ in range(_ATTEMPTS):
        old = read(connection, unit)
        new = edit(old)
        if new == old:
            return old
        puts = [Put(key, value) for key, value in new.changes(old).items()]
        if conditional.write(connection, old.revisions, *puts):
            return old
    message = f"the record of {unit} keeps changing: check `raftctl units`, and try again"
    raise Failure(message, ExitCode.COMPARE_FAILED)
