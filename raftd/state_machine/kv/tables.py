"""The key-value store as SqliteState uses it: `KeyValueTables`.

commands.py has the commands and results, queries.py the queries and answers, schema.py the tables.
raftd.state_machine.tables explains how the SQLite file uses this class, and which rules hold here.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from functools import partial
from typing import ClassVar, TypeGuard, assert_never, get_args

import msgspec

from raftd.state_machine.features import unknown_command
from raftd.state_machine.first_release import entries as first_release
from raftd.state_machine.kv import (
    compaction,
    describe,
    guards,
    history,
    leases,
    locks,
    packing,
    reading,
    schema,
    selecting,
    transacting,
    transactions,
    writers,
)
from raftd.state_machine.kv.changes import Changes, CommandRefused
from raftd.state_machine.kv.commands import (
    Changed,
    Command,
    Compact,
    Declined,
    Delete,
    Get,
    Invalid,
    LeaseCommand,
    LeaseGrant,
    OnBehalf,
    Operation,
    Put,
    Range,
    Refused,
    Result,
    Select,
    SessionGrant,
    Transaction,
    Trim,
    Txn,
    decode_command,
    encode,
)
from raftd.state_machine.kv.queries import (
    Answer,
    DirectLeases,
    Following,
    History,
    Latest,
    Leased,
    Leases,
    Locks,
    Query,
    Queue,
    ReadAt,
    Recall,
    Several,
    Span,
    Touched,
    Unanswered,
    decode_query,
)
from raftd.state_machine.kv.transactions import KEY_PROBLEM, MAX_KEY_BYTES, MAX_LOCK_KEYS
from raftd.state_machine.state_machine import Committed

_TAGS = frozenset(encode(kind.__struct_config__.tag) for kind in get_args(Command | Operation))


class KeyValueTables:
    upgrades: ClassVar[Mapping[int, Sequence[str]]] = schema.UPGRADES
    schema: ClassVar[Mapping[str, str]] = schema.TABLES

    def __init__(self) -> None:
        self._changes = Changes()
        self.last_session_index = 0

    def apply(self, cursor: sqlite3.Cursor, entry: Committed) -> bytes:
        """Execute the command, and return an encoded `Result`."""
        if entry.is_first_release:
            return first_release.apply(cursor, entry.index, entry.body or b"")
        return encode(self._apply(cursor, entry))

    @property
    def copied_bytes(self) -> int:
        return self._changes.copied_bytes

    def knows(self, body: bytes) -> bool:
        """Check the first two bytes of `body`: in msgpack, a short array, and the command's tag."""
        return body[1:2] in _TAGS and 0x90 < body[0] <= 0x9F

    def query(self, cursor: sqlite3.Cursor, query: bytes, applied_index: int) -> bytes:
        """Run an encoded `Query`, and return an encoded `Answer`."""
        try:
            wanted: Query = decode_query(query)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"this is not a query of the key-value store: {error}") from error
        try:
            if type(wanted) is Get:  # the usual case, which has nothing to pack
                return encode(reading.get(cursor, wanted.key, applied_index))
            return packing.encode(self._answer(cursor, wanted, applied_index))
        except CommandRefused as error:
            return encode(Unanswered(error.code, str(error)))

    def describe(self, body: bytes) -> str:
        return describe.describe(body)

    def _answer(self, cursor: sqlite3.Cursor, wanted: Query, applied_index: int) -> Answer:  # noqa: C901, PLR0912
        answer: Answer
        match wanted:
            case Get():
                answer = reading.get(cursor, wanted.key, applied_index)
            case Several():
                answer = reading.several(cursor, wanted.keys, applied_index)
            case Range():
                answer = reading.range_(cursor, wanted, applied_index)
            case Select() | Transaction() | Recall():
                answer = selecting.answer(cursor, wanted, applied_index)
            case ReadAt():
                answer = reading.read_at(cursor, wanted, applied_index)
            case History():
                answer = history.history(cursor, wanted)
            case Following():
                answer = history.following(cursor, wanted, applied_index)
            case Latest():
                answer = history.latest(cursor, wanted, applied_index)
            case Touched():
                answer = history.touched(cursor, wanted, applied_index)
            case Span():
                answer = history.span(cursor, wanted)
            case Leases() | DirectLeases() | Leased():
                answer = leases.find(cursor, wanted, applied_index)
            case Locks() | Queue():
                answer = locks.find(cursor, wanted, applied_index)
            case _ as never:
                assert_never(never)
        return answer

    def _apply(self, cursor: sqlite3.Cursor, entry: Committed) -> Result:
        assert entry.body is not None
        try:
            command: Command = decode_command(entry.body)
        except (ValueError, RecursionError):
            if not self.knows(entry.body):
                raise unknown_command(entry.index, entry.body) from None
            # Not the error's text, because it depends on the version of msgspec.
            return Invalid("this is not a command of the key-value store")
        if isinstance(command, OnBehalf):
            try:
                return self._on_behalf(cursor, entry, command)
            except CommandRefused as error:
                return Declined(str(error), error.code)
        try:
            return self._do(cursor, entry, command)
        except CommandRefused as error:
            return Refused(str(error))

    def _on_behalf(self, cursor: sqlite3.Cursor, entry: Committed, wanted: OnBehalf) -> Result:
        """Execute a command with the rights of its user or remote client. Raises CommandRefused."""
        command, guard = wanted.command, None
        if wanted.client:
            guards.check_entry(cursor, wanted, entry.feature_level)
        if wanted.client and _is_plain_put(command):
            entry = msgspec.structs.replace(entry, node=writers.stored(entry.node, wanted.client))
            return Changed(entry.index, self._changes.put(cursor, entry, 0, command))
        if not writers.is_administrator(entry.uid, wanted.daemon_uid):
            guard = partial(guards.check_on_behalf, cursor, wanted)
        is_daemons = guard is None and entry.uid != writers.ROOT
        if wanted.client or (is_daemons and isinstance(command, LeaseGrant)):
            entry = msgspec.structs.replace(entry, node=writers.stored(entry.node, wanted.client))
        if isinstance(command, Txn):
            return transactions.run(cursor, entry, command, self._changes, guard, MAX_LOCK_KEYS)
        if isinstance(command, Transaction):
            return transacting.run(cursor, entry, command, self._changes, guard)
        if guard is not None:
            guard(command)
        return self._do(cursor, entry, command)

    def _do(
        self,
        cursor: sqlite3.Cursor,
        entry: Committed,
        command: Put | Delete | Txn | Trim | Compact | LeaseCommand,
    ) -> Result:
        """Execute a command without any check of rights. Raises CommandRefused."""
        match command:
            case Put() if 0 < len(command.key) <= MAX_KEY_BYTES:
                done = self._changes.put(cursor, entry, 0, command)
            case Delete() if 0 < len(command.key) <= MAX_KEY_BYTES:
                done = self._changes.delete(cursor, entry, 0, command)
            case Put() | Delete():
                return Invalid(KEY_PROBLEM)
            case Trim():
                done = self._changes.trim(cursor, min(command.revision, entry.index))
            case Compact():
                done = compaction.compact(cursor, entry, command.revision, self._changes)
            case Txn():
                return transactions.run(cursor, entry, command, self._changes)
            case _:
                if isinstance(command, SessionGrant):
                    self.last_session_index = entry.index
                return leases.apply(cursor, entry, command)
        return Changed(entry.index, done)


def _is_plain_put(command: object) -> TypeGuard[Put]:
    """Return whether `command` is a put that cannot be refused, and may take the fast path."""
    if type(command) is not Put or guards.concern(command):
        return False
    return 0 < len(command.key) <= MAX_KEY_BYTES
