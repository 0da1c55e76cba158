"""Gets clients' commands into the log, each exactly once: `Writes.propose`.

Writes wait in a queue until there is a leader, and this node has applied `features.BASELINE`. The
leader appends them to its own log, and a follower sends them to the leader in batches (batches.py).
They may enter the log only in the term in which this happens. After that, the log decides their
outcome:

* This node applies the write, and responds to the client. On a follower, the leader's response with
  the result can arrive earlier.
* This node applies an entry of a newer term, and has not applied the write. Terms never decrease
  along the log, so the write will never be applied. It goes back to the front of the queue.

A snapshot that replaces entries has the results of their commands (raftd.state_machine.answers). So
the outcome is unknown only if the client's call times out before the log has decided. Writes in the
queue wait until it has decided about those of an older term, so commands enter the log in the order
in which they were proposed here.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import count
from typing import NamedTuple

import trio

from raftd.errors import Busy, NoQuorum, NoSpace, OutcomeUnknown, TooLarge
from raftd.node.applying.applier import Applier
from raftd.node.applying.proposal import Proposal
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.batches import RETRY_INTERVAL, Batch, ForwardBatches
from raftd.node.requests.peer_calls import NO_LEADER
from raftd.node.space.guard import REFUSAL, LookingUp, SpaceGuard, Unmeasured
from raftd.node.space.updates import Found
from raftd.raft import raft as algorithm
from raftd.raft.log import Entry
from raftd.raft.state import LEADER
from raftd.scheduler.future import Future
from raftd.scheduler.sweep import Sweep
from raftd.state_machine import features
from raftd.state_machine.replay import ID_IN_RECORD
from raftd.state_machine.state_hash import context_of
from raftd.state_machine.state_machine import ID_BYTES, Command, encode_command
from raftd.wire.client_messages import MAX_FORWARDED

LATE = "timed out waiting for a majority of the voters"
OVERLOAD = "too many earlier writes are waiting for a majority (uncommitted_bytes)"


class _Lookup(NamedTuple):
    """The writes `ids`, at the front of the queue, wait to learn which of their keys exist."""

    ids: frozenset[bytes]
    found: Future[Found]


class Writes:
    def __init__(self, core: Core, applier: Applier, peers: Peers, space: SpaceGuard) -> None:
        self._raft = core.raft
        self._state = core.state
        self._scheduler = core.scheduler
        self._machine = core.machine
        self._health = core.health
        self._observe_latency = core.timings.commit.observe
        self._space = space
        self._entry_bytes = core.settings.entry_bytes
        self._forward_bytes = core.settings.raft.max_append_bytes
        """The size limit for one message to the leader."""
        self._waiting_bytes = core.settings.raft.max_uncommitted_bytes
        """The limit for all writes since the oldest one that waits. It bounds the queue, and the
        results that every node keeps for this one."""
        self._proposed_bytes = 0
        self._oldest: Proposal | None = None
        """The oldest pending write. It is cached, because finding the first item of a dict is slow
        after many were removed."""
        self._ids = count((core.disk.identity.incarnation % 2**31) << 32)
        """Command ids. They begin with a random number, so they are unique in the cluster."""
        self._batches = ForwardBatches(core, peers, self)
        self._queue: Batch = {}
        self._pauses = False
        """Whether the leader has just refused a batch, or disk space must first be measured."""
        self._has_baseline = False
        """Whether this node is known to have applied `features.BASELINE`."""
        self._lookup: _Lookup | None = None
        self._sent: Batch = {}
        """Writes that may be in the log."""
        self._sent_term = 0
        """The only term in which the writes in `_sent` can have entered the log."""
        self._sweep = Sweep(core.scheduler, self._expire)
        applier.on_applied.append(self._applied)
        applier.on_skipped.append(self._skipped)

    def propose(self, body: bytes, *, uid: int, timeout: float) -> Future[bytes]:
        """Queue a command, and return the future of its result. May fail with TooLarge, Busy,
        NoQuorum, OutcomeUnknown, Refused."""
        oldest = self._oldest
        if oldest is None or oldest.is_done or oldest.abandoned:
            oldest = self._oldest = next(iter((self._sent or self._queue).values()), None)
        id_ = next(self._ids).to_bytes(ID_BYTES, "big")
        oldest_id = id_ if oldest is None else oldest.id
        payload = encode_command(Command(id_, uid, self._state.name, body, oldest_id))
        size = len(payload)
        if size > self._entry_bytes:
            return Future.failed(TooLarge(size, self._entry_bytes))
        if oldest is not None and self._proposed_bytes - oldest.bytes_before > self._waiting_bytes:
            return Future.failed(Busy(OVERLOAD))
        if not self._queue:  # once for all that arrive together
            self._sweep.watch()
        self._scheduler.soon(self._submit)
        write = Proposal(id_, payload, self._scheduler.now, timeout, self._proposed_bytes)
        self._queue[id_] = write
        self._proposed_bytes += size
        return write

    def encode(self, body: bytes, uid: int) -> bytes:
        """Return the payload of a log entry for a command whose result nobody waits for."""
        id_ = next(self._ids).to_bytes(ID_BYTES, "big")
        return encode_command(Command(id_, uid, self._state.name, body))

    def leader_changed(self) -> None:
        """Resume submitting queued writes, even if a refused batch had paused that."""
        self._pauses = False
        self._scheduler.soon(self._submit)

    def _submit(self) -> None:
        """Append the queued writes or forward them to the leader, unless they must still wait."""
        state = self._state
        leads = state.role is LEADER
        if not self._queue or self._pauses:
            return
        if not self._has_baseline and context_of(self._machine).level < features.BASELINE:
            return
        self._has_baseline = True
        if self._lookup is not None and not self._lookup.found.is_done:
            return
        if self._sent and self._sent_term != state.current_term:
            return
        if leads:
            if state.transfer is None:
                self._append()
        elif state.leader is not None:
            self._forward(state.leader)

    def _expect(self, writes: Batch, term: int) -> None:
        """Record that these writes may be in the log from now on."""
        self._sent |= writes
        self._sent_term = term

    def _expire(self, now: float) -> bool:
        """Fail the writes that have timed out. Returns whether others are still pending."""
        oldest = next(iter((self._sent or self._queue).values()), None)
        if oldest is not None and now >= min(
            oldest.deadline, oldest.began + self._health.stall_limit
        ):
            self._health.write_is_late(now)
        for each in [each for each, write in self._queue.items() if write.deadline <= now]:
            self._queue.pop(each).fail(NoQuorum(f"{self._why_queued}; nothing was done"))
        late = [each for each, write in self._sent.items() if write.deadline <= now]
        for each in late:
            self._sent.pop(each).fail(OutcomeUnknown(LATE))
        if late:
            self._scheduler.soon(self._submit)
        return bool(self._queue or self._sent)

    @property
    def _why_queued(self) -> str:
        leader = self._state.leader
        if leader is None:
            return NO_LEADER
        level = context_of(self._machine).level
        if reason := features.why_below_baseline(self._state.name, level):
            return reason
        return f"{leader}, the leader, did not accept the command in time"

    def _pause(self, writes: Batch) -> None:
        """Put the writes at the front of the queue, and submit nothing for a moment."""
        self._queue = writes | self._queue
        self._pauses = True
        self._scheduler.at(trio.current_time() + RETRY_INTERVAL, self.leader_changed)

    # ---- on the leader

    def _append(self) -> None:
        queued_bytes = self._proposed_bytes - next(iter(self._queue.values())).bytes_before
        if self._space.is_ample_for(queued_bytes):
            writes = {each: write for each, write in self._queue.items() if not write.abandoned}
            self._queue.clear()
        else:
            # A batch is admitted as a whole, and a very large one could fill a small disk.
            writes = self._take()
            self._scheduler.soon(self._submit)
        if not self._screen(writes):
            return
        try:
            _, term = self._raft.propose([write.payload for write in writes.values()])
        except algorithm.Busy as error:
            _fail_all(writes, Busy(str(error)))
        else:
            self._expect(writes, term)

    def _screen(self, writes: Batch) -> bool:
        """Fail and remove the puts for which there is no disk space. Returns whether any writes
        remain to be submitted. If the space must first be measured, or keys must be looked up, all
        return to the queue."""
        lookup, self._lookup = self._lookup, None
        found = lookup.found.result() if lookup and writes.keys() <= lookup.ids else None
        try:
            refused = self._space.screen([write.payload for write in writes.values()], found)
        except Unmeasured:
            self._pause(writes)
            return False
        except LookingUp as looking_up:
            self._queue = writes | self._queue
            self._lookup = _Lookup(frozenset(writes), looking_up.found)
            looking_up.found.when_done(lambda _: self._scheduler.soon(self._submit))
            return False
        if not refused:
            return True
        ids = list(writes)
        for position in refused:
            writes.pop(ids[position]).fail(NoSpace(REFUSAL))
        if self._queue:
            self._scheduler.soon(self._submit)
        return bool(writes)

    # ---- on a follower

    def _forward(self, leader: str) -> None:
        """Send as many commands as fit into one message."""
        if not self._batches.has_room(len(self._sent) + len(self._queue)):
            return
        self._lookup = None  # the leader checks the disk space
        batch = self._take()
        if batch:
            self._expect(batch, self._state.current_term)
            self._batches.send(leader, batch)

    def _take(self) -> Batch:
        """Remove as many writes from the queue as fit into one message. After a lookup, later
        writes stay behind, because they could otherwise cause one lookup after another."""
        size = 0
        batch: Batch = {}
        for each, write in list(self._queue.items()):
            full = size + len(write.payload) > self._forward_bytes or len(batch) == MAX_FORWARDED
            is_later = self._lookup is not None and each not in self._lookup.ids
            if batch and (full or is_later):
                break
            del self._queue[each]
            if not write.abandoned:
                size += len(write.payload)
                batch[each] = write
        return batch

    # ---- outcomes from the leader's responses: see `batches.Owner`

    def waits_for(self, writes: Batch) -> bool:
        return not self._sent.keys().isdisjoint(writes)

    def done(self, writes: Batch, results: Sequence[bytes]) -> None:
        now = trio.current_time()
        self._health.writes_late_since = math.inf
        for each, result in zip(writes, results, strict=False):
            writes[each].set(result)
            if (write := self._sent.pop(each, None)) is not None:
                self._observe_latency(now - write.began)
        self._scheduler.soon(self._submit)

    def failed(self, writes: Batch, error: Exception) -> None:
        _fail_all(self._withdraw(writes), error)
        self._scheduler.soon(self._submit)

    def requeue(self, writes: Batch) -> None:
        self._pause(self._withdraw(writes))

    def _withdraw(self, writes: Batch) -> Batch:
        return {each: self._sent.pop(each) for each in writes if each in self._sent}

    # ---- outcomes from the log

    def _applied(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        sent = self._sent
        if not sent:
            if self._queue:  # they may wait for the baseline
                self._scheduler.soon(self._submit)
            return
        now, waiting = trio.current_time(), len(sent)
        for entry, result in zip(entries, results, strict=True):
            write = sent.pop(entry.record[ID_IN_RECORD], None)
            if write is not None:
                self._observe_latency(now - write.began)
                write.set(result)
        if len(sent) < waiting:
            self._health.writes_late_since = math.inf
        if sent and entries[-1].term > self._sent_term:
            self._end_term()
        elif self._queue:
            self._scheduler.soon(self._submit)

    def _skipped(self, results: Mapping[bytes, bytes]) -> None:
        """Resolve pending writes from a snapshot that has replaced their unapplied entries."""
        for each in [each for each in self._sent if each in results]:
            self._sent.pop(each).set(results[each])
        # If the log no longer knows the term, a newer snapshot is about to be installed.
        term = self._state.log.term(self._machine.last_applied)
        if self._sent and term is not None and term > self._sent_term:
            self._end_term()
        else:
            self._scheduler.soon(self._submit)

    def _end_term(self) -> None:
        """Requeue the sent writes. An entry of a newer term shows that none will be applied."""
        self._queue = self._sent | self._queue
        self._sent = {}
        self._batches.forget()
        self._scheduler.soon(self._submit)


def _fail_all(writes: Batch, error: Exception) -> None:
    for write in writes.values():
        write.fail(error)
