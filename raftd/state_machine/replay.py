"""Applies log entries to a state machine, both in a running node and in offline commands."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftd.raft.log import Entry, EntryType
from raftd.state_machine import features, state_hash
from raftd.state_machine.first_release import entries as first_release
from raftd.state_machine.state_machine import (
    ID_BYTES,
    Committed,
    StateMachine,
    decode_command,
)
from raftd.wire import record

BATCH_BYTES = 1 << 20
_LARGE_RESULTS = 64
_STEP = 1024
_COMMAND = EntryType.COMMAND
_ID_START = record.HEADER_SIZE + 3
ID_IN_RECORD = slice(_ID_START, _ID_START + ID_BYTES)
"""Where the record of a COMMAND entry has the command's id. Before it, msgpack has one byte for the
command and two for the id."""
Read = Callable[[int, int, int], list[Entry]]
"""Takes a first index, a last index and a limit in bytes. Returns at least the first entry."""


def committed(entry: Entry, feature_level: int) -> Committed:
    """Convert `entry` to the form that a state machine applies. Raises features.NotSupported."""
    index, term, time_ms = entry.index, entry.term, record.time_ms(entry)
    if entry.type is _COMMAND:
        try:
            command = decode_command(entry.record[record.HEADER_SIZE :])
        except (ValueError, RecursionError):
            return _of_first_release(entry, feature_level)
        else:
            body, uid, node = command.body, command.uid, command.node
            return Committed(
                index, term, time_ms, body, uid, node, feature_level, command.id, command.oldest_id
            )
    members = () if entry.configuration is None else entry.configuration.members
    return Committed(index, term, time_ms, None, feature_level=feature_level, members=members)


def apply_entries(machine: StateMachine, entries: Sequence[Entry]) -> list[bytes]:
    """Apply the first entries, up to the next one that must begin a step (`state_hash.batch_size`),
    and return a result for each of them.

    If it raises Diverged or features.NotSupported, nothing was applied. It also raises the errors
    of `StateMachine.apply`.
    """
    count = state_hash.batch_size(entries)
    if count < len(entries):
        entries = entries[:count]
    context = state_hash.follow(state_hash.context_of(machine), entries)
    if context.level <= features.CHECKS:
        entries = _with_small_results(entries)
    batch = [committed(entry, context.level) for entry in entries]
    if not context.level:
        return machine.apply(batch)
    return machine.apply(
        batch, lambda results: state_hash.encode(state_hash.hashed(context, entries, results))
    )


def _with_small_results(entries: Sequence[Entry]) -> Sequence[Entry]:
    """Shorten a batch that has commands of the first release, which are msgpack arrays of three.
    The result of such a command can contain a whole value, so few are applied in one step."""
    for number, entry in enumerate(entries):
        if entry.record.startswith(b"\x93", record.HEADER_SIZE):
            return entries[: number + _LARGE_RESULTS]
    return entries


def is_known(machine: StateMachine, payload: bytes) -> bool:
    """Return whether a COMMAND entry with this payload may be appended to the log."""
    try:
        return machine.knows(decode_command(payload).body)
    except (ValueError, RecursionError):
        return False


def _of_first_release(entry: Entry, feature_level: int) -> Committed:
    command = first_release.decode(record.payload(entry))
    if command is None or feature_level > features.CHECKS:
        raise features.unknown_command(entry.index, record.payload(entry))
    about = entry.index, entry.term, record.time_ms(entry), command.body, command.uid, command.node
    return Committed(*about, feature_level, is_first_release=True)


def describe(entry: Entry, in_words: Callable[[bytes], str]) -> tuple[Committed | None, str]:
    """Decode a COMMAND entry of any release, and return it with its description. `in_words`
    describes commands in the current format."""
    try:
        command = committed(entry, 0)
    except features.NotSupported:
        return None, "(not a command this version knows)"
    assert command.body is not None
    if command.is_first_release:
        in_words = first_release.describe
    return command, in_words(command.body)


def replay(
    machine: StateMachine,
    read: Read,
    last: int,
    progress: Callable[[int], None] = lambda _: None,
) -> None:
    """Apply entries until `machine` reaches index `last`, and call `progress` after each batch.

    Raises the errors of `read` and `apply_entries`.
    """
    while machine.last_applied < last:
        entries = read(machine.last_applied + 1, last, BATCH_BYTES)
        done = 0
        while done < len(entries):
            done += len(apply_entries(machine, entries[done : done + _STEP]))
        progress(machine.last_applied)
