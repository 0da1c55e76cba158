"""Reads and changes the record of a set (raftd.workloads.set_records). Functions raise Failure."""

from __future__ import annotations

from collections.abc import Callable

from raftd.client import calls
from raftd.client.values import Item, Put
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, node_calls
from raftd.ha.cluster.session import Session
from raftd.workloads import set_records
from raftd.workloads.set_records import SetRecord

_ATTEMPTS = 5


def cluster_id(session: Session) -> str:
    return session.do(node_calls.version()).cluster_id


def read(session: Session, unit: str, *, stale: bool = False) -> SetRecord:
    def get(key: str) -> Item | None:
        return session.do(calls.get(key, None, stale=stale))

    return set_records.load(unit, get, cluster_id(session))


def change(session: Session, unit: str, edit: Callable[[SetRecord], SetRecord]) -> SetRecord:
    """Replace the record with the result of `edit`, and return the previous record.

    If an agent changes the record meanwhile, `edit` is called again with the newer record."""
    for _ in range(_ATTEMPTS):
        old = read(session, unit)
        new = edit(old)
        if new == old:
            return old
        puts = [Put(key, value) for key, value in new.changes(old).items()]
        if conditional.write(session, old.revisions, *puts):
            return old
    message = f"the record of {unit} keeps changing: check `raftctl units`, and try again"
    raise Failure(message, ExitCode.COMPARE_FAILED)
