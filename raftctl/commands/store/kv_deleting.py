"""Deletes a prefix, and keeps the deletions of `raftctl kv` from breaking locks."""

from __future__ import annotations

from collections.abc import Iterable

from raftd.client import lock_keys
from raftd.client.deleting import Steps
from raftd.client.values import Operation
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.call_errors import as_failure
from raftd.ha.cluster.connection import NodeConnection

_STEP = 10_000
"""The maximum number of keys that one request deletes."""


def delete_prefix(connection: NodeConnection, prefix: bytes, *, force: bool) -> Steps:
    """Delete the keys that begin with `prefix`, and return the finished steps. Raises Failure."""
    steps = Steps(prefix, _STEP, force=force)
    while (call := steps.next_call()) is not None:
        try:
            with as_failure():
                steps.take(connection.do(call))
        except Failure as failure:
            if steps.deleted:
                raise Failure(steps.stopped_by(failure), ExitCode.OUTCOME_UNKNOWN) from failure
            if not steps.switch_to_batches(failure.__cause__):
                raise
    return steps


def protect_locks(connection: NodeConnection, operations: Iterable[Operation]) -> None:
    """Raise Failure if one of the operations would break a lock."""
    for call in lock_keys.checks(operations):
        connection.do(call)
