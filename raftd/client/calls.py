"""Typed requests to the store, without I/O: each function builds a `Call`."""

from __future__ import annotations

from binascii import a2b_base64, b2a_base64
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from raftd.client.call import Call as Call  # noqa: PLC0414 - the users of this module need it too
from raftd.client.call import Parameters as Parameters  # noqa: PLC0414
from raftd.client.nesting import check_depth
from raftd.client.protocol import KV, LEASES, daemon_timeout_ms
from raftd.client.values import (
    Change,
    Compare,
    Delete,
    Deleted,
    Event,
    Get,
    Item,
    LeaseOf,
    LeaseState,
    Operation,
    Outcome,
    Put,
    Result,
    Text,
    Txn,
    Written,
)

PAGE = 1000


@dataclass(frozen=True, slots=True)
class KeysPage:
    """One page of a range, as of `revision`."""

    items: tuple[Item, ...]
    more: bool
    revision: int


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """One page of history, newest event first."""

    events: tuple[Event, ...]
    more: bool
    trimmed: int
    """The history is complete after this revision."""


def put(key: Text, value: Text, lease: LeaseOf | None) -> Call[Written]:
    parameters = _specified(key=wire(key), value=wire(value), lease=_id(lease))
    return Call(f"{KV}.Put", parameters, _written, changes=True)


def get(key: Text, revision: int | None, *, stale: bool) -> Call[Item | None]:
    parameters = _specified(key=wire(key), revision=revision, stale=stale)
    return Call(f"{KV}.Get", parameters, _found)


def delete(key: Text, *, prefix: bool) -> Call[Deleted]:
    parameters = _specified(key=wire(key), prefix=prefix)
    return Call(f"{KV}.Delete", parameters, _deleted, changes=True)


def keys(
    prefix: Text,
    *,
    after: str | None = None,
    limit: int | None = None,
    revision: int | None = None,
    stale: bool = False,
) -> Call[KeysPage]:
    parameters = _specified(
        prefix=wire(prefix),
        after=None if after is None else wire(after),
        limit=PAGE if limit is None else min(limit, PAGE),
        revision=revision,
        stale=stale,
    )
    return Call(f"{KV}.Range", parameters, _keys)


def history(
    key: Text, *, prefix: bool, before: int | None, limit: int | None, stale: bool = False
) -> Call[HistoryPage]:
    count = PAGE if limit is None else min(limit, PAGE)
    parameters = _specified(key=wire(key), prefix=prefix, before=before, limit=count, stale=stale)
    return Call(f"{KV}.History", parameters, _history_page)


def watch(key: Text, *, prefix: bool, after: int | None) -> Call[Change]:
    """Build the call that starts a watch. Each reply has one change, or only reports progress."""
    return Call(f"{KV}.Watch", _specified(key=wire(key), prefix=prefix, after=after), _change)


def txn(transaction: Txn) -> Call[Outcome]:
    check_depth([transaction])
    changes = _changes(transaction)
    return Call(f"{KV}.Txn", _transaction(transaction), _outcome, changes=changes)


def grant(ttl: float) -> Call[LeaseState]:
    parameters = {"ttl_ms": round(ttl * 1000)}
    # Safe to retry: a duplicate lease is never used, and expires.
    return Call(f"{LEASES}.Grant", parameters, _lease_state)


def keep_alive(lease: int, *, grace: bool = False) -> Call[LeaseState]:
    """Build a renewal. `grace` requests 10 s more than the TTL."""
    return Call(f"{LEASES}.KeepAlive", _specified(lease=lease, grace=grace), _lease_state)


def revoke(lease: int) -> Call[bool]:
    return Call(f"{LEASES}.Revoke", {"lease": lease}, lambda reply: reply["existed"] is True)


@dataclass(frozen=True, slots=True)
class LockRequest:
    """A session's request for a lock, which up to `holders` sessions can hold at a time.

    `process` identifies the requester to administrators. For `file` and `keep`, see
    raftd/varlink/interfaces/io.raftd.Leases.varlink.
    """

    lock: Text
    process: str
    holders: int = 1
    file: bool = False
    keep: bool = False


def session(
    resume: int | None,
    seconds: float | None = None,
    request: LockRequest | None = None,
    ttl: float | None = None,
    reserve: float = 0.0,
    node_id: str | None = None,
) -> Call[LeaseState]:
    """Build the call that opens or resumes a session within `seconds`. Each reply reports until
    when the session is valid."""
    timeout_ms = None if seconds is None else daemon_timeout_ms(seconds)
    parameters = _specified(resume=resume, timeout_ms=timeout_ms, node_id=node_id)
    if ttl is not None and resume is None:
        parameters |= {"ttl_ms": round(ttl * 1000), "reserve_ms": int(reserve * 1000)}
    if request is not None:
        file = request.file and resume is None
        process = wire(request.process)
        holders = None if request.holders == 1 else request.holders
        parameters |= _specified(
            lock=wire(request.lock), holders=holders, process=process, file=file, keep=request.keep
        )
    return Call(f"{LEASES}.Session", parameters, _lease_state)


def wire(text: Text) -> str:
    """Encode a key or a value as base64, its form on the socket."""
    return b2a_base64(as_bytes(text), newline=False).decode()


