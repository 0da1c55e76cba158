"""What clients may change in the key-value store, and the results. Keys and values are bytes.

A revision is the log index of the entry that made a change: `raftctl log show REVISION` shows who
made it. Commands go through the log, and every node executes them. queries.py has the reads.

The result of a command is small, because it is sent, hashed and kept. For this reason, the result
of a transaction does not include the data that the transaction read. As the store keeps old
versions, a query (`ReadAt`) reads the same afterwards: raftd.state_machine.kv.outcome puts both
together.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

import msgspec

from raftd.state_machine.features import RELEASE_0_2, RELEASE_0_3, RELEASE_0_4

MAX_RANGE = 1000
MAX_OPERATIONS = 1000
"""The limit for comparisons and operations in one transaction, including nested transactions."""
MAX_CHANGES = 10_000
"""The most keys that one transaction may change. Everything else waits while it is applied."""
MAX_WIDE_CHANGES = 65_535
"""The same for a `WideTransaction`. A revision cannot number more changes (schema.py)."""
MAX_LEASE_KEYS = MAX_CHANGES
"""The most keys of one lease. They are deleted together."""
MAX_REASON = 1000
"""The most characters in the reason why a lease was closed."""

Number = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
"""A non-negative integer that SQLite can store."""
Signed = Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]


class BaseCommand(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The base class of commands. Each command has its own tag."""

    feature_level: ClassVar[int] = 0
    """All members must support this level before the command is used: raftd.state_machine.features
    explains why."""


class Put(BaseCommand, frozen=True, tag=1):
    key: bytes
    value: bytes
    lease: Number = 0
    """The lease of the key, or 0. The key is deleted when its lease expires or is revoked."""


class Delete(BaseCommand, frozen=True, tag=2):
    key: bytes


class DeletePrefix(BaseCommand, frozen=True, tag=3):
    """Remove all keys that start with `prefix`, or the first `limit` of them. Only for
    transactions."""

    prefix: bytes
    limit: int | None = None


class Get(BaseCommand, frozen=True, tag=4):
    """The newest version of a key. A query, or a part of a transaction."""

    key: bytes


class Range(BaseCommand, frozen=True, tag=5):
    """Keys that start with `prefix` and sort behind `after`, in byte order, at most `limit`.

    A query, or a part of a transaction."""

    prefix: bytes
    limit: int = MAX_RANGE
    after: bytes | None = None


Subject = Literal["value", "version", "created", "modified", "lease", "held"]
Sign = Literal["=", "!=", "<", ">"]


