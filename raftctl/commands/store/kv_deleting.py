"""Deletes a prefix, and keeps the deletions of `raftctl kv` from breaking locks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftctl.output.command_session import CommandSession
from raftd.client import lock_keys
from raftd.client.deleting import Steps
from raftd.client.values import Delete
from raftd.errors import Refused
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import encoding
from raftd.ha.cluster.call_errors import checked_reply

_STEP = 10_000
"""The maximum number of keys that one request deletes."""


def delete_prefix(session: CommandSession, prefix: bytes, *, force: bool) -> Steps:
    """Delete the keys that begin with `prefix`, and return the finished steps. Raises Failure."""
    steps = Steps(prefix, _STEP, force=force)
    while (call := steps.next_call()) is not None:
        try:
            reply = session.call(call.method, call.within(session.seconds), changes=call.changes)
            with checked_reply():
                steps.take(call.answer(reply))
        except (Failure, Refused) as error:
            if steps.deleted:
                raise Failure(steps.stopped_by(error), ExitCode.OUTCOME_UNKNOWN) from error
            if isinstance(error, Refused):
                raise _lock_in_use(error) from None
            if error.code is not ExitCode.REFUSED or not steps.switch_to_batches():
                raise
    return steps


def protect_locks(session: CommandSession, operations: Iterable[Mapping[str, Any]]) -> None:
    """Raise Failure if one of these operations of io.raftd.KV.Txn would break a lock."""
    for call in lock_keys.checks(_deletions(operations)):
        reply = session.call(call.method, call.within(session.seconds))
        try:
            with checked_reply():
                call.answer(reply)
        except Refused as error:
            raise _lock_in_use(error) from None


def _deletions(operations: Iterable[Mapping[str, Any]]) -> Iterator[Delete]:
    for operation in operations:
        if operation.get("delete") is not None:
            key = encoding.from_wire(operation["delete"])
            yield Delete(key, prefix=operation.get("prefix") is True)
        for branch in ("then", "otherwise"):
            yield from _deletions((operation.get("txn") or {}).get(branch) or ())


def _lock_in_use(error: Refused) -> Failure:
    advice = "with --force. `raftctl locks` shows the holder"
    return Failure(f"{error} {advice}", ExitCode.REFUSED)
