"""The store with etcd's operations, on intervals of keys: `Intervals`.

Calls are like those of raftd.api.kv.store. Keys under raftd/ do not exist here: see
raftd.state_machine.kv.intervals.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import trio

from raftd import errors
from raftd.api.base.access import DAEMON, Action, Caller, check_interval
from raftd.api.base.limits import within
from raftd.api.base.pending_result import PendingResult
from raftd.api.kv import trimming
from raftd.api.kv.endpoints import check_member
from raftd.api.kv.revisions import Encode, unchanged
from raftd.api.kv.store import TIME_TO_READ, Store, decode_answer
from raftd.api.kv.validation import validate, validate_numbers
from raftd.api.kv.watches import READ_TIMEOUT, Watch, Watches, reader_of
from raftd.errors import Code
from raftd.node.node import Node
from raftd.node.requests.lanes import Floor
from raftd.scheduler.future import Future
from raftd.state_machine.kv import compaction, transacting
from raftd.state_machine.kv.commands import (
    Assign,
    Changed,
    Compact,
    Decided,
    Get,
    Put,
    Remove,
    Select,
    Transaction,
    WideTransaction,
    encode,
)
from raftd.state_machine.kv.intervals import HIDDEN, common_prefix
from raftd.state_machine.kv.queries import (
    Found,
    Listed,
    Measured,
    Recall,
    Recalled,
    Rows,
    Scope,
    Several,
    Transacted,
    decode_items,
    decode_rows,
)

_Done = tuple[Decided, tuple[Found, ...]]
_Reads = Callable[[Transaction, Decided], Recall | None]


class Intervals:
    def __init__(self, node: Node, store: Store, watches: Watches) -> None:
        self._node = node
        self._store = store
        self._watches = watches

    @property
    def revision(self) -> int:
        """The newest revision that this node has applied, or has returned for a write."""
        return self._store.own_writes.revision

    def check_member(self) -> None:
        """Raise Refused if this node was removed."""
        check_member(self._node)

    def select(
        self, select: Select, *, stale: bool, caller: Caller, timeout: float
    ) -> PendingResult[Found]:
        self.check_member()
        key = select.key
        read = self._store.read
        if select == Select(key, b"", select.limit) and not key.startswith(HIDDEN):
            return read(Get(key), _found, stale=stale, caller=caller, timeout=timeout)
        validate_numbers(select)
        # The revision may come from a node that is ahead. Only the leader knows whether it exists.
        stale = stale and select.revision <= self.revision
        return read(select, decode_answer, stale=stale, caller=caller, timeout=timeout)

    async def read_listed(
        self,
        found: Found,
        positions: slice,
        *,
        size_only: bool = False,
        caller: Caller,
        timeout: float,
    ) -> Found | Measured:
        """Return the items at the first of these `positions` in the listing of a large result, or
        only their size. The caller's rights were checked when `found` was read.

        Raises Trimmed if a listed version has left the history meanwhile."""
        listing = found.listing
        assert listing is not None
        listed = Listed(tuple(listing.events[positions]), listing.keys_only, size_only)
        answer = await self._node.read(
            encode(Recall(False, (), listed)),
            stale=True,
            timeout=timeout,
            reader=caller.reader,
            floor=Floor(found.revision),
        )
        page: Found | Measured = decode_answer(answer)
        return page

    def get_several(
        self, keys: tuple[bytes, ...], *, caller: Caller, timeout: float
    ) -> PendingResult[Rows]:
        """Get all keys with one linearizable read. No key may be under raftd/. Errors are always
        delivered through the answer, never raised immediately."""
        try:
            self.check_member()
            read = self._store.read
            return read(Several(keys), decode_rows, stale=False, caller=caller, timeout=timeout)
        except errors.CallFailed as error:
            return PendingResult(Future.failed(error), decode_rows)

    def put(
        self, key: bytes, value: bytes, lease: int = 0, *, caller: Caller, timeout: float
    ) -> PendingResult[Changed]:
        if lease < 0:
            raise errors.Refused(f"there is no lease {lease}", code=Code.NO_SUCH_LEASE)
        return self._store.change(Put(key, value, lease), caller=caller, timeout=timeout)

    def transact(
        self, txn: Transaction, *, stale: bool = False, caller: Caller, timeout: float
    ) -> PendingResult[Transacted]:
        """Run a transaction. If no branch writes, it runs as a read and may be `stale`. It also
        fails with OutcomeUnknown if keys were changed but the results cannot be read."""
        self.check_member()
        validate(txn)
        parts = [*transacting.parts(txn)]
        if not any(isinstance(each, (Assign, Remove)) for each in parts):
            revisions = (each.revision for each in parts if isinstance(each, Select))
            stale = stale and max(revisions, default=0) <= self.revision
            return self._store.read(txn, decode_answer, stale=stale, caller=caller, timeout=timeout)
        deletes_interval = any(isinstance(each, Remove) and each.end for each in parts)
        if deletes_interval:
            txn = WideTransaction(txn.compare, txn.then, txn.otherwise)
        done = self._propose(txn, transacting.reads, caller, timeout)
        return PendingResult(done, lambda result: transacting.outcome(txn, *result))

    def compare_and_put(
        self, txn: Transaction, *, caller: Caller, timeout: float
    ) -> PendingResult[Transacted]:
        """Run a transaction on a faster path than `transact`. `then` must be one `Assign` without
        `previous`, and `otherwise` may only read."""
        self.check_member()
        return PendingResult(
            self._propose(txn, _reads_if_failed, caller, timeout), partial(_put_or, txn)
        )

    def _propose(
        self, txn: Transaction, reads: _Reads, caller: Caller, timeout: float
    ) -> Future[_Done]:
        done: Future[_Done] = Future()
        deadline = self._node.core.scheduler.now + timeout
        applied = self._store.propose(txn, caller=caller, timeout=timeout)
        applied.when_done(partial(self._recall, txn, reads, caller, deadline, done))
        return done

    def _recall(
        self,
        txn: Transaction,
        reads: _Reads,
        caller: Caller,
        deadline: float,
        done: Future[_Done],
        applied: Future[bytes],
    ) -> None:
        if (decided := self._store.decided(applied, done)) is None:
            return
        if (query := reads(txn, decided)) is None:
            done.set((decided, ()))
            return
        self._node.read(
            encode(query),
            stale=True,
            timeout=max(deadline - trio.current_time(), TIME_TO_READ),
            reader=caller.reader,
            floor=Floor(decided.revision, recipient=done.recipient),
        ).when_done(partial(_recalled, decided, done))

    async def compact(
        self, revision: int, *, physical: bool = False, caller: Caller, timeout: float
    ) -> int:
        """Refuse reads and new watches before `revision`. Returns the revision of this change.

        A `physical` compaction also erases that history, even if it had been compacted before."""
        self.check_member()
        erase = partial(trimming.trim, self._store, revision, caller=DAEMON, timeout=timeout)
        erases = physical and revision > 0
        try:
            changed = await self._store.change(Compact(revision), caller=caller, timeout=timeout)
        except errors.Refused as error:
            if erases and error.code == Code.TRIMMED:
                await erase()  # The client may be repeating a call that has timed out.
            raise
        if erases:
            await erase()
        return changed.revision

    def watch(
        self,
        key: bytes,
        end: bytes,
        *,
        after: int,
        previous: bool,
        caller: Caller,
        encode: Encode = unchanged,
        send_now: Callable[[list[Any]], bool] | None = None,
    ) -> Watch:
        """Watch an interval, like `Watches.watch`. Events may include the previous value even if
        `previous` is False."""
        self.check_member()
        check_interval(caller, Action.READ, key, end)
        within("after", after, 0)
        watched = common_prefix(key, end), bool(end)
        watch = Watch(self._watches, watched, after, send_now, encode, reader_of(caller))
        watch.scope = Scope(key, end, previous)
        if after < self.revision:
            watch.admit = partial(self._check_compaction, after)
        return watch

    async def _check_compaction(self, after: int) -> None:
        """Raise Trimmed if the watch starts before the revision of the last compaction."""
        answer = await self._node.read(
            encode(Get(compaction.KEY)),
            stale=True,
            timeout=READ_TIMEOUT,
            reader=reader_of(DAEMON),
            floor=Floor(self.revision),
        )
        if after < (first := compaction.revision_in(decode_items(answer).items) - 1):
            raise errors.Trimmed(first)


def _found(answer: bytes) -> Found:
    found = decode_items(answer)
    return Found(found.items, len(found.items), False, found.applied_index)


def _reads_if_failed(txn: Transaction, decided: Decided) -> Recall | None:
    return transacting.reads(txn, decided) if decided.failed[0] else None


def _put_or(txn: Transaction, done: _Done) -> Transacted:
    decided, found = done
    if decided.failed[0]:
        return transacting.outcome(txn, decided, found)
    return Transacted(decided.revision, True, (Found((), 1, False, decided.revision),))


def _recalled(decided: Decided, done: Future[_Done], answer: Future[bytes]) -> None:
    try:
        recalled: Recalled = decode_answer(answer.result())
    except errors.CallFailed as error:
        if any(decided.counts):
            text = f"the transaction was committed at revision {decided.revision}"
            done.fail(errors.OutcomeUnknown(f"{text}, but its results cannot be read: {error}"))
        elif isinstance(error, errors.Trimmed):
            done.fail(errors.Busy("the revision that the transaction read was trimmed; try again"))
        else:
            done.fail(error)
    else:
        done.set((decided, recalled.found))
