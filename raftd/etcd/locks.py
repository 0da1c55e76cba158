"""The Lock and Election services, which follow the protocol of etcd's client library.

Each candidate puts the key NAME/LEASE, and the oldest key under NAME/ wins. Each waiter watches
only its predecessor's key, so releasing a lock wakes one waiter.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import trio
from msgspec.structs import replace

from raftd.api.base.access import Action, Caller, check
from raftd.api.base.pending_result import PendingResult
from raftd.errors import (
    Busy,
    CallFailed,
    Code,
    Invalid,
    NoQuorum,
    NotPermitted,
    OutcomeUnknown,
    Refused,
    Trimmed,
)
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.lock_guard import predecessor, queue_of
from raftd.etcd.messages import Message, pb
from raftd.etcd.operations import key_of as required_key
from raftd.etcd.responses import fill_item, items_of
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.state_machine.kv.commands import Assign, Condition, Remove, Select, Transaction
from raftd.state_machine.kv.locks import key_of
from raftd.state_machine.kv.queries import Found, Item, Transacted

T = TypeVar("T")
DEFAULT_TTL_MS = 60_000
"""The TTL of the lease that is created for a request without one. That lease is never renewed."""
_RETRY_INTERVAL = 0.2
# etcd has no codes for the errors of these services.
_NO_LEASE = GrpcStatus(Grpc.UNKNOWN, status.LEASE_NOT_FOUND.text)
_EXPIRED = GrpcStatus(Grpc.UNKNOWN, "mutex: session is expired")
_NOT_LEADER = GrpcStatus(Grpc.UNKNOWN, "election: not leader")
_NO_LEADER = GrpcStatus(Grpc.UNKNOWN, "election: no leader")
_NO_LEADER_KEY = GrpcStatus(Grpc.UNKNOWN, '"leader" field must be provided')


async def lock(call: Call, request: Message) -> Message:
    own = await _acquire(call, request.name, request.lease, None)
    return pb.LockResponse(header=call.port.header(), key=own.key)


async def unlock(call: Call, request: Message) -> Message:
    done = await _transact(call, Transaction((), (Remove(required_key(request)),)))
    return pb.HeaderResponse(header=call.port.header(done.revision))


async def campaign(call: Call, request: Message) -> Message:
    own = await _acquire(call, request.name, request.lease, request.value)
    won = pb.LeaderKey(name=request.name, key=own.key, rev=own.created, lease=own.lease)
    return pb.CampaignResponse(header=call.port.header(), leader=won)


async def proclaim(call: Call, request: Message) -> Message:
    lease = request.leader.lease
    assign = Assign(request.leader.key, request.value, lease, keep_lease=not lease)
    done = await _transact(call, Transaction((_still_exists(request),), (assign,)))
    if not done.succeeded:
        raise Failure(_NOT_LEADER)
    return pb.HeaderResponse(header=call.port.header(done.revision))


async def resign(call: Call, request: Message) -> Message:
    remove = Remove(request.leader.key)
    done = await _transact(call, Transaction((_still_exists(request),), (remove,)))
    return pb.HeaderResponse(header=call.port.header(done.revision))


async def leader(call: Call, request: Message) -> Message:
    found = await _oldest(call, request.name)
    if not found.items:
        raise Failure(_NO_LEADER)
    return _leader_response(call, found.items[0], found.revision)


async def observe(call: Call, request: Message) -> None:
    """Send each leader, and each value that it proclaims."""
    name = request.name
    told = None
    while True:
        found = await _with_retries(lambda: _oldest(call, name))
        watching = call.api.intervals.watch(
            *queue_of(name), after=found.revision, previous=False, caller=call.caller
        )
        with suppress(Trimmed, Busy, NoQuorum), watching as watch:
            revision = found.revision
            while True:
                if found.items and found.items[0] != told:
                    told = found.items[0]
                    await call.send(_leader_response(call, told, revision))
                change = await watch.next()
                if any(not found.items or e.key == found.items[0].key for e in change.events):
                    revision = change.revision
                    found = await _oldest(call, name, revision)


def _leader_response(call: Call, item: Item, revision: int) -> Message:
    response = pb.LeaderResponse(header=call.port.header(revision))
    fill_item(response.kv, item)
    return response


def _still_exists(request: Message) -> Condition:
    """Return the condition that the request's leader key is still the one that won the election."""
    if not request.HasField("leader"):
        raise Failure(_NO_LEADER_KEY)
    return Condition(required_key(request.leader), b"", "created", "=", request.leader.rev)


