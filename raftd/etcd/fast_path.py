"""`FastPath`: a fast path for the three most common requests, get, put and compare-and-put.

kv.py offers it each request first, and falls back to the general (long) path if it declines. Both
paths produce byte-for-byte identical responses. `Call` has already admitted the request, and
raftd.api checks rights and limits as usual.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial

from raftd.api.base.access import Action, Caller, check
from raftd.etcd import responses
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.operations import assign_of, condition_of
from raftd.etcd.port_interface import PortInterface
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Changed, Select, Transaction
from raftd.state_machine.kv.intervals import HIDDEN
from raftd.state_machine.kv.queries import Rows, Transacted

MAX_GETS = 512
"""The limit on gets in flight, because all their responses may be built in one event loop turn."""
_TICK = 0.01
"""Seconds. Gets share a query if their timeouts end in the same tick."""

_Gets = list[tuple[Call, bytes]]


class FastPath:
    """The fast path. `get`, `put` and `txn` return False, without side effects, to decline."""

    def __init__(self, port: PortInterface[Call], slow_get: Callable[[Call, Select], None]) -> None:
        self._port = port
        self._intervals = port.api.intervals
        self._endpoints = port.api.endpoints
        self._slow_get = slow_get
        self._gathered: dict[tuple[Caller, int], _Gets] = {}
        """The gets of this turn, grouped by caller and timeout in ticks. Each group is a query."""
        self._gets = 0
        """The number of gets that are gathered or awaiting their query. At most MAX_GETS."""
        # Reused messages. Only numbers are set in them, because protobuf would keep all old bytes.
        self._put = pb.PutResponse(header=port.header(0))
        self._succeeded = pb.TxnResponse(header=port.header(0), succeeded=True)
        self._put_header = self._put.header
        self._txn_header = self._succeeded.header
        self._inner_header = self._succeeded.responses.add().response_put.header

    # ---- a linearizable read of one key

    def get(self, call: Call, request: Message) -> bool:
        key = request.key
        caller = call.caller
        if self._gets >= MAX_GETS or not _asks_only_for(key, request) or key.startswith(HIDDEN):
            return False
        if caller.rights is not None:
            self._intervals.check_member()
            check(caller, Action.READ, key)  # check now, or a denial would fail the whole group
        if not self._gathered:
            self._port.scheduler.soon(self._read)
        group = caller, math.ceil(call.timeout / _TICK)
        self._gathered.setdefault(group, []).append((call, key))
        self._gets += 1
        call.exchange.retain()
        return True

    def _read(self) -> None:
        gathered, self._gathered = self._gathered, {}
        for (caller, ticks), gets in gathered.items():
            keys = tuple([key for _, key in gets])
            answer = self._intervals.get_several(keys, caller=caller, timeout=ticks * _TICK)
            began = self._port.scheduler.now
            answer.future.when_done(partial(self._answered, gets, began, answer.decode))

    def _answered(
        self, gets: _Gets, began: float, decode: Callable[[bytes], Rows], done: Future[bytes]
    ) -> None:
        try:
            self._reply_rows(gets, decode(done.result()), began)
        except Exception as error:
            for call, _ in gets:
                call.fail(error)
        self._gets -= len(gets)
        for call, _ in gets:
            call.exchange.release()

    def _reply_rows(self, gets: _Gets, found: Rows, began: float) -> None:
        rows = found.rows
        revision = found.applied_index
        response = pb.RangeResponse(header=self._port.header(revision), count=1)
        missing = pb.RangeResponse(header=response.header)
        kv = response.kvs.add()
        for number, (call, key) in enumerate(gets):
            if number >= len(rows) or not call.exchange.has_room:
                self._use_slow_path(call, key, began)
            elif (row := rows[number]) is None:
                call.reply(missing)
            else:
                kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease = row
                call.reply(response)

    def _use_slow_path(self, call: Call, key: bytes, began: float) -> None:
        """Retry a get on the long path, which reads a value only when there is room to send it."""
        if not call.exchange.is_gone:
            call.timeout -= self._port.scheduler.now - began
            try:
                self._slow_get(call, Select(key))
            except Exception as error:
                call.fail(error)

    # ---- a put that replaces the value and the lease

    def put(self, call: Call, request: Message) -> bool:
        key = request.key
        if not key or request.prev_kv or request.ignore_value or request.ignore_lease:
            return False
        answer = self._intervals.put(
            key, request.value, request.lease, caller=call.caller, timeout=call.timeout
        )
        call.answer(answer, self._reply_put)
        return True

    def _reply_put(self, call: Call, changed: Changed) -> None:
        header = self._put_header
        header.revision = changed.revision
        header.raft_term = self._endpoints.term
        call.reply(self._put)

    # ---- one comparison, one put on success, and at most one get on failure

    def txn(self, call: Call, request: Message) -> bool:
        compare = request.compare
        success = request.success
        failure = request.failure
        if len(compare) != 1 or len(success) != 1 or len(failure) > 1:
            return False
        condition = condition_of(compare[0])
        put = success[0].request_put
        if not put.key or put.prev_kv:  # without a key, it may be another operation
            return False
        otherwise: tuple[Select, ...] = ()
        if failure:
            get = failure[0].request_range
            if not _asks_only_for(get.key, get):
                return False
            otherwise = (Select(get.key, b"", get.limit),)
        txn = Transaction((condition,), (assign_of(put),), otherwise)
        answer = self._intervals.compare_and_put(txn, caller=call.caller, timeout=call.timeout)
        call.answer(answer, partial(self._reply_txn, txn))
        return True

    def _reply_txn(self, txn: Transaction, call: Call, done: Transacted) -> None:
        if done.succeeded:
            header = self._txn_header
            header.revision = self._inner_header.revision = done.revision
            header.raft_term = self._endpoints.term
            call.reply(self._succeeded)
        else:
            responses.reply_txn(txn, call, done)


def _asks_only_for(key: bytes, request: Message) -> bool:
    """Return whether a RangeRequest has only a key, and perhaps `limit=1` as Kubernetes sends.

    Any other field would increase the encoded size. Reading all fields takes five times as long."""
    around_key = 2 if len(key) < 128 else 3
    rest: int = request.ByteSize() - len(key) - around_key
    return bool(key) and (rest == 0 or (rest == 2 and request.limit == 1))
