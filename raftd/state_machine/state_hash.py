"""CHECK entries, which detect that a node's state has diverged from the other nodes' state.

**The log hash.** Every node keeps a CRC-32 over the records of all entries that it has applied and
their results, in order. It does not depend on how they were batched, and is stored with the state.
A CHECK entry marks a position in the log, and each node records the hash that it had before it.

**The tables hash.** Once a day, a CHECK also marks the tables. Each node then reads its tables in a
thread, as they were after that entry, and records their hash. This finds changes that no command
has made: a write that the disk has lost, or a bug.

The leader asks all nodes for their hashes. The hash of a majority of the voters is the correct one,
and the next CHECK publishes it. A node with another hash has diverged: it raises `Diverged` before
it applies that CHECK, even after a restart, until its state is replaced.

The payload of a CHECK is little-endian: one byte for the kind of hash (0: log, 1: tables); then,
8 bytes each, the index of the CHECK at which the nodes had the hash, and the hash. With index 0,
the entry is only a mark. The first release had only the log hash, and wrote no first byte.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from zlib import crc32

import msgspec

from raftd.raft.log import Entry, EntryType
from raftd.state_machine import features
from raftd.state_machine.state_machine import StateMachine
from raftd.wire import record

LOG, TABLES = 0, 1
_PAYLOAD = struct.Struct("<BQQ")


class Diverged(Exception):
    """This node's state has diverged from that of a majority at the entry `index`."""

    def __init__(self, index: int, ours: int, theirs: int) -> None:
        super().__init__(
            f"the state has diverged from the cluster's at entry {index} (local hash {ours:08x},"
            f" majority hash {theirs:08x})"
        )
        self.index = index


class Tables(msgspec.Struct, frozen=True, array_like=True):
    """The last CHECK that marked the tables (index 0 if none), and when its leader wrote it.

    `hash` is the hash of this node's tables after that entry, or 0 if it is not known yet."""

    index: int = 0
    time_ms: int = 0
    hash: int = 0


class Context(msgspec.Struct, frozen=True, array_like=True):
    """The hashes and the feature level that are stored with the state. Level 0 hashes nothing.

    `check_index` is the last CHECK applied, or 0, and `check_hash` the log hash before it. `fresh`
    is set if commands were applied after that CHECK, and `unproven` if commands were applied
    between it and the previous one.
    """

    level: int = 0
    hash: int = 0
    check_index: int = 0
    check_hash: int = 0
    fresh: bool = False
    unproven: bool = False
    tables: Tables = Tables()

    @property
    def wants_check(self) -> bool:
        """Whether there are commands that no CHECK has verified yet."""
        return self.level >= features.CHECKS and (self.fresh or self.unproven)


_decoder = msgspec.msgpack.Decoder(Context)


def context_of(machine: StateMachine) -> Context:
    """Decode the context that is stored with the state. Raises ValueError if it is invalid."""
    return _decoder.decode(machine.context) if machine.context else Context()


def check_payload(index: int = 0, value: int = 0, *, of: int = LOG) -> bytes:
    return _PAYLOAD.pack(of, index, value)


def marks_tables(entry: Entry) -> bool:
    """Return whether every node must hash its tables as they are after this entry."""
    return entry.type is EntryType.CHECK and record.payload(entry) == _TABLES_MARK


def describe(entry: Entry) -> str:
    """Return a short description of a FEATURES or CHECK entry."""
    payload = record.payload(entry)
    if entry.type is EntryType.FEATURES:
        return f"all members can use feature level {payload[0] if payload else '?'}"
    try:
        of, index, value = _decode_check(entry)
    except features.NotSupported:
        return "a check that this raftd does not know"
    if not index:
        return "all nodes compare their tables" if of == TABLES else "all nodes compare their state"
    return f"the {'tables' if of == TABLES else 'state'} at entry {index} had hash {value:08x}"


def batch_size(entries: Sequence[Entry]) -> int:
    """Return how many of the leading entries may be applied in one step. A FEATURES or CHECK entry
    must begin a step, and one that marks the tables is a step of its own."""
    if marks_tables(entries[0]):
        return 1
    command = EntryType.COMMAND  # a local, because the loop runs for every entry
    for number, entry in enumerate(entries):
        if entry.type is not command and number and entry.type > EntryType.CONFIGURATION:
            return number
    return len(entries)


def follow(context: Context, entries: Sequence[Entry]) -> Context:
    """Return the context after the effect of the first entry, if that is a FEATURES or CHECK entry.
    `hashed` adds the entries to the hash afterwards. Raises Diverged, features.NotSupported."""
    first = entries[0]
    if first.type is EntryType.FEATURES:
        level = features.decode(record.payload(first))
        if level <= context.level:
            return context
        # The tables may change here, so they are due for a comparison.
        tables = msgspec.structs.replace(context.tables, time_ms=0)
        return msgspec.structs.replace(context, level=level, tables=tables)
    if first.type is not EntryType.CHECK or context.level < features.CHECKS:
        return context
    of, index, value = _decode_check(first)
    ours = _own_hash(context, of, index)
    if ours is not None and ours != value:
        raise Diverged(index, ours, value)
    tables = context.tables
    if marks_tables(first):
        tables = Tables(first.index, record.time_ms(first))
    return Context(
        context.level, context.hash, first.index, context.hash, False, context.fresh, tables
    )


def is_first_release(check: Entry) -> bool:
    return len(record.payload(check)) == _PAYLOAD.size - 1


def _decode_check(entry: Entry) -> tuple[int, int, int]:
    payload = record.payload(entry)
    if is_first_release(entry):
        payload = bytes([LOG]) + payload
    if len(payload) != _PAYLOAD.size or payload[0] not in {LOG, TABLES}:
        raise features.NotSupported(f"entry {entry.index} is a check in an unknown format")
    return _PAYLOAD.unpack(payload)


def _own_hash(context: Context, of: int, index: int) -> int | None:
    """Return the hash that this node had at the CHECK with that index, or None if unknown."""
    if not index:
        return None
    if of == TABLES:
        return context.tables.hash or None if index == context.tables.index else None
    return context.check_hash if index == context.check_index else None


def hashed(context: Context, entries: Sequence[Entry], results: Sequence[bytes]) -> Context:
    """Return the context after adding the entries and their results to the log hash."""
    if context.level < features.CHECKS:
        return context
    assert len(entries) == len(results)
    parts = [b""] * (2 * len(entries))
    parts[::2] = [entry.record for entry in entries]
    parts[1::2] = results
    fresh = context.fresh or any(entry.type is EntryType.COMMAND for entry in entries)
    value = crc32(b"".join(parts), context.hash)
    return Context(
        context.level,
        value,
        context.check_index,
        context.check_hash,
        fresh,
        context.unproven,
        context.tables,
    )


_TABLES_MARK = check_payload(of=TABLES)
encode = msgspec.msgpack.encode
