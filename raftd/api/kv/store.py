"""Reads and writes the replicated key-value store, through any node: `Store`.

A call immediately returns a `PendingResult`. That fails with an exception from raftd.errors, which
says whether anything may have changed. A call that is invalid or not permitted may raise the
exception immediately. `timeout` is in seconds.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import msgspec
import trio

from raftd import errors
from raftd.api.base.access import (
    Caller,
    check_query,
)
from raftd.api.base.limits import within
from raftd.api.base.pending_result import PendingResult
from raftd.api.kv.own_writes import OwnWrites
from raftd.api.kv.proposals import Proposals, refusal
from raftd.node.node import Node
from raftd.scheduler.future import Future
from raftd.state_machine.kv import commands, outcome, queries
from raftd.state_machine.kv.commands import BaseCommand, Changed, Decided, Read, Txn
from raftd.state_machine.kv.outcome import Outcome
from raftd.state_machine.kv.queries import Events, Item, Items, Pages, Query, ReadAt, Trimmed
from raftd.state_machine.kv.schema import last_event_id

T = TypeVar("T")
TIME_TO_READ = 1.0
"""The minimum number of seconds allowed for fetching the reads of a committed transaction."""
_RETRY_INTERVAL = 0.2


class Store:
    """The key-value store, accessed through `node`."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.propose = Proposals(node).propose
        self.own_writes = OwnWrites(node)

    def put(
        self, key: bytes, value: bytes, lease: int = 0, *, caller: Caller, timeout: float
    ) -> PendingResult[Changed]:
        """Set `key`. The log records the caller."""
        return self.change(commands.Put(key, value, lease), caller=caller, timeout=timeout)

    def delete(self, key: bytes, *, caller: Caller, timeout: float) -> PendingResult[Changed]:
        """Remove `key`. It is not an error if it does not exist."""
        return self.change(commands.Delete(key), caller=caller, timeout=timeout)

    def txn(self, txn: Txn, *, caller: Caller, timeout: float) -> PendingResult[Outcome]:
        """Compare, then change and read, all at one revision.

        A false comparison is not an error. Fails with Refused if the transaction would read or
        change too much. If it has changed something, its results can be lost: see Outcome."""
        applied = self.propose(txn, caller=caller, timeout=timeout)
        done: Future[Outcome] = Future()
        deadline = trio.current_time() + timeout
        applied.when_done(partial(self._fetch_txn_reads, caller, txn, deadline, done))
        return PendingResult(done, _itself)

    def get(
        self,
        key: bytes,
        *,
        revision: int | None = None,
        stale: bool = False,
        caller: Caller,
        timeout: float,
    ) -> PendingResult[Item | None]:
        """Get the newest value of `key`, or its value at `revision`. A `stale` read uses this
        node's applied state. Fails with Trimmed if `revision` is no longer in the history."""
        if revision is None:
            return self.read(commands.Get(key), _first, stale=stale, caller=caller, timeout=timeout)
        return self._read_at(
            commands.Get(key), revision, _first_of, stale=stale, caller=caller, timeout=timeout
        )

    def range(
        self,
        prefix: bytes = b"",
        *,
        limit: int = commands.MAX_RANGE,
        after: bytes | None = None,
        revision: int | None = None,
        stale: bool = False,
        caller: Caller,
        timeout: float,
    ) -> PendingResult[Items]:
        """List up to `limit` keys that start with `prefix` and follow `after`, in byte order."""
        within("limit", limit)
        query = commands.Range(prefix, min(limit, commands.MAX_RANGE), after)
        if revision is None:
            return self.read(
                query, queries.decode_items, stale=stale, caller=caller, timeout=timeout
            )
        return self._read_at(query, revision, _itself, stale=stale, caller=caller, timeout=timeout)

    def history(
        self,
        key: bytes,
        *,
        prefix: bool = False,
        before: int | None = None,
        limit: int = commands.MAX_RANGE,
        stale: bool = False,
        caller: Caller,
        timeout: float,
    ) -> PendingResult[Events]:
        """List the changes of `key`, or of all keys that start with it, before revision `before`,
        newest first."""
        within("before", before)
        within("limit", limit)
        query = queries.History(key, prefix, before, min(limit, commands.MAX_RANGE))
        return self.read(query, decode_answer, stale=stale, caller=caller, timeout=timeout)

    def change(
        self, command: BaseCommand, *, caller: Caller, timeout: float
    ) -> PendingResult[Changed]:
        """Apply `command` on all nodes. Fails with Refused if a member does not support it yet."""
        return PendingResult(self.propose(command, caller=caller, timeout=timeout), self._changed)

    def _changed(self, applied: bytes) -> Changed:
        result = _result(applied)
        assert isinstance(result, Changed)
        self.own_writes.answered(result.revision)
        return result

    def decided(self, applied: Future[bytes], done: Future[Any]) -> Decided | None:
        """Return the result of a proposed transaction. On an error, fail `done` and return None."""
        try:
            result = _result(applied.result())
        except errors.CallFailed as error:
            done.fail(error)
            return None
        assert isinstance(result, Decided)
        self.own_writes.answered(result.revision)
        return result

    def _fetch_txn_reads(
        self,
        caller: Caller,
        txn: Txn,
        deadline: float,
        done: Future[Outcome],
        applied: Future[bytes],
    ) -> None:
        """Fetch the values that a transaction has read, and complete `done`. The transaction's
        result does not contain them: see raftd.state_machine.kv.commands."""
        if (decided := self.decided(applied, done)) is None:
            return
        query = outcome.reads(txn, decided)
        if query is None:
            done.set(outcome.outcome(txn, decided, ()))
            return
        deadline = max(deadline, trio.current_time() + TIME_TO_READ)
        _Reading(self._node, caller, txn, decided, query, deadline, done).begin()

    def read(
        self,
        query: Query,
        decode: Callable[[bytes], T],
        *,
        stale: bool,
        caller: Caller,
        timeout: float,
    ) -> PendingResult[T]:
        """Query the state machine. `decode` converts its encoded response into the value."""
        check_query(caller, query)
        body = commands.encode(query)
        floor = self.own_writes.floor(caller, timeout) if stale else None
        read = self._node.read(
            body, stale=stale, timeout=timeout, reader=caller.reader, floor=floor
        )
        return PendingResult(read, decode)

    def _read_at(
        self,
        read: Read,
        revision: int,
        decode: Callable[[Items], T],
        *,
        stale: bool,
        caller: Caller,
        timeout: float,
    ) -> PendingResult[T]:
        """Read at a past revision. If this node has applied it, no other node is asked."""
        within("revision", revision)
        return self.read(
            ReadAt(False, ((last_event_id(revision), read),)),
            lambda answer: decode(_page(answer, revision)),
            stale=stale or self._node.applied_index >= revision,
            caller=caller,
            timeout=timeout,
        )


