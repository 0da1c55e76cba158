"""What can be read from the key-value store, and the answers.

One node answers a query from its own state. `Get` and `Range` are in commands.py, because
transactions read, too.
"""

from __future__ import annotations

from array import array
from functools import partial

import msgspec

from raftd.state_machine.kv import packing
from raftd.state_machine.kv.commands import (
    MAX_RANGE,
    Get,
    Number,
    Range,
    Read,
    Select,
    Transaction,
)

MAX_QUICK = 8
"""The largest number of keys or leases that a quick query reads."""


class ReadAt(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """Reads, each in the state after an event: see raftd.state_machine.kv.tables.

    `quick`: these are few, and keys that were changed a moment ago."""

    quick: bool
    reads: tuple[tuple[int, Read], ...]


class History(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The newest changes of `key`, or of all keys that start with it, before revision `before`.

    All changes of one revision are in one answer, so there may be a few more than `limit`."""

    key: bytes
    prefix: bool = False
    before: int | None = None
    limit: int = MAX_RANGE


class Span(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Measure the events after revision `after`. Stop at the end of the revision at which they
    reach `count` events or `bytes` written or retained bytes, or span `milliseconds`."""

    after: int
    count: int
    bytes: int
    milliseconds: int


class Scope(msgspec.Struct, frozen=True, array_like=True, gc=False, cache_hash=True):
    """The interval that a watcher sees (intervals.py), and whether it wants `Event.previous`."""

    key: bytes
    end: bytes
    previous: bool


class Following(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """The first changes of `key`, or of all keys that start with it, after revision `after`.

    The answer ends between two revisions. If it has no event, there is none up to `last`."""

    key: bytes
    prefix: bool
    after: int
    scope: Scope | None = None
    """Takes the place of `key` and `prefix`."""
    previous_bytes: int = 0
    """If not 0, events include `previous`, and a revision whose previous values exceed this many
    bytes is refused."""


class Touched(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Asks which keys were changed after revision `after`."""

    after: int


class Latest(msgspec.Struct, frozen=True, array_like=True, tag=30):
    """All changes after revision `after`, with previous values, if they are few and small. If not,
    the answer ends at `after`. This limit keeps the query fast enough for the event loop to wait
    for it."""

    after: int


class Leases(msgspec.Struct, frozen=True, array_like=True, tag=18):
    """The leases with these ids, or all."""

    ids: tuple[Number, ...] | None = None


class DirectLeases(msgspec.Struct, frozen=True, array_like=True, tag=43):
    """All leases that the voters renew. Only from feature level 4."""


class Locks(msgspec.Struct, frozen=True, array_like=True, tag=19):
    """Asks for the holders and waiters of this lock, or of all locks. With `below`, it asks for the
    locks whose names begin with this name and a slash."""

    lock: bytes | None = None
    below: bool = False


class Queue(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """Like `Locks` for one lock, but returns only what decides whose turn it is."""

    lock: bytes


class Listed(msgspec.Struct, frozen=True, array_like=True):
    """A part of a `Listing`. The answer covers the first of these `events`, at least one."""

    events: tuple[int, ...]
    keys_only: bool
    size_only: bool
    """The answer is `Measured` instead of `Found`."""


class Recall(msgspec.Struct, frozen=True, array_like=True, tag=28):
    """Like `ReadAt`, for what a `Transaction` has read, or what an earlier answer has `listed`."""

    quick: bool
    reads: tuple[tuple[int, Select], ...]
    listed: Listed | None = None


class Leased(msgspec.Struct, frozen=True, array_like=True, tag=29):
    """The keys of a lease, without those under raftd/."""

    lease: Number


class Several(msgspec.Struct, frozen=True, array_like=True, tag=32):
    """A `Get` of each key, in one state."""

    keys: tuple[bytes, ...]


OfIntervals = Select | Transaction | Recall
OfLeases = Leases | DirectLeases | Leased | Locks | Queue
Query = (
    Get
    | Several
    | Range
    | ReadAt
    | History
    | Span
    | Following
    | Touched
    | Latest
    | OfLeases
    | OfIntervals
)


class Item(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A version of a key. `created` and `modified` are revisions, `version` counts from 1."""

    key: bytes
    value: bytes
    created: int
    modified: int
    version: int
    lease: int = 0


class Items(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The items that a query found. `more` is set if the limit or the size cap cut the list."""

    items: tuple[Item, ...]
    more: bool
    applied_index: int


class Rows(msgspec.Struct, frozen=True, array_like=True, tag=16):
    """For each of `Several` keys the fields of its `Item`, or None. A large answer ends early."""

    rows: list[tuple[bytes, bytes, int, int, int, int] | None]
    applied_index: int


class Pages(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to `ReadAt`: one page for each of its reads."""

    pages: tuple[Items, ...]


class Trimmed(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The history before the revision `first` was trimmed, and can no longer be read."""

    first: int


class Event(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A change of a key, by user `uid` on `node`, or by the remote `client`.

    For a deletion, `value` is None and `version` is 0. If `lease` is not 0 then, the key was
    deleted because that lease expired or was revoked."""

    revision: int
    key: bytes
    value: bytes | None
    created: int
    version: int
    lease: int
    uid: int
    node: str
    time_ms: int
    client: str = ""
    previous: Item | None = None


class Events(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Changes, the newest first. All changes after revision `trimmed` are known."""

    events: tuple[Event, ...]
    more: bool
    trimmed: int


class Followed(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Changes, the oldest first: all that there are up to the revision `last`. Only an answer with
    one large revision has a `rest` of events."""

    events: tuple[Event, ...]
    last: int
    has_previous: bool = False
    rest: packing.Packed | None = None


class Keys(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """All keys that were changed up to the revision `last`, or that a lease had then."""

    keys: frozenset[bytes]
    last: int


class Extent(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Events up to revision `last`, their number and size, and when the last was made."""

    last: int
    count: int
    written_bytes: int
    """The size of the events with their own values."""
    time_ms: int
    retained_bytes: int
    """Their size with the values that they replaced or deleted."""
    freed_bytes: int
    """The size of the versions that they replaced or deleted. A new key frees nothing."""


class Lease(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A lease that user `uid` on `node` was granted at the revision `granted`.

    `closed` is why it can no longer be renewed, or "". `age_ms` is only known for long leases.
    `client` is the remote client that created it, or "". `privileged` means that `uid` is the
    daemon's own user on `node`. A `direct` lease is renewed by the voters, not by the leader.
    """

    id: int
    granted: int
    ttl_ms: int
    age_ms: int
    closed: str
    node: str
    uid: int
    client: str = ""
    privileged: bool = False
    direct: bool = False


class LeasesFound(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The leases that a query found, in the order of their ids."""

    leases: tuple[Lease, ...]
    applied_index: int


class Claim(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A holder of a lock, or a waiter behind `before` others, in that role since `since_ms`.

    `token` is the revision that created its key, and `process` its own description of itself."""

    lock: bytes
    lease: int
    token: int
    before: int
    since_ms: int
    node: str
    uid: int
    process: bytes
    closed: str
    client: str = ""


class Claims(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The answer to `Locks`: the claims, oldest first."""

    claims: tuple[Claim, ...]
    applied_index: int


class Queued(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The answer to `Queue`. For each claim, oldest first, it has the revision that created its
    key, its lease, and how many holders it allows."""

    claims: tuple[tuple[int, int, int], ...]
    applied_index: int


class Listing:
    """Stands for items that are too large to keep in memory: the ids of their events, in order.

    An event never changes, so the items can be read later and still belong to one state. Only
    trimming can remove one, after its key was changed or deleted. packing.py passes this object
    beside the encoded answer."""

    def __init__(self, events: array[int], keys_only: bool) -> None:
        self.events = events
        self.keys_only = keys_only


class Found(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12):
    """The result of a `Select`, or of a write in a `Transaction`.

    For a `Select`, `count` is the number of keys before filters and limit. For a write, it is the
    number of changed keys, and `items` are the previous versions if they were requested. `revision`
    is never that of a past state. A large answer has a `listing` instead of `items`.
    """

    items: tuple[Item, ...]
    count: int
    more: bool
    revision: int
    listing: Listing | None = None


class Transacted(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """The result of a `Transaction`: one result for each operation of the executed branch."""

    revision: int
    succeeded: bool
    results: tuple[Found | Transacted, ...]


class Recalled(msgspec.Struct, frozen=True, array_like=True, tag=14):
    found: tuple[Found, ...]


class Measured(msgspec.Struct, frozen=True, array_like=True, tag=17):
    """The first `count` listed items take exactly `size` bytes in a response of etcd's gRPC API."""

    count: int
    size: int


class Unanswered(msgspec.Struct, frozen=True, array_like=True, tag=15):
    """The query is refused, with a code of raftd.errors."""

    code: str
    reason: str


Answer = (
    Items
    | Rows
    | Pages
    | Trimmed
    | Events
    | Extent
    | Followed
    | Keys
    | LeasesFound
    | Claims
    | Queued
    | Found
    | Transacted
    | Recalled
    | Measured
    | Unanswered
)

encode = msgspec.msgpack.encode
decode_query = msgspec.msgpack.Decoder(Query).decode
decode_items = msgspec.msgpack.Decoder(Items).decode
decode_rows = msgspec.msgpack.Decoder(Rows).decode
decode_answer = partial(packing.decode, msgspec.msgpack.Decoder(Answer))
_RANGE = encode(Range(b""))[:2]


def is_range(query: bytes) -> bool:
    """Return whether `query` is a `Range`. In msgpack, its array byte and its tag come first."""
    return query.startswith(_RANGE)
