"""The immutable argument and result types of the client's methods.

Methods accept keys and values as `str` or `bytes`. They return values as `bytes` and keys as `str`.
Bytes in a key that are not valid UTF-8 become surrogate escapes, as in file names (PEP 383), so
every key that is returned can be passed back unchanged.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Literal, Protocol

Text = str | bytes


class HasLease(Protocol):
    """A lease or a session."""

    @property
    def id(self) -> int: ...


LeaseOf = int | HasLease
"""A lease to attach a key to: a lease ID, a lease or a session."""


@dataclass(frozen=True, slots=True)
class Item:
    """A key with its value and metadata.

    `created` and `modified` are the revisions at which the key was created and last modified.
    `version` is 1 when the key is created, and increases with each write. `lease` is the ID of the
    lease that the key is attached to, if any; the key is deleted when that lease expires or is
    revoked.
    """

    key: str
    value: bytes
    created: int
    modified: int
    version: int
    lease: int | None = None

    @property
    def text(self) -> str:
        """The value as text. Raises UnicodeDecodeError if it is not UTF-8."""
        return self.value.decode()


@dataclass(frozen=True, slots=True)
class Event:
    """A change to one key: a put, or a deletion if `value` is None.

    `uid` is the user who made the change, `node` is the node that received it, and `time_ms` is its
    Unix time in milliseconds. All three are None in a resync. `client` is the name of the remote
    client that made the change, if any. `lease` is the ID of the lease that the key is attached to,
    or for a deletion, of the lease whose end caused it.
    """

    revision: int
    key: str
    value: bytes | None
    created: int
    version: int
    uid: int | None = None
    node: str | None = None
    time_ms: int | None = None
    client: str | None = field(default=None, repr=False)
    lease: int | None = field(default=None, repr=False, compare=False)

    @property
    def text(self) -> str | None:
        """The value as text. Raises UnicodeDecodeError if it is not UTF-8."""
        return None if self.value is None else self.value.decode()


@dataclass(frozen=True, slots=True)
class Change:
    """The events of one revision that match a watch.

    If `resync` is true, the events list all matching keys that currently exist. Discard any other
    keys that you have cached: they have been deleted.
    """

    revision: int
    events: tuple[Event, ...]
    resync: bool = False


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a put. `existed` is true if the key already had a value."""

    revision: int
    existed: bool


@dataclass(frozen=True, slots=True)
class Deleted:
    """The result of a delete. `deleted` is the number of keys that were removed."""

    revision: int
    deleted: int


@dataclass(frozen=True, slots=True)
class LeaseState:
    """The state of the lease `id`, as the daemon last reported it.

    Nobody else gets what the lease protects before `until`, in seconds on CLOCK_BOOTTIME. If the
    session requested a lock, `token` is set once it holds the lock, and until then `waiting` is the
    number of sessions ahead of it. If both are None, the daemon does not know the position yet. A
    `direct` lease is renewed by a majority of the voters, without the leader."""

    id: int
    ttl: float
    until: float
    waiting: int | None = None
    token: int | None = None
    direct: bool = False


@dataclass(frozen=True, slots=True)
class Compare:
    """A condition of a transaction, such as Compare("app/size", value="3").

    Pass exactly one keyword argument. `value`, `version`, `created`, `modified` and `lease` compare
    that field of the key's Item. `absent=True` is true if the key does not exist. `held=token` is
    true if `key` is the name of a lock that is held with that fencing token.
    """

    key: Text
    operator: Literal["=", "!=", "<", ">"] = "="
    _: KW_ONLY
    value: Text | None = None
    version: int | None = None
    created: int | None = None
    modified: int | None = None
    absent: bool = False
    held: int | None = None
    lease: int | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        numbers = (self.version, self.created, self.modified, self.lease, self.held)
        if sum(each is not None for each in (self.value, self.absent or None, *numbers)) != 1:
            names = "value, version, created, modified, lease, absent and held"
            raise ValueError(f"Compare({self.key!r}): specify exactly one of {names}")


@dataclass(frozen=True, slots=True)
class Put:
    """A transaction operation that sets a key. For `lease`, see `Client.put`."""

    key: Text
    value: Text
    _: KW_ONLY
    lease: LeaseOf | None = None


@dataclass(frozen=True, slots=True)
class Get:
    """A transaction operation that reads `key`, or with `prefix`, up to `limit` keys under it."""

    key: Text
    _: KW_ONLY
    prefix: bool = False
    limit: int | None = None


@dataclass(frozen=True, slots=True)
class Delete:
    """A transaction operation that deletes `key`, or with `prefix`, all keys that begin with it.

    With `limit`, only the first `limit` of those keys are deleted.
    """

    key: Text
    _: KW_ONLY
    prefix: bool = False
    limit: int | None = None


@dataclass(frozen=True, slots=True)
class Txn:
    """A transaction nested in another transaction. See `Client.txn`."""

    compare: Sequence[Compare] = ()
    then: Sequence[Operation] = ()
    otherwise: Sequence[Operation] = ()


Operation = Put | Get | Delete | Txn


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one operation of a transaction.

    `items` holds what a Get has read, and `more` is true if further keys match. `deleted` is the
    number of keys that a Delete has removed. `txn` is the outcome of a nested Txn.
    """

    items: tuple[Item, ...] = ()
    more: bool = False
    deleted: int = 0
    txn: Outcome | None = None

    @property
    def item(self) -> Item | None:
        """The first item that was read, or None if there is none."""
        return self.items[0] if self.items else None


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a transaction. Its truth value is `succeeded`.

    `succeeded` is true if all comparisons were true and `then` was run, and false if `otherwise`
    was run. `failed` holds the zero-based indexes of the comparisons that were false.

    `results` has one Result for each operation that was run. Very rarely, the transaction has
    changed keys, but the node no longer has the values that it read. `results` is then empty, and
    `results_lost` explains why.
    """

    succeeded: bool
    revision: int
    failed: tuple[int, ...] = ()
    results: tuple[Result, ...] = ()
    results_lost: str | None = None

    def __bool__(self) -> bool:
        return self.succeeded
