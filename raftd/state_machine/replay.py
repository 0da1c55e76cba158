"""From log entries to a state machine's state, outside of a running node as well as in it."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

import msgspec

from raftd.raft.log import Entry, EntryType
from raftd.state_machine import state_hash
from raftd.state_machine.state_machine import (
    ID_BYTES,
    Committed,
    StateMachine,
    decode_command,
)
from raftd.wire import record

log = logging.getLogger("raftd.node")

BATCH_BYTES = 1 << 20
_COMMAND = EntryType.COMMAND
_ID_START = record.HEADER_SIZE + 3
ID_IN_RECORD = slice(_ID_START, _ID_START + ID_BYTES)
"""Where the record of a COMMAND entry has the command's id. Before it, msgpack has one byte for the
command and two for the id."""
Read = Callable[[int, int, int], list[Entry]]
"""Entries from the first index, at most to the last, at most so many bytes, but at least one."""


def committed(entry: Entry, feature_level: int) -> Committed:
    """The entry as a state machine sees it."""
    index, term, time_ms = entry.index, entry.term, record.time_ms(entry)
    if entry.type is _COMMAND:
        try:
            command = decode_command(entry.record[record.HEADER_SIZE :])
        except msgspec.DecodeError:
            pass  # it does nothing
        else:
            body, uid, node = command.body, command.uid, command.node
            return Committed(
                index, term, time_ms, body, uid, node, feature_level, command.id, command.oldest_id
            )
    members = () if entry.configuration is None else entry.configuration.members
    return Committed(index, term, time_ms, None, feature_level=feature_level, members=members)


def apply_entries(machine: StateMachine, entries: Sequence[Entry]) -> list[bytes]:
    """Apply the first entries, up to the next one that has to begin a step (`state_hash.together`),
    and return a result for each of them.

    Diverged, features.NotSupported: nothing was done. Also raises what `StateMachine.apply` does.
    """
    count = state_hash.together(entries)
    if count < len(entries):
        entries = entries[:count]
    context = state_hash.follow(state_hash.context_of(machine), entries)
    batch = [committed(entry, context.level) for entry in entries]
    _tell_unknown(entries, batch)
    if not context.level:
        return machine.apply(batch)
    return machine.apply(
        batch, lambda results: state_hash.encode(state_hash.hashed(context, entries, results))
    )


def _tell_unknown(entries: Sequence[Entry], batch: Sequence[Committed]) -> None:
    """One line for all of them: a peer that has gone wrong may make thousands."""
    nothing = [index for index, each in enumerate(batch) if each.body is None]
    unknown = [index for index in nothing if entries[index].type is EntryType.COMMAND]
    if unknown:
        log.warning(
            "entry %d has a command that this version does not know; it and %d more have no effect",
            entries[unknown[0]].index,
            len(unknown) - 1,
        )


def replay(
    machine: StateMachine,
    read: Read,
    last: int,
    progress: Callable[[int], None] = lambda _: None,
) -> None:
    """Bring `machine` to index `last`, from where it stands; `progress` is told each index reached.

    Raises what `read` and `apply` do.
    """
    while machine.last_applied < last:
        apply_entries(machine, read(machine.last_applied + 1, last, BATCH_BYTES))
        progress(machine.last_applied)
