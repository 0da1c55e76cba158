"""Determines how the two releases that are both called 0.1.0 have used a data directory.

Each release skipped the other's commands and replaced the other's state. If a node served clients
after that, they saw a state without these commands, and the checks in the log hashed that state.
That state is therefore authoritative, and the commands must remain without effect.

Both releases stop permanently at a check or snapshot of the other. If the second release
encountered one, it never served clients, and all commands of the first release are valid.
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
from raftd.storage.opening import DirectoryContents
from raftd.wire import record


class Skipped(msgspec.Struct, frozen=True):
    """The commands and checks of one release up to the entry `last` have had no effect."""

    of_first_release: bool
    last: int

    def reader(self, read: Read) -> Read:
        """Wrap `read` to turn these commands into no-ops. Their records stay for the log's hash."""
        return lambda first, last, size: [self._as_no_op(each) for each in read(first, last, size)]

    def _as_no_op(self, entry: Entry) -> Entry:
        if entry.index <= self.last and _is_old(entry) is self.of_first_release:
            return Entry(entry.index, entry.term, EntryType.NO_OP, entry.record)
        return entry


class Origin(msgspec.Struct, frozen=True):
    """The result of `examine`. `applied` is the last entry that is known to be committed.
    `first_release` means that the first release wrote the data, so the state must be rebuilt from
    the snapshot and the log."""

    applied: int
    first_release: bool = False
    skipped: Skipped | None = None

    def reader(self, read: Read) -> Read:
        """Wrap `read` so that it returns the entries as they must be applied."""
        return read if self.skipped is None else self.skipped.reader(read)


class _Log(msgspec.Struct):
    """The index of the last entry of each kind, or 0. "Old" entries are the first release's."""

    old: int = 0
    old_check: int = 0
    new: int = 0
    new_check: int = 0
    new_before_old: int = 0
    """The last entry of the second release that precedes the entry `old`."""


def examine(found: DirectoryContents, read: Read) -> Origin:
    """Determine which release wrote the data, and which commands were skipped. This changes
    nothing. Raises NotSupported, and whatever `read` raises."""
    path = found.directory.path
    tables = KeyValueTables()
    old_state = database.format_of(path / "state" / "kv.db", tables) == formats.FIRST_RELEASE
    in_state = offline.last_applied(path)
    in_snapshot = found.snapshot.last_included_index
    applied = max(in_state, in_snapshot)
    if found.document.migrated:
        return Origin(applied, old_state)
    file = found.snapshot_file
    old_snapshot = file is not None and database.format_of(file, tables) == formats.FIRST_RELEASE
    log = _scan(found, read, full=old_state or old_snapshot)
    stops_second_at = max(log.old_check, in_snapshot if old_snapshot else 0)
    if stops_second_at and not old_state and in_state >= max(stops_second_at, log.old):
        return Origin(applied)  # it was migrated before, and 0.1.0 has run on the result
    if stops_second_at or (old_state and not (log.old and log.new_check)):
        skipped = None
        if log.new_before_old:
            skipped = Skipped(of_first_release=False, last=log.new_before_old)
        return Origin(applied, first_release=True, skipped=skipped)
    if log.old and (log.new or applied >= log.old):
        skipped = Skipped(of_first_release=True, last=log.old)
        return Origin(applied, first_release=False, skipped=skipped)
    return Origin(applied, first_release=bool(log.old))


def _scan(found: DirectoryContents, read: Read, *, full: bool) -> _Log:
    """Find the last entries of each release. Unless `full` is set, stop early if the log begins
    with an entry of the second release."""
    log = _Log()
    for entry in _entries(found, read):
        is_old = _is_old(entry)
        is_check = entry.type is EntryType.CHECK
        if is_old:
            log.old = entry.index
            log.new_before_old = log.new
            if is_check:
                log.old_check = entry.index
        elif is_old is not None:
            log.new = entry.index
            if is_check:
                log.new_check = entry.index
            if not (full or log.old):
                break
    return log


def _entries(found: DirectoryContents, read: Read) -> Iterator[Entry]:
    first = found.first_index
    while first <= found.last_index:
        entries = read(first, found.last_index, BATCH_BYTES)
        yield from entries
        first += len(entries)


def _is_old(entry: Entry) -> bool | None:
    """Return whether the first release wrote the entry, or None if that cannot be determined."""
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