class _Reading(msgspec.Struct, frozen=True):
    """Finds in the history what a transaction has read, and gives `done` the outcome."""

    node: Node
    caller: Caller
    txn: Txn
    decided: Decided
    query: ReadAt
    deadline: float
    done: Future[Outcome]

    def begin(self) -> None:
        answer = self.node.read(
            commands.encode(self.query),
            stale=self.node.applied_index >= self.decided.revision,
            timeout=self.deadline - trio.current_time(),
            reader=self.caller.reader,
        )
        answer.recipient = self.done.recipient
        answer.when_done(self._answered)

    def _answered(self, answer: Future[bytes]) -> None:
        try:
            found: Pages = decode_answer(answer.result())
        except errors.CallFailed as error:
            self._failed(error)
            return
        if found.pages[0].applied_index < self.decided.revision:
            self._failed(errors.Busy("this node's state was replaced by an older one"))
        else:
            self.done.set(outcome.outcome(self.txn, self.decided, found.pages))

    def _failed(self, error: errors.CallFailed) -> None:
        decided = self.decided
        now = trio.current_time()
        may_pass = isinstance(error, errors.Busy | errors.NoQuorum)
        if may_pass and now < self.deadline:
            self.node.core.scheduler.at(min(now + _RETRY_INTERVAL, self.deadline), self.begin)
        elif not any(decided.counts):  # it has changed nothing, so it can fail like a read
            if isinstance(error, errors.Trimmed):
                error = errors.Busy("the revision that the transaction read was trimmed; try again")
            self.done.fail(error)
        elif may_pass:
            text = f"the transaction was committed at revision {decided.revision}, but the call"
            self.done.fail(
                errors.OutcomeUnknown(f"{text} timed out before its keys were read: {error}")
            )
        else:
            self.done.set(Outcome(decided.revision, decided.failed[0], (), str(error)))


def _result(applied: bytes) -> Changed | Decided:
    result: commands.Result = commands.decode_result(applied)
    if type(result) is Changed or type(result) is Decided:  # `match` takes much longer
        return result
    match result:
        case commands.Invalid(reason):
            raise errors.Invalid(reason)
        case commands.Declined(reason, code):
            raise refusal(code, reason)
        case commands.Refused(reason):
            raise errors.Refused(reason)
    return result


def decode_answer(answer: bytes) -> Any:
    """Decode a `queries.PendingResult`. Raises Trimmed, Refused."""
    found = queries.decode_answer(answer)
    if isinstance(found, Trimmed):
        raise errors.Trimmed(found.first)
    if isinstance(found, queries.Unanswered):
        raise refusal(found.code, found.reason)
    return found


def _page(answer: bytes, revision: int) -> Items:
    pages: Pages = decode_answer(answer)
    (page,) = pages.pages
    if page.applied_index < revision:
        raise errors.Refused(
            f"revision {revision} does not exist yet: the newest is {page.applied_index}",
            code=errors.Code.FUTURE_REVISION,
        )
    return page


def _first(answer: bytes) -> Item | None:
    return _first_of(queries.decode_items(answer))


def _first_of(found: Items) -> Item | None:
    return found.items[0] if found.items else None


def _itself(value: T) -> T:
    return value
