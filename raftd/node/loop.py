"""The loop around the algorithm: carries out each `Update`, in the order of its fields.

All calls of the algorithm go through raftd.node.algorithm, which calls `Loop.act` at the end of the
turn.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence
from errno import ENOENT

import trio

from raftd.journal import events
from raftd.node.applying.applier import Applier
from raftd.node.applying.snapshots import Snapshots
from raftd.node.core import Core
from raftd.node.events.recorder import Recorder
from raftd.node.peers.contacts import Contacts
from raftd.node.peers.exchange import Exchange
from raftd.node.requests.forwarding import Forwarding
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.node.saver import Saver
from raftd.raft.update import EntriesWanted, Note, SnapshotChunk, Update
from raftd.scheduler.scheduler import Timer
from raftd.storage.disk import DirectoryDamaged, StorageFailed

log = logging.getLogger("raftd.raft")

OLD_COPY_HINT = (
    "one of the two nodes is running on an old copy of its data: see OLD COPIES in raftd(8)"
)
_LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}


class Loop:
    """Passes each part of an update to the component that is responsible for it."""

    def __init__(
        self,
        core: Core,
        exchange: Exchange,
        saver: Saver,
        applier: Applier,
        writes: Writes,
        forwarding: Forwarding,
        reads: Reads,
        snapshots: Snapshots,
        contacts: Contacts,
        recorder: Recorder,
    ) -> None:
        self._core = core
        self._raft = core.raft
        self._state = core.state
        self._exchange = exchange
        self._saver = saver
        self._applier = applier
        self._writes = writes
        self._forwarding = forwarding
        self._reads = reads
        self._snapshots = snapshots
        self._contacts = contacts
        self._recorder = recorder
        self._view: tuple[object, ...] = ()
        """Role, leader, term and log position at the last update, to detect changes."""
        self._defers = False
        """Whether applying is deferred to the next update, which follows when the save ends."""
        self._deadline = math.inf
        """When the algorithm must be called next, in trio's seconds."""
        self._timer = Timer(bool)
        self._timer_at = self._timer_set = math.inf
        core.raft.act = self.act

    @property
    def is_late(self) -> bool:
        """Whether the algorithm's deadline has passed by more than the stall limit."""
        return trio.current_time() - self._deadline > self._core.health.stall_limit

    def act(self) -> None:
        """Take the algorithm's pending update and carry it out."""
        update = self._raft.take_update(details=log.isEnabledFor(logging.DEBUG))
        if update.notes:
            self._log_notes(update.notes)
        for outgoing in update.messages:
            self._exchange.send(outgoing)
        if update.snapshot_to_install is not None:
            self._applier.expect_snapshot(update.snapshot_to_install.last_included_index)
            self._snapshots.expect(update.snapshot_to_install)
        if update.needs_save or (update.messages_after_save and not self._saver.is_idle):
            self._saver.save(update, self._saved)
        else:
            self._send_after_save(update)
        # The leader waits for a follower's save, whose thread would have to wait for the GIL.
        self._defers = bool(update.entries and update.messages_after_save) and not self._defers
        if not self._defers:
            self._applier.advance(update.commit_index)
        for read in update.reads:
            self._reads.tickets.ready(read)
        for wanted in update.entries_wanted:
            self._core.scheduler.in_task(self._read_entries, wanted)
        for chunk in update.snapshot_chunks:
            self._core.scheduler.in_task(self._write_chunk, chunk)
        self._deadline = update.deadline
        if update.deadline < self._timer_at:
            self._wake_at(update.deadline)
        self._contacts.update()
        self._notify_changes()

    def _saved(self, update: Update) -> None:
        """Report that the update is durable, and send the messages that had to wait for that."""
        self._raft.persisted(update)
        self._forwarding.saved()
        self._send_after_save(update)

    def _send_after_save(self, update: Update) -> None:
        for outgoing in update.messages_after_save:
            self._exchange.send(outgoing)

    def _wake_at(self, time: float) -> None:
        self._timer.cancel()
        self._timer_at, self._timer_set = time, self._core.scheduler.now
        self._timer = self._core.scheduler.at(time, self._timed_out)

    def _timed_out(self) -> None:
        """Call the algorithm if its deadline has passed, and otherwise set the timer again.

        Most deadlines are postponed before they are reached, so one timer serves many of them."""
        due = max(self._timer_at, self._timer_set)
        self._core.timings.loop_delay.observe(max(0.0, trio.current_time() - due))
        self._timer_at = math.inf
        if trio.current_time() >= self._deadline:
            self._raft.timed_out()
        else:
            self._wake_at(self._deadline)

    def _notify_changes(self) -> None:
        """Notify the components and tasks that wait for a change of role or for progress."""
        state = self._state
        if state.contradiction is not None:
            self._core.health.distrust_state(f"{state.contradiction}; {OLD_COPY_HINT}")
        view = (
            state.role,
            state.leader,
            state.current_term,
            state.transfer is not None,
            state.log.last_index,
            state.commit_index,
            self._applier.applied_index,
        )
        if view == self._view:
            return
        if view[:4] != self._view[:4]:
            self._recorder.roles_changed()
            self._writes.leader_changed()
            self._reads.leader_changed()
            self._core.roles_changed.unpark_all()
        if self._recorder.awaits_commit:
            self._recorder.progressed()
        self._view = view
        self._core.progressed.unpark_all()

    def _log_notes(self, notes: Sequence[Note]) -> None:
        for note in notes:
            level = _LEVELS[note.level]
            if log.isEnabledFor(level):
                about = events.fields(
                    note.event,
                    term=self._state.current_term,
                    index=self._state.commit_index,
                    peer=note.peer,
                )
                log.log(level, "%s", note.text, extra=about)

    async def _read_entries(self, wanted: EntriesWanted) -> None:
        """Read entries for a follower that are no longer in memory."""
        disk, last = self._core.disk, self._state.persisted_index
        try:
            entries = await self._core.scheduler.in_thread(
                disk.read, wanted.first_index, last, wanted.max_bytes
            )
        except DirectoryDamaged as error:
            if (error.first_index or wanted.first_index) > self._applier.applied_index:
                raise  # This leader could neither commit the entry nor apply it.
            entries = []  # raftd.node.integrity replaces the entry with a snapshot.
            await trio.sleep(1)
        except StorageFailed as error:
            if error.errno != ENOENT:
                raise
            entries = []  # The log was deleted, and this node may have the last copy of the state.
            await trio.sleep(1)
        except LookupError:
            entries = []
        self._raft.entries_read(wanted.peer, entries)

    async def _write_chunk(self, chunk: SnapshotChunk) -> None:
        if not chunk.request.size:
            # An empty snapshot would be complete immediately. Its sender gets no response and
            # retries.
            log.warning("received an invalid snapshot: %s sent an empty one", chunk.sender)
            return
        held = await self._snapshots.write_chunk(chunk.request)
        self._raft.chunk_written(chunk.sender, chunk.request, held)
        await self._snapshots.discard_others()
