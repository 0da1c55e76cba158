"""The KV service. operations.py reads its requests; this calls the store, and makes responses."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from raftd.errors import CallFailed, Code
from raftd.etcd import lock_guard
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.operations import Translation, assign_of, remove_of, select_of
from raftd.etcd.status import LEASE_NOT_FOUND, Failure
from raftd.state_machine.kv.commands import Assign, Changed, Remove, Select, Transaction
from raftd.state_machine.kv.queries import Found, Item, Transacted

_FEW_ITEMS = 1000
"""A thread encodes responses with more."""
_ITEM_BYTES = 100


def get_range(call: Call, request: Message) -> None:
    select, stale = select_of(request), request.serializable
    answer = call.api.intervals.select(
        select, stale=stale, caller=call.caller, timeout=call.timeout
    )
    is_guarded = select.max_created and lock_guard.applies_to(select)
    call.answer(answer, partial(_guard, select) if is_guarded else _reply_range)


def _reply_range(call: Call, found: Found) -> None:
    _reply(call, found, partial(_fill_range, pb.RangeResponse(), found))


def _guard(select: Select, call: Call, found: Found) -> None:
    async def check() -> None:
        await lock_guard.check(call, select)
        _reply_range(call, found)

    if found.items:
        _reply_range(call, found)
    else:
        call.spawn(check)


def put(call: Call, request: Message) -> None:
    assign = assign_of(request)
    if assign.keep_value and assign.lease:
        call.spawn(partial(_change_lease, call, assign))
        return
    if assign.previous or assign.keep_value or assign.keep_lease:
        _transact(call, Transaction((), (assign,)), partial(_reply_one, pb.PutResponse, _fill_put))
        return
    answer = call.api.intervals.put(
        assign.key, assign.value, assign.lease, caller=call.caller, timeout=call.timeout
    )
    call.answer(answer, _reply_put)


async def _change_lease(call: Call, assign: Assign) -> None:
    """If neither the key nor the lease exists, a put names the lease, and a transaction the key."""
    api, caller, timeout = call.api, call.caller, call.timeout
    try:
        done = await api.intervals.transact(
            Transaction((), (assign,)), caller=caller, timeout=timeout
        )
    except CallFailed as error:
        look_up = partial(
            api.remote_leases.time_to_live, keys=False, caller=caller, timeout=timeout
        )
        if error.code == Code.NO_SUCH_KEY and (assign.lease < 0 or not await look_up(assign.lease)):
            raise Failure(LEASE_NOT_FOUND) from None
        raise
    _reply_one(pb.PutResponse, _fill_put, call, done)


def _reply_put(call: Call, changed: Changed) -> None:
    call.reply_encoded(call.port.encoded_header(call.encode, changed.revision))


def delete_range(call: Call, request: Message) -> None:
    reply = partial(_reply_one, pb.DeleteRangeResponse, _fill_deletion)
    _transact(call, Transaction((), (remove_of(request),)), reply)


def txn(call: Call, request: Message) -> None:
    wanted = Translation(request)
    _transact(call, wanted.txn, partial(_reply_txn, wanted.txn), stale=wanted.is_serializable)


async def compact(call: Call, request: Message) -> Message:
    store = call.api.intervals
    revision = await store.compact(request.revision, caller=call.caller, timeout=call.timeout)
    return pb.HeaderResponse(header=call.port.header(revision))


def _transact(
    call: Call,
    wanted: Transaction,
    then: Callable[[Call, Transacted], None],
    *,
    stale: bool = False,
) -> None:
    store = call.api.intervals
    call.answer(store.transact(wanted, stale=stale, caller=call.caller, timeout=call.timeout), then)


def _reply_one(kind: Message, fill: Callable[..., Message], call: Call, done: Transacted) -> None:
    _reply(call, done, partial(fill, kind(), done.results[0]))


def _reply_txn(wanted: Transaction, call: Call, done: Transacted) -> None:
    _reply(call, done, partial(_fill_txn, pb.TxnResponse(), wanted, done, done.revision))


def items_of(result: Found | Transacted) -> Sequence[Item]:
    if isinstance(result, Found):
        return result.items
    return [item for each in result.results for item in items_of(each)]


def _reply(call: Call, result: Found | Transacted, make: Callable[[], Message]) -> None:
    """`make` returns the response without its header."""
    header, items = call.port.encoded_header(call.encode, result.revision), items_of(result)
    if len(items) <= _FEW_ITEMS:
        call.reply_encoded(call.merge(header, call.encode(make())))
        return
    size = sum(len(item.key) + len(item.value) + _ITEM_BYTES for item in items)
    if not call.exchange.reserve(size):
        raise Failure(call.no_memory_for(size))

    async def encode() -> None:
        async with call.port.encoding:
            encoded = await call.port.scheduler.in_thread(lambda: call.encode(make()))
        call.exchange.unreserve()
        encoded = call.merge(header, encoded)
        call.reply_encoded(encoded)

    call.spawn(encode)


def fill_item(message: Message, item: Item) -> None:
    message.key = item.key
    message.create_revision = item.created
    message.mod_revision = item.modified
    message.version = item.version
    message.value = item.value
    if item.lease:
        message.lease = item.lease


def _fill_range(response: Message, found: Found) -> Message:
    add = response.kvs.add
    for item in found.items:
        fill_item(add(), item)
    response.count, response.more = found.count, found.more
    return response


def _fill_put(response: Message, found: Found) -> Message:
    if found.items:
        fill_item(response.prev_kv, found.items[0])
    return response


def _fill_deletion(response: Message, found: Found) -> Message:
    response.deleted = found.count
    for item in found.items:
        fill_item(response.prev_kvs.add(), item)
    return response


def _fill_txn(response: Message, wanted: Transaction, done: Transacted, revision: int) -> Message:
    response.succeeded = done.succeeded
    branch = wanted.then if done.succeeded else wanted.otherwise
    for operation, result in zip(branch, done.results, strict=True):
        each = response.responses.add()
        if isinstance(result, Transacted):
            assert isinstance(operation, Transaction)
            _fill_txn(each.response_txn, operation, result, revision).header.SetInParent()
        else:
            name, fill = _RESPONSES[type(operation)]
            fill(getattr(each, name), result).header.revision = revision
    return response


_RESPONSES: dict[type, tuple[str, Callable[[Message, Found], Message]]] = {
    Select: ("response_range", _fill_range),
    Assign: ("response_put", _fill_put),
    Remove: ("response_delete_range", _fill_deletion),
}
