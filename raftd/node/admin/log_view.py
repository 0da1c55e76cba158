"""Log inspection for `raftctl log`: `LogView` decodes entries, and `LogFollower` follows them."""

from __future__ import annotations

import msgspec
import trio

from raftd.errors import NoSuchEntry, Refused
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.raft.log import Entry, EntryType
from raftd.raft.membership import describe
from raftd.reports import LogEntry, LogInfo
from raftd.scheduler.thread_limit import ThreadLimit
from raftd.state_machine import replay, state_hash
from raftd.storage.damage import Damage
from raftd.storage.disk import DirectoryDamaged, NotInLog, StorageFailed
from raftd.wire import record

MAX_ENTRIES = 1000
READ_BYTES = 1 << 20
_KINDS = {
    EntryType.NO_OP: "no-op",
    EntryType.COMMAND: "command",
    EntryType.CONFIGURATION: "configuration",
    EntryType.FEATURES: "features",
    EntryType.CHECK: "check",
}


class LogView:
    """Reads entries from memory if they are there, otherwise from disk."""

    def __init__(self, core: Core, applier: Applier) -> None:
        self._core = core
        self._state = core.state
        self._applier = applier
        self.progressed = core.progressed
        self._threads = ThreadLimit(core.scheduler, 2)

    def info(self) -> LogInfo:
        state = self._state
        segments = tuple(self._core.disk.segments())
        return LogInfo(
            state.log.first_index,
            state.log.last_index,
            state.log.last_term,
            state.commit_index,
            self._applier.applied_index,
            state.snapshot.last_included_index,
            state.snapshot.last_included_term,
            sum(segment.used_bytes for segment in segments),
            sum(segment.size_bytes for segment in segments),
            segments,
        )

    async def entry(self, index: int) -> tuple[LogEntry, bytes]:
        """Return one entry and its payload. Raises NoSuchEntry, Refused."""
        log = self._state.log
        found = await self._read(index, 1) if log.first_index <= index <= log.last_index else []
        if not found:
            raise NoSuchEntry(index, log.first_index, log.last_index)
        return self.describe(found[0]), record.payload(found[0])

    async def entries(self, first: int | None, count: int) -> list[LogEntry]:
        """Return at most `count` entries from `first` on or, without `first`, the newest ones."""
        log = self._state.log
        count = max(0, min(count, MAX_ENTRIES))
        if first is None:
            first = log.last_index - count + 1
        first = max(first, log.first_index)
        last = min(first + count - 1, log.last_index)
        found: list[LogEntry] = []
        while first <= last:
            part = await self._read(first, last - first + 1)
            if part:
                found += map(self.describe, part)
                first = part[-1].index + 1
            elif first >= self._state.log.first_index:
                break
            if first <= last:
                await trio.lowlevel.checkpoint()
                first = max(first, self._state.log.first_index)
                last = min(last, self._state.log.last_index)
        return found

    async def _read(self, first: int, count: int) -> list[Entry]:
        """Return some entries from `first` on, or none if that entry is gone. Raises Refused."""
        entries = self._state.log.slice(first, READ_BYTES)
        if entries is not None:
            return list(entries[:count])
        last = min(first + count - 1, self._state.persisted_index)
        try:
            return await self._threads.in_thread(self._core.disk.read, first, last, READ_BYTES)
        except NotInLog:
            return []
        except DirectoryDamaged as error:
            raise Refused(
                f"this node's log is corrupt ({Damage.of(error)}). Read the entry on another node."
                " `raftctl events` lists this node's repair, and `raftctl doctor` reports if the"
                " repair fails"
            ) from error
        except StorageFailed as error:
            raise Refused(f"{error}; run `raftctl doctor`") from error

    def state(self, index: int) -> str:
        if index <= self._applier.applied_index:
            return "applied"
        return "committed" if index <= self._state.commit_index else "uncommitted"

    def describe(self, entry: Entry) -> LogEntry:
        uid, node, what = None, None, ""
        if entry.type is EntryType.COMMAND:
            command, what = replay.describe(entry, self._core.machine.describe)
            if command is not None:
                uid, node = command.uid, command.node
        elif entry.configuration is not None:
            what = f"voters {describe(entry.configuration)}"
        elif entry.type is EntryType.NO_OP:
            what = "a new leader begins its term"
        else:
            what = state_hash.describe(entry)
        return LogEntry(
            entry.index,
            entry.term,
            record.time_ms(entry),
            _KINDS[entry.type],
            uid,
            node,
            what,
            len(entry.record),
            self.state(entry.index),
        )

    def term(self, index: int) -> int | None:
        return self._state.log.term(index)


class LogFollower:
    """Returns new entries, and entries again when their state changes or they are truncated.

    There is no queue: a caller that polls rarely gets larger batches, of at most MAX_ENTRIES.
    """

    def __init__(self, view: LogView, first: int | None, count: int) -> None:
        self._view = view
        self._first = first
        self._count = count
        self._begun = False
        self._next = 0
        self._open: dict[int, LogEntry] = {}
        """Entries that were returned but are not applied yet, by index."""

    async def next(self) -> list[LogEntry]:
        """Wait until an entry is new or has a new state. Returns all such entries."""
        if not self._begun:
            self._begun = True
            entries = await self._view.entries(self._first, self._count)
            self._next = entries[-1].index + 1 if entries else await self._start()
            self._remember(entries)
            if entries:
                return entries
        while True:
            entries = self._changes()
            if not entries:
                entries = await self._view.entries(self._next, MAX_ENTRIES)
                self._remember(entries)
                if entries:
                    self._next = entries[-1].index + 1
            if entries:
                return entries
            await self._view.progressed.park()
            await trio.sleep(0.02)

    async def _start(self) -> int:
        newest = await self._view.entries(None, 1)
        following = newest[-1].index + 1 if newest else self._view.info().last_index + 1
        return max(self._first or 0, following)

    def _remember(self, entries: list[LogEntry]) -> None:
        for entry in entries:
            if entry.state != "applied":
                self._open[entry.index] = entry

    def _changes(self) -> list[LogEntry]:
        changes: list[LogEntry] = []
        for index, entry in list(self._open.items()):
            term = self._view.term(index)
            truncated = term is not None and term != entry.term
            gone = term is None and index > self._view.info().last_index
            state = "truncated" if truncated or gone else self._view.state(index)
            if state == entry.state:
                continue
            changed = msgspec.structs.replace(entry, state=state)
            changes.append(changed)
            if state in {"applied", "truncated"}:
                del self._open[index]
            else:
                self._open[index] = changed
            if state == "truncated":
                self._next = min(self._next, index)
        return changes