async def _acquire(call: Call, name: bytes, lease: int, value: bytes | None) -> Item:
    """Join the queue, and return the caller's key once it is the oldest."""
    check(call.caller, Action.WRITE, name + b"/", prefix=True)
    is_made_here = not lease
    if is_made_here:
        held = await call.api.remote_leases.grant(
            DEFAULT_TTL_MS, 0, caller=call.caller, timeout=call.timeout
        )
        lease = held.id
    try:
        return await _wait_in_queue(call, name, lease, value)
    except (Invalid, NotPermitted, Refused):
        if is_made_here:  # the client never learns the lease's ID, so it cannot revoke it
            with suppress(CallFailed):
                await call.api.leases.revoke(lease, caller=_cleaner(call), timeout=call.timeout)
        raise


async def _wait_in_queue(call: Call, name: bytes, lease: int, value: bytes | None) -> Item:
    queued = _queue(call, key_of(name, lease), lease, value)
    try:
        with call.port.long_lived(call):
            (own,) = items_of(await queued)
            call.leave_gate()
            while not await _is_first(call, name, own):
                await call.turn()
    except trio.Cancelled:
        # A client that has to retry on another node keeps its place in the queue.
        if not (call.port.is_stopping or call.is_rejected):
            queued.future.when_done(lambda _: _leave(call, name, queued))
        raise
    except CallFailed as error:
        if error.code in {Code.NO_SUCH_LEASE, Code.LEASE_CLOSED}:
            raise Failure(_NO_LEASE) from None
        raise
    return own


def _queue(call: Call, key: bytes, lease: int, value: bytes | None) -> PendingResult[Transacted]:
    """Put the caller's key and read it back. A repeated call leaves the key unchanged, unless it
    has another `value`. The Lock service passes None, which accepts any value."""
    is_there = Condition(key, b"", "created", ">", 0)
    if value is not None:
        is_there = Condition(key, b"", "value", "=", value)
    read = Select(key, keys_only=True)
    assign = Assign(key, value or b"", lease)
    return _transact(call, Transaction((is_there,), (read,), (assign, read)))


async def _is_first(call: Call, name: bytes, own: Item) -> bool:
    """Return True if `own` is the oldest key. Otherwise, wait for its predecessor to change, and
    return False."""
    exists = Condition(own.key, b"", "created", "=", own.created)
    look = Transaction((exists,), (predecessor(name, own.created),))
    done = await _with_retries(lambda: _transact(call, look))
    if not done.succeeded:
        raise Failure(_EXPIRED)
    before = items_of(done)
    if not before:
        return True
    watching = call.api.intervals.watch(
        before[0].key, b"", after=done.revision, previous=False, caller=call.caller
    )
    with suppress(Trimmed, Busy), watching as watch:
        while not (await watch.next()).events:
            pass
    return False


def _leave(call: Call, name: bytes, queued: PendingResult[Transacted]) -> None:
    """Remove the key of a client that has given up waiting, unless the key has won meanwhile.

    A winning key stays, because another node may already have told the client that it won. The
    result is not awaited: at worst, the key is deleted when its lease expires or is revoked."""
    with suppress(CallFailed):
        (own,) = items_of(queued.decode(queued.future.result()))
        # The key has won if no key in the queue is older.
        has_won = Condition(*queue_of(name), "created", ">", own.created - 1)
        # A newer key with the same name belongs to a later call with the same lease.
        exists = Condition(own.key, b"", "created", "=", own.created)
        remove_own = Transaction((exists,), (Remove(own.key),))
        leave = Transaction((has_won,), then=(), otherwise=(remove_own,))
        call.api.intervals.transact(leave, caller=_cleaner(call), timeout=call.port.timeout)


def _cleaner(call: Call) -> Caller:
    """Return the caller for undoing what the call has done. That must succeed even if the client's
    entry has changed meanwhile, or its key would stay in the queue."""
    return replace(call.caller, entry_revision=0)


def _oldest(call: Call, name: bytes, revision: int = 0) -> PendingResult[Found]:
    select = Select(*queue_of(name), 1, revision, sort="created")
    store = call.api.intervals
    return store.select(select, stale=revision > 0, caller=call.caller, timeout=call.timeout)


def _transact(call: Call, txn: Transaction) -> PendingResult[Transacted]:
    return call.api.intervals.transact(txn, caller=call.caller, timeout=call.port.timeout)


async def _with_retries(read: Callable[[], PendingResult[T]]) -> T:
    """Retry `read` after temporary failures, so that lock waiters survive a leader election."""
    while True:
        with suppress(NoQuorum, Busy, OutcomeUnknown):
            return await read()
        await trio.sleep(_RETRY_INTERVAL)
