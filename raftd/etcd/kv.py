"""The KV service: operations.py decodes a request, a handler here runs it, responses.py replies.

fast_path.py does all three steps for the most common requests.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import cast

from raftd.errors import CallFailed, Code
from raftd.etcd import lock_guard, responses
from raftd.etcd.call import Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.operations import Translation, assign_of, remove_of, select_of
from raftd.etcd.status import LEASE_NOT_FOUND, Failure
from raftd.state_machine.kv.commands import Assign, Remove, Select, Transaction
from raftd.state_machine.kv.queries import Found, Transacted


def get_range(call: Call, request: Message) -> None:
    if not call.port.fast_path.get(call, request):
        read(call, select_of(request), stale=request.serializable)


def read(call: Call, select: Select, *, stale: bool = False) -> None:
    if select.max_created and lock_guard.applies_to(select):
        both = Transaction((), (select, lock_guard.own_key(select)))
        _transact(call, both, partial(_guard, select), stale=stale)
        return
    answer = call.api.intervals.select(
        select, stale=stale, caller=call.caller, timeout=call.timeout
    )
    call.answer(answer, _reply_range)


def _reply_range(call: Call, found: Found) -> None:
    responses.reply(call, Select, found)


def _guard(select: Select, call: Call, done: Transacted) -> None:
    found, own = cast("tuple[Found, Found]", done.results)

    async def check() -> None:
        await lock_guard.check(call, select)
        _reply_range(call, found)

    if found.items or found.listing or own.items or select.max_created >= done.revision:
        _reply_range(call, found)
    else:
        call.spawn(check)


def put(call: Call, request: Message) -> None:
    if call.port.fast_path.put(call, request):
        return
    assign = assign_of(request)
    if assign.keep_value and assign.lease:
        call.spawn(partial(_change_lease, call, assign))
    else:
        _transact(call, Transaction((), (assign,)), partial(_reply_one, Assign))


async def _change_lease(call: Call, assign: Assign) -> None:
    """Run a put that keeps the key's value and changes its lease.

    If neither the key nor the lease exists, etcd's Put reports the missing lease, whereas a
    transaction reports the missing key."""
    api = call.api
    caller = call.caller
    timeout = call.timeout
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
    _reply_one(Assign, call, done)


def delete_range(call: Call, request: Message) -> None:
    _transact(call, Transaction((), (remove_of(request),)), partial(_reply_one, Remove))


def txn(call: Call, request: Message) -> None:
    if call.port.fast_path.txn(call, request):
        return
    wanted = Translation(request)
    _transact(
        call, wanted.txn, partial(responses.reply_txn, wanted.txn), stale=wanted.is_serializable
    )


async def compact(call: Call, request: Message) -> Message:
    store = call.api.intervals
    revision = await store.compact(
        request.revision, physical=request.physical, caller=call.caller, timeout=call.timeout
    )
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


def _reply_one(operation: type, call: Call, done: Transacted) -> None:
    (found,) = done.results
    assert isinstance(found, Found)
    responses.reply(call, operation, found)