class Compare(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`subject` of `key` is compared with `operand`: bytes for the value, else a number.

    If the key does not exist, its numbers are 0, and every comparison of its value is false.
    "held" is the token of the lock `key`: the revision that created its holder's key, or 0. If
    several have the lock, it is `operand` if that belongs to one of them.
    """

    key: bytes
    subject: Subject
    sign: Sign
    operand: int | bytes


class Txn(BaseCommand, frozen=True, tag=6):
    """Do `then` if all comparisons are true, else `otherwise`, at one revision.

    The comparisons of transactions inside are made before anything is changed, too. Operations see
    what those before them have done. No key may be changed twice.
    """

    compare: tuple[Compare, ...]
    then: tuple[Operation, ...]
    otherwise: tuple[Operation, ...] = ()


class Trim(BaseCommand, frozen=True, tag=7):
    """Forget versions that were replaced at `revision` or before."""

    revision: int


class LeaseGrant(BaseCommand, frozen=True, tag=13):
    """Create a lease. If `id` is 0, the revision of this entry becomes the id."""

    ttl_ms: Number
    id: Number = 0


class SessionGrant(LeaseGrant, frozen=True, tag=41):
    """Create a direct lease, which the voters renew (raftd.node.sessions). Its `id` is always the
    revision of this entry."""

    feature_level: ClassVar[int] = RELEASE_0_4


class LeaseRevoke(BaseCommand, frozen=True, tag=14):
    """The holder no longer needs these leases: delete them, with all their keys.

    If they have more than MAX_CHANGES keys in total, the last leases are not deleted."""

    ids: tuple[Number, ...]


class LeaseEnd(BaseCommand, frozen=True, tag=15):
    """These leases have expired: delete them, with all their keys.

    Only the leader proposes this. In an entry of another term than `term` it has no effect. Each
    lease is given by its id and the revision that granted it, because an id can be reused. If they
    have more than MAX_CHANGES keys in total, the last leases are not deleted.
    """

    term: int
    leases: tuple[tuple[Number, Number], ...]


class LeaseAge(BaseCommand, frozen=True, tag=16):
    """Remember how old long leases are: (id, granted, age_ms). `term` is as in LeaseEnd."""

    term: int
    leases: tuple[tuple[Number, Number, Number], ...]


class LeaseClose(BaseCommand, frozen=True, tag=17):
    """Close a lease: it can no longer be renewed, and no key can be put with it."""

    id: Number
    reason: Annotated[str, msgspec.Meta(min_length=1, max_length=MAX_REASON)]


class LeaseExpire(BaseCommand, frozen=True, tag=42):
    """Close these direct leases, because a majority of the voters has not renewed them in time.
    Only the leader proposes this. A lease that is closed already keeps its reason."""

    feature_level: ClassVar[int] = RELEASE_0_4
    ids: tuple[Number, ...]


class Select(BaseCommand, frozen=True, tag=23):
    """Read an interval (intervals.py): filter, sort, then limit. A query, or a part of a
    `Transaction`.

    A `limit` or `revision` up to 0, and a filter of 0, are off. Ties are in the order of their
    keys, also if `descending`."""

    key: bytes
    end: bytes = b""
    limit: Signed = 0
    revision: Signed = 0
    sort: Literal["key", "version", "created", "modified", "value"] = "key"
    descending: bool = False
    keys_only: bool = False
    count_only: bool = False
    min_modified: Signed = 0
    max_modified: Signed = 0
    min_created: Signed = 0
    max_created: Signed = 0


class Assign(BaseCommand, frozen=True, tag=24):
    """A put in a `Transaction`. `previous`: return the version that it replaces."""

    key: bytes
    value: bytes
    lease: Signed = 0
    previous: bool = False
    keep_value: bool = False
    keep_lease: bool = False


class Remove(BaseCommand, frozen=True, tag=25):
    """Delete an interval, in a `Transaction`. `previous`: return what it deletes."""

    key: bytes
    end: bytes = b""
    previous: bool = False


class Condition(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `Compare` for all keys of an interval. One without keys is like a missing key."""

    key: bytes
    end: bytes
    subject: Literal["value", "version", "created", "modified", "lease"]
    sign: Sign
    operand: Signed | bytes


class Transaction(BaseCommand, frozen=True, tag=26):
    """Like `Txn`, with etcd's operations. Only inside `OnBehalf`, or, if it only reads, a query."""

    feature_level: ClassVar[int] = RELEASE_0_2
    compare: tuple[Condition, ...]
    then: tuple[Select | Assign | Remove | Transaction, ...]
    otherwise: tuple[Select | Assign | Remove | Transaction, ...] = ()


class WideTransaction(Transaction, frozen=True, tag=31):
    """A `Transaction` that may change MAX_WIDE_CHANGES keys. It is never inside another."""

    feature_level: ClassVar[int] = RELEASE_0_3


class Compact(BaseCommand, frozen=True, tag=27):
    """Refuse each later `Select` before `revision` (compaction.py). Only inside `OnBehalf`."""

    feature_level: ClassVar[int] = RELEASE_0_2
    revision: Signed


class OnBehalf(BaseCommand, frozen=True, tag=21):
    """Do `command` for the entry's user, or for the remote `client`, whose name is stored with it.

    Unless the user is root or `daemon_uid`, the guards hold (guards.py). A refusal has a code.
    With `limits`, the client uses only its own leases, and revokes one only if each of its keys has
    one of these prefixes."""

    feature_level: ClassVar[int] = RELEASE_0_2
    command: ForClient
    daemon_uid: Number
    client: str = ""
    limits: tuple[bytes, ...] | None = None


class OnBehalfOfClient(OnBehalf, frozen=True, tag=40):
    """An `OnBehalf` that is refused unless the entry of `client` still has `entry_revision`.

    The node that admitted the client may have an outdated list. From this feature level on, a
    remote client's command must have this form."""

    feature_level: ClassVar[int] = RELEASE_0_4
    entry_revision: Number = 0
    """0: the client's rights do not come from an entry."""


KeyWrite = Put | Delete | DeletePrefix
Read = Get | Range
Operation = KeyWrite | Read | Txn
LeaseCommand = (
    LeaseGrant | SessionGrant | LeaseRevoke | LeaseEnd | LeaseAge | LeaseClose | LeaseExpire
)
Command = Put | Delete | Txn | Trim | LeaseCommand | OnBehalf | OnBehalfOfClient
ForClient = (
    Put
    | Delete
    | Txn
    | LeaseGrant
    | SessionGrant
    | LeaseRevoke
    | LeaseClose
    | Transaction
    | WideTransaction
    | Compact
)


class Changed(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The command was executed. `existed` is set if the key, or one of the leases, existed before.
    Deleting a missing key succeeds, and changes nothing."""

    revision: int
    existed: bool


class Decided(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A transaction was executed.

    `failed` has the numbers of the comparisons that were false: first those of the transaction
    itself, then those of each nested one that was reached. `counts` has the number of keys that
    each executed operation changed.
    """

    revision: int
    failed: tuple[tuple[int, ...], ...]
    counts: tuple[int, ...]


class Invalid(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The command is invalid regardless of the store's contents; nothing was changed."""

    reason: str


class Refused(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The command was refused because of the store's current contents; nothing was changed."""

    reason: str


class Declined(Refused, frozen=True, tag=5):
    """A refusal of an `OnBehalf`, with a code of raftd.errors."""

    code: str


Result = Changed | Decided | Invalid | Refused | Declined


def max_changes(command: BaseCommand) -> int:
    return MAX_WIDE_CHANGES if isinstance(command, WideTransaction) else MAX_CHANGES


def unwrapped(command: Command) -> Command | ForClient:
    return command.command if isinstance(command, OnBehalf) else command


encode = msgspec.msgpack.encode
decode_command = msgspec.msgpack.Decoder(Command).decode
decode_result = msgspec.msgpack.Decoder(Result).decode