def as_bytes(key: Text) -> bytes:
    """Convert a key to the bytes that the store has. This reverses `text`."""
    return key.encode("utf-8", "surrogateescape") if isinstance(key, str) else key


def text(key: Text) -> str:
    """Convert a key to `str`, the form in which calls return keys."""
    return key if isinstance(key, str) else key.decode("utf-8", "surrogateescape")


def _specified(**parameters: Any) -> Parameters:
    """Return the parameters without those that are None or False, the interface's defaults."""
    return {
        name: value
        for name, value in parameters.items()
        if value is not None and value is not False
    }


def _id(lease: LeaseOf | None) -> int | None:
    return lease if lease is None or isinstance(lease, int) else lease.id


def _changes(operation: Operation) -> bool:
    if isinstance(operation, Txn):
        return any(map(_changes, (*operation.then, *operation.otherwise)))
    return not isinstance(operation, Get)


def _transaction(transaction: Txn) -> Parameters:
    compare = [_comparison(comparison) for comparison in transaction.compare]
    then = [_operation(operation) for operation in transaction.then]
    otherwise = [_operation(operation) for operation in transaction.otherwise]
    return {"compare": compare, "then": then, "otherwise": otherwise}


def _comparison(compare: Compare) -> Parameters:
    return {"key": wire(compare.key), "is": compare.operator} | _specified(
        value=None if compare.value is None else wire(compare.value),
        version=compare.version,
        created=compare.created,
        modified=compare.modified,
        lease=compare.lease,
        absent=compare.absent,
        held=compare.held,
    )


def _operation(operation: Operation) -> Parameters:
    match operation:
        case Put(key, value, lease=lease):
            return _specified(put=wire(key), value=wire(value), lease=_id(lease))
        case Delete(key, prefix=prefix, limit=limit):
            return _specified(delete=wire(key), prefix=prefix, limit=limit)
        case Get(key, prefix=prefix, limit=limit):
            return _specified(get=wire(key), prefix=prefix, limit=limit)
        case Txn():
            return {"txn": _transaction(operation)}


def _written(reply: Parameters) -> Written:
    return Written(_number(reply, "revision"), reply["existed"] is True)


def _found(reply: Parameters) -> Item | None:
    return None if reply["item"] is None else _item(reply["item"])


def _deleted(reply: Parameters) -> Deleted:
    return Deleted(_number(reply, "revision"), _number(reply, "deleted"))


def _keys(reply: Parameters) -> KeysPage:
    items = tuple(_item(each) for each in _list(reply, "items"))
    return KeysPage(items, reply["more"] is True, _number(reply, "revision"))


def _history_page(reply: Parameters) -> HistoryPage:
    return HistoryPage(_events(reply), reply["more"] is True, int(reply["trimmed"]))


def _change(reply: Parameters) -> Change:
    return Change(_number(reply, "revision"), _events(reply))


def _outcome(reply: Parameters) -> Outcome:
    failed = tuple(each for each in _list(reply, "failed") if type(each) is int)
    results = tuple(_result(each) for each in _list(reply, "results"))
    lost = str(reply["results_lost"]) if reply.get("results_lost") else None
    return Outcome(reply["succeeded"] is True, _number(reply, "revision"), failed, results, lost)


def _result(fields: Parameters) -> Result:
    items = tuple(_item(each) for each in _list(fields, "items"))
    txn = None if fields.get("txn") is None else _outcome(fields["txn"])
    return Result(items, fields["more"] is True, _number(fields, "deleted"), txn)


def _lease_state(reply: Parameters) -> LeaseState:
    ttl = _number(reply, "ttl_ms") / 1000
    until = _number(reply, "until_ms") / 1000
    waiting, token = (
        None if reply.get(name) is None else _number(reply, name) for name in ("waiting", "token")
    )
    return LeaseState(
        _number(reply, "lease"), ttl, until, waiting, token, reply.get("direct") is True
    )


def _events(reply: Parameters) -> tuple[Event, ...]:
    return tuple(_event(each) for each in _list(reply, "events"))


def _item(fields: Parameters) -> Item:
    return Item(
        key=_key(fields),
        value=_bytes(fields["value"]),
        created=_number(fields, "created"),
        modified=_number(fields, "modified"),
        version=_number(fields, "version"),
        lease=None if fields.get("lease") is None else _number(fields, "lease"),
    )


def _event(fields: Parameters) -> Event:
    value = fields.get("value")
    return Event(
        revision=_number(fields, "revision"),
        key=_key(fields),
        value=None if value is None else _bytes(value),
        created=_number(fields, "created"),
        version=_number(fields, "version"),
        uid=_number(fields, "uid"),
        node=str(fields["node"]),
        time_ms=_number(fields, "time_ms"),
        client=fields.get("client"),
        lease=None if fields.get("lease") is None else _number(fields, "lease"),
    )


def _key(fields: Parameters) -> str:
    return text(_bytes(fields["key"]))


def _bytes(text: str) -> bytes:
    return a2b_base64(text, strict_mode=True)


def _number(fields: Mapping[str, Any], name: str) -> int:
    number = fields[name]
    if type(number) is not int:
        raise TypeError(f"{name} is not a number")
    return number


def _list(fields: Mapping[str, Any], name: str) -> list[Any]:
    found = fields[name]
    if not isinstance(found, list):
        raise TypeError(f"{name} is not a list")
    return found
