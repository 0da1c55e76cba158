"""Encodes the store's results as KV responses: `reply` and `reply_txn`.

A small response is built as one protobuf message. A response with many items is encoded page by
page, taking turns with other calls. If the store returns listings instead of items, streaming.py
sends the response.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, cast

from raftd.etcd import streaming
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.http.output import Pieces
from raftd.state_machine.kv.commands import Assign, Remove, Select, Transaction
from raftd.state_machine.kv.packing import PAGE_BYTES
from raftd.state_machine.kv.queries import Found, Item, Listing, Transacted

_FEW_ITEMS = 1000
_ITEM_BYTES = 100
_CALLS_OF_PAGE = 64
"""The scheduling cost of encoding one page, measured in quick calls."""


class _Form(NamedTuple):
    """How to encode an operation's result: its `field` in ResponseOp, and its message class."""

    field: str
    kind: Message
    fill_items: Callable[[Message, Sequence[Item]], None]
    fill_counts: Callable[[Message, Found], None]


def reply(call: Call, operation: type, found: Found) -> None:
    form = _FORMS[operation]
    if _is_large(found):
        make = partial(_pieces, call, form, found)
        call.spawn(partial(_reply_large, call, found, make, has_written=operation is not Select))
    else:
        _reply_small(call, found, _fill(form.kind(), form, found))


def reply_txn(wanted: Transaction, call: Call, done: Transacted) -> None:
    if _is_large(done):
        make = partial(_txn_pieces, call, wanted, done)
        call.spawn(partial(_reply_large, call, done, make, has_written=_has_written(wanted, done)))
    else:
        _reply_small(call, done, _fill_txn(pb.TxnResponse(), wanted, done))


def items_of(result: Found | Transacted) -> Sequence[Item]:
    """Return the items in a result, excluding those for which it has only a listing."""
    if isinstance(result, Found):
        return result.items
    return [item for each in result.results for item in items_of(each)]


def _is_large(result: Found | Transacted) -> bool:
    if isinstance(result, Found):
        return result.listing is not None or len(result.items) > _FEW_ITEMS
    return any(map(_is_large, result.results)) or len(items_of(result)) > _FEW_ITEMS


def _listings(result: Found | Transacted) -> list[Listing]:
    if isinstance(result, Found):
        return [result.listing] if result.listing else []
    return [listing for each in result.results for listing in _listings(each)]


def _has_written(operation: object, result: Found | Transacted) -> bool:
    if isinstance(result, Found):
        return not isinstance(operation, Select) and result.count > 0
    assert isinstance(operation, Transaction)
    return any(_has_written(*each) for each in _branch(operation, result))


def _branch(wanted: Transaction, done: Transacted) -> Iterator[tuple[object, Found | Transacted]]:
    return zip(wanted.then if done.succeeded else wanted.otherwise, done.results, strict=True)


# ---- small responses


def _reply_small(call: Call, result: Found | Transacted, response: Message) -> None:
    header = call.port.encoded_header(call.encode, result.revision)
    call.reply_encoded(call.merge(header, call.encode(response)))


def _fill(response: Message, form: _Form, found: Found) -> Message:
    form.fill_items(response, found.items)
    form.fill_counts(response, found)
    return response


def _fill_txn(response: Message, wanted: Transaction, done: Transacted) -> Message:
    response.succeeded = done.succeeded
    for operation, result in _branch(wanted, done):
        slot = response.responses.add()
        if isinstance(result, Transacted):
            assert isinstance(operation, Transaction)
            inner = _fill_txn(slot.response_txn, operation, result)
            inner.header.SetInParent()
        else:
            form = _FORMS[type(operation)]
            inner = _fill(getattr(slot, form.field), form, result)
            inner.header.revision = done.revision
    return response


# ---- large responses


