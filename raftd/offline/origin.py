"""Finds out what the two releases called 0.1.0 have done in a data directory: `examine`.

Each of them skipped the commands of the other, and replaced its state. Where a node has served
clients after that, they have seen a state without these commands, and the checks in the log have
hashed it. So that state stands, and the commands must stay without effect.

Both stop for good at a check or a snapshot of the other. If the second release met one, it has
never served, and all commands of the first count.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from raftd.offline import offline
from raftd.raft.log import Entry, EntryType
from raftd.state_machine import database, formats, state_hash
from raftd.state_machine.first_release import entries as first_release
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.replay import BATCH_BYTES, Read
from raftd.state_machine.state_machine import decode_command
from raftd.storage.opening import Found
from raftd.wire import record


class Skipped(msgspec.Struct, frozen=True):
    """The commands and checks of one release up to the entry `last` have had no effect."""

    of_first_release: bool
    last: int

    def reader(self, read: Read) -> Read:
        """Like `read`, but these commands do nothing. Their records stay, for the log's hash."""
        return lambda first, last, size: [self._void(each) for each in read(first, last, size)]

    def _void(self, entry: Entry) -> Entry:
        if entry.index <= self.last and _is_old(entry) is self.of_first_release:
            return Entry(entry.index, entry.term, EntryType.NO_OP, entry.record)
        return entry


class Origin(msgspec.Struct, frozen=True):
    """`applied`: the last entry that is known to be committed. `first_release`: the data are those
    of the first release, and the state has to be rebuilt from snapshot and log."""

    applied: int
    first_release: bool = False
    skipped: Skipped | None = None

    def reader(self, read: Read) -> Read:
        """Reads the log as it has to be applied."""
        return read if self.skipped is None else self.skipped.reader(read)


class _Log(msgspec.Struct):
    """Indexes of the last entries of some kinds, or 0. The first release wrote the old ones."""

    old: int = 0
    old_check: int = 0
    new: int = 0
    new_check: int = 0
    new_before_old: int = 0


def examine(found: Found, read: Read) -> Origin:
    """Changes nothing. Raises NotSupported, and what `read` raises."""
    path, tables = found.directory.path, KeyValueTables()
    old_state = database.format_of(path / "state" / "kv.db", tables) == formats.FIRST_RELEASE
    in_state, in_snapshot = offline.last_applied(path), found.snapshot.last_included_index
    applied = max(in_state, in_snapshot)
    if found.document.migrated:
        return Origin(applied, old_state)
    file = found.snapshot_file
    old_snapshot = file is not None and database.format_of(file, tables) == formats.FIRST_RELEASE
    log = _scan(found, read, whole=old_state or old_snapshot)
    stops_second_at = max(log.old_check, in_snapshot if old_snapshot else 0)
    if stops_second_at and not old_state and in_state >= max(stops_second_at, log.old):
        return Origin(applied)  # it was migrated before, and 0.1.0 has run on the result
    if stops_second_at or (old_state and not (log.old and log.new_check)):
        skipped = Skipped(False, log.new_before_old) if log.new_before_old else None
        return Origin(applied, True, skipped)
    if log.old and (log.new or applied >= log.old):
        return Origin(applied, False, Skipped(True, log.old))
    return Origin(applied, bool(log.old))


def _scan(found: Found, read: Read, *, whole: bool) -> _Log:
    """Unless `whole`, a log that begins with the second release is not read any further."""
    log = _Log()
    for entry in _entries(found, read):
        is_old, is_check = _is_old(entry), entry.type is EntryType.CHECK
        if is_old:
            log.old, log.new_before_old = entry.index, log.new
            log.old_check = entry.index if is_check else log.old_check
        elif is_old is not None:
            log.new = entry.index
            log.new_check = entry.index if is_check else log.new_check
            if not (whole or log.old):
                break
    return log


def _entries(found: Found, read: Read) -> Iterator[Entry]:
    first = found.first_index
    while first <= found.last_index:
        entries = read(first, found.last_index, BATCH_BYTES)
        yield from entries
        first += len(entries)


def _is_old(entry: Entry) -> bool | None:
    """Whether the first release wrote the entry or a later one; None if it does not show."""
    if entry.type is EntryType.CHECK:
        return state_hash.is_first_release(entry)
    if entry.type is not EntryType.COMMAND:
        return None
    if first_release.decode(record.payload(entry)) is not None:
        return True
    try:
        decode_command(record.payload(entry))
    except (ValueError, RecursionError):
        return None
    return False
