"""What the client's calls take and return: small frozen values.

A value of the store is `bytes`, and so is what the calls return. A key is a `str`. Bytes in it that
are not UTF-8 are written as Python writes them in the names of files (PEP 383), so every key can be
read and used again. Wherever a call takes a key or a value, it takes `str` and `bytes`.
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
"""Which lease a key is put with."""


@dataclass(frozen=True, slots=True)
class Item:
    """A key, and the revisions in which it was created and last modified. `version` counts its
    changes since it was created, from 1. `lease`: the key is deleted when this lease ends."""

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
    """One key was set, or deleted if `value` is None. `uid`, `node` and `time_ms` say who did it,
    where, and when (Unix time). They are None in a resync. `client` names a remote client."""

    revision: int
    key: str
    value: bytes | None
    created: int
    version: int
    uid: int | None = None
    node: str | None = None
    time_ms: int | None = None
    client: str | None = field(default=None, repr=False)

    @property
    def text(self) -> str | None:
        """The value as text. Raises UnicodeDecodeError if it is not UTF-8."""
        return None if self.value is None else self.value.decode()


@dataclass(frozen=True, slots=True)
class Change:
    """All events of one revision that a watch is about.

    `resync`: the events are all keys that exist now, and every other key is gone.
    """

    revision: int
    events: tuple[Event, ...]
    resync: bool = False


@dataclass(frozen=True, slots=True)
class Written:
    """`existed`: the key had a value before."""

    revision: int
    existed: bool


@dataclass(frozen=True, slots=True)
class Deleted:
    """`deleted` is the number of keys that were deleted."""

    revision: int
    deleted: int


@dataclass(frozen=True, slots=True)
class Held:
    """Nobody else gets what belongs to the lease `id` before `until`: seconds on CLOCK_BOOTTIME.

    If the session has asked for a lock, `token` says that it has it, and `waiting` how many others
    are before it. If both are None, the daemon does not know it yet. A `direct` lease is renewed by
    a majority of the voters, without the leader."""

    id: int
    ttl: float
    until: float
    waiting: int | None = None
    token: int | None = None
    direct: bool = False


@dataclass(frozen=True, slots=True)
class Compare:
    """One comparison of a transaction, such as Compare("app/size", value="3").

    Give exactly one of the others: `absent=True` is true if the key does not exist, and `held` if
    the key is the name of a lock that is held with this token.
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

    def __post_init__(self) -> None:
        numbers = (self.version, self.created, self.modified, self.held)
        if sum(each is not None for each in (self.value, self.absent or None, *numbers)) != 1:
            names = "value, version, created, modified, absent and held"
            raise ValueError(f"Compare({self.key!r}): give exactly one of {names}")


@dataclass(frozen=True, slots=True)
class Put:
    """Set a key, as part of a transaction. With a `lease`, the key is deleted when that ends."""

    key: Text
    value: Text
    _: KW_ONLY
    lease: LeaseOf | None = None


@dataclass(frozen=True, slots=True)
class Get:
    """Read a key, or all keys that begin with `key`, as part of a transaction."""

    key: Text
    _: KW_ONLY
    prefix: bool = False
    limit: int | None = None


@dataclass(frozen=True, slots=True)
class Delete:
    """Delete a key, or all keys that begin with `key`, as part of a transaction. `limit`: only
    the first so many."""

    key: Text
    _: KW_ONLY
    prefix: bool = False
    limit: int | None = None


@dataclass(frozen=True, slots=True)
class Txn:
    """A transaction as a part of another one: see Client.txn."""

    compare: Sequence[Compare] = ()
    then: Sequence[Operation] = ()
    otherwise: Sequence[Operation] = ()


Operation = Put | Get | Delete | Txn


@dataclass(frozen=True, slots=True)
class Result:
    """What one operation of a transaction has read or deleted; `txn` is the outcome of a Txn."""

    items: tuple[Item, ...] = ()
    more: bool = False
    deleted: int = 0
    txn: Outcome | None = None

    @property
    def item(self) -> Item | None:
        """The only item that was read, or None."""
        return self.items[0] if self.items else None


@dataclass(frozen=True, slots=True)
class Outcome:
    """`succeeded`: all comparisons were true, so the operations in `then` were done, else those in
    `otherwise`. `failed` has the numbers of the comparisons that were false, from 0.

    `results` has one for each operation. Very rarely it is empty, and `results_lost` says why: the
    transaction has changed keys, but the node no longer has the values that were read.
    """

    succeeded: bool
    revision: int
    failed: tuple[int, ...] = ()
    results: tuple[Result, ...] = ()
    results_lost: str | None = None

    def __bool__(self) -> bool:
        return self.succeeded