async def _reply_large(
    call: Call,
    result: Found | Transacted,
    make: Callable[[Message], Awaitable[Pieces]],
    *,
    has_written: bool,
) -> None:
    header = pb.HeaderResponse(header=call.port.header(result.revision)).header
    try:
        if listings := _listings(result):
            streaming.hold(call, listings)
            with call.port.pages.response(call.caller.reader.owner, call.arrived) as call.ticket:
                await streaming.send(call, await make(header))
        else:
            await _reply_from_memory(call, partial(make, header))
    except Failure as error:
        if not has_written:
            raise
        # Any other code would tell the client that nothing has changed.
        text = (
            f"raftd: the write was committed at revision {result.revision}, but its response failed"
        )
        reason = error.status.text.removeprefix("raftd: ")
        raise Failure(GrpcStatus(Grpc.UNAVAILABLE, f"{text}: {reason}")) from None


async def _reply_from_memory(call: Call, make: Callable[[], Awaitable[Pieces]]) -> None:
    """Build a large response in memory and send it.

    Only one is built at a time, because several partial responses could starve each other."""
    try:
        async with call.port.encoding:
            pieces = await make()
    finally:
        call.exchange.unreserve()
    call.reply_encoded(*pieces)


async def _pieces(call: Call, form: _Form, found: Found, header: Message) -> Pieces:
    head = form.kind(header=header)
    form.fill_counts(head, found)
    encode = partial(_encode_page, call, form)
    if found.listing is not None:
        deferred = streaming.Deferred(call, call.encode(head), found, encode)
        await deferred.measure()
        return [cast("bytes", deferred)]
    pages: list[Pieces] = []
    for items in _pages(found):
        encoded = encode(items)
        pages.append([encoded])
        if not call.exchange.reserve(len(encoded)):
            raise Failure(call.no_memory_for(call.exchange.unsent + len(encoded)))
        await call.turn(_CALLS_OF_PAGE)
    return _after(call, head, pages)


def _encode_page(call: Call, form: _Form, items: Sequence[Item]) -> bytes:
    page = form.kind()
    form.fill_items(page, items)
    return call.encode(page)


async def _txn_pieces(call: Call, wanted: Transaction, done: Transacted, header: Message) -> Pieces:
    responses = []
    for operation, result in _branch(wanted, done):
        if isinstance(result, Transacted):
            assert isinstance(operation, Transaction)
            field = "response_txn"
            inner = await _txn_pieces(call, operation, result, pb.Header())
        else:
            form = _FORMS[type(operation)]
            field = form.field
            inner = await _pieces(call, form, result, pb.Header(revision=done.revision))
        response = call.nest(pb.ResponseOp, field, inner)
        responses.append(call.nest(pb.TxnResponse, "responses", response))
    return _after(call, pb.TxnResponse(header=header, succeeded=done.succeeded), responses)


def _after(call: Call, head: Message, parts: list[Pieces]) -> Pieces:
    """Return one message with the fields of `head`, followed by the repeated field of `parts`."""
    if not parts:
        return [call.encode(head)]
    first, *more = call.join(parts)
    return [call.merge(call.encode(head), first), *more]


def _pages(found: Found) -> Iterator[list[Item]]:
    page: list[Item] = []
    size = 0
    for item in found.items:
        page.append(item)
        size += len(item.key) + len(item.value) + _ITEM_BYTES
        if size >= PAGE_BYTES:
            yield page
            page = []
            size = 0
    if page:
        yield page


# ---- the fields of each response


def fill_item(message: Message, item: Item) -> None:
    message.key = item.key
    message.create_revision = item.created
    message.mod_revision = item.modified
    message.version = item.version
    message.value = item.value
    if item.lease:
        message.lease = item.lease


def _fill_list(field: str, response: Message, items: Sequence[Item]) -> None:
    add = getattr(response, field).add
    for item in items:
        fill_item(add(), item)


def _fill_previous(response: Message, items: Sequence[Item]) -> None:
    if items:
        fill_item(response.prev_kv, items[0])


def _count_range(response: Message, found: Found) -> None:
    response.count = found.count
    response.more = found.more


def _count_deletion(response: Message, found: Found) -> None:
    response.deleted = found.count


_FORMS: dict[type, _Form] = {
    Select: _Form("response_range", pb.RangeResponse, partial(_fill_list, "kvs"), _count_range),
    Assign: _Form("response_put", pb.PutResponse, _fill_previous, lambda *_: None),
    Remove: _Form(
        "response_delete_range",
        pb.DeleteRangeResponse,
        partial(_fill_list, "prev_kvs"),
        _count_deletion,
    ),
}
