"""Linearizable reads: get a read index from the leader, wait until it is applied, then read.

Reads that cannot start a round immediately share the next one. A result can be a megabyte in size,
so results are produced a few at a time, and only when the client has room for them.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

import trio

from raftd.errors import Busy, Code, NoQuorum, Refused
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.asking import NO_LEADER, ask, at_known_leader
from raftd.node.requests.lanes import NODE, THREADS, Floor, Lane, Reader
from raftd.node.requests.tickets import Tickets
from raftd.raft import overlap
from raftd.raft.pacing import HURRY
from raftd.scheduler.future import Future
from raftd.scheduler.sweep import Sweep
from raftd.scheduler.turns import Turns
from raftd.state_machine.kv.queries import is_range
from raftd.state_machine.state_machine import StateLost
from raftd.wire.client_messages import ReadIndexRequest, ReadIndexResponse

log = logging.getLogger("raftd.node")

MAX_WAITING = 20_000
MAX_IN_PLACE = 512
"""The largest batch that is read in the event loop. A thread needs about twice the CPU time."""
MAX_IN_PLACE_BYTES = 2 << 20
SLICE_READS = 1024
SLICE_PAGES = 32
SLICE_BYTES = 256 << 10
"""After this many results, or bytes of results, a thread passes them on to the clients."""
RETRY_INTERVAL = 0.05
"""Seconds after which a leader that gave no read index is asked again."""


class _Read(Future[bytes]):
    __slots__ = ("deadline", "index", "lane", "owner", "query", "stale")

    def __init__(self, query: bytes, deadline: float, stale: bool, reader: Reader) -> None:
        super().__init__()
        self.query = query
        self.deadline = deadline
        self.stale = stale
        self.lane, self.owner = reader
        self.index = 0
        """The entry that must be applied before the answer, or 0 if that is not known yet."""


class Reads:
    def __init__(self, core: Core, applier: Applier, peers: Peers) -> None:
        self._core = core
        self._state = core.state
        self._scheduler = core.scheduler
        self._machine = core.machine
        self._applier = applier
        self._peers = peers
        self._round_timeout = core.settings.raft.election_timeout[0]
        self._queue: list[_Read] = []
        """The reads for the next round."""
        self._rounds = 0
        """The number of read index requests in flight."""
        self._asked_at = -math.inf
        self.waiting: dict[_Read, None] = {}
        """Reads that have no answer yet, and a client that has room for one."""
        self._sweep = Sweep(core.scheduler, self._expire)
        self._resumed: list[_Read] = []
        """Reads whose clients have room for the answer now."""
        self._behind: dict[int, dict[_Read, float]] = {}
        """Stale reads by the index of their floor, and until when they wait for it."""
        self._slow: dict[Lane, Turns[_Read]] = {lane: Turns() for lane in Lane}
        """Reads that need a thread."""
        self._threads = dict.fromkeys(Lane, 0)
        self._hurried_until = -math.inf
        self.tickets = Tickets(core)

    def read(
        self,
        query: bytes,
        *,
        stale: bool,
        timeout: float,
        reader: Reader = NODE,
        floor: Floor | None = None,
    ) -> Future[bytes]:
        """Query the state machine. A `stale` read contacts no other node. May fail with NoQuorum,
        Busy, Refused."""
        if len(self.waiting) >= MAX_WAITING and reader.lane is Lane.CLIENTS:
            return Future.failed(
                Busy(f"{len(self.waiting)} reads are already waiting; try again later")
            )
        read = _Read(query, self._scheduler.now + timeout, stale, reader)
        self.waiting[read] = None
        self._sweep.watch()
        if floor is not None:
            self._answer_from(floor, read)
        elif stale:
            self._answer([read])
        else:
            self._queue.append(read)
            self._scheduler.soon(self._ask_for_index)
        return read

    def _answer_from(self, floor: Floor, read: _Read) -> None:
        read.index, read.recipient = floor.revision, floor.recipient
        is_first = floor.revision not in self._behind
        self._behind.setdefault(floor.revision, {})[read] = floor.until
        if floor.revision > self._applier.applied_index:
            self.hurry()
        if is_first:
            applied = self._applier.when_applied(floor.revision)
            applied.when_done(lambda _: self._answer([*self._behind.pop(floor.revision)]))

    def _expire_floors(self, now: float) -> None:
        for reads in [*self._behind.values()]:
            for read, until in [*reads.items()]:
                if min(until, read.deadline) <= now:
                    del reads[read]
                if until <= now:
                    read.index = 0
                    self._answer([read])

    def leader_changed(self) -> None:
        self._scheduler.soon(self._ask_for_index)

    def _expire(self, now: float) -> bool:
        """Fail the reads that have timed out. Returns whether others are still pending."""
        self._expire_floors(now)
        applied, leader = self._applier.applied_index, self._state.leader
        for read in [read for read in self.waiting if read.deadline <= now]:
            self.waiting.pop(read, None)
            error: Exception
            if read.index > applied:
                why = f"this node is behind: it has applied entry {applied}, and needs {read.index}"
                error = Busy(f"{why}; try again later")
            elif read.stale or read.index:
                error = Busy("this node did not finish the query in time; try again later")
            elif leader is None:
                error = NoQuorum(NO_LEADER)
            else:
                error = NoQuorum(f"{leader} could not confirm in time that it is still the leader")
            read.fail(error)
        return bool(self.waiting)

    # ---- the read index

    def _ask_for_index(self) -> None:
        """Start one round for all reads that have arrived."""
        if not self._queue or not self._may_ask():
            return
        self._rounds += 1
        self._asked_at = self._scheduler.now
        batch, self._queue = self._queue, []
        at_known_leader(
            self._core,
            self._peers,
            self._request(),
            self.tickets.handle,
            ReadIndexResponse,
            self._round_timeout,
        ).when_done(partial(self._has_index, batch))

    def _may_ask(self) -> bool:
        if not self._rounds:
            return True
        age = self._scheduler.now - self._asked_at
        return self._state.has_shortcuts and overlap.may_start(self._rounds, len(self.waiting), age)

    def _request(self) -> ReadIndexRequest:
        """Build a read index request. It is valid only for reads that arrived before this call."""
        witness = self._core.raft.witness()
        return ReadIndexRequest(int(self._round_timeout * 1000), witness.term, witness.saved_index)

    def hurry(self) -> None:
        """Request a read index only for its side effect: the leader sends entries without delay to
        a follower that has recently requested one."""
        now, leader = self._scheduler.now, self._state.leader
        if now >= self._hurried_until and leader is not None and leader != self._state.name:
            self._hurried_until = now + HURRY / 2
            ask(self._peers, leader, self._request(), ReadIndexResponse, self._round_timeout)

    def _has_index(self, batch: list[_Read], response: Future[ReadIndexResponse]) -> None:
        self._rounds -= 1
        index = response.result().index if response.error is None else None
        if index is None:
            self._ask_again(batch)
            return
        for read in batch:
            read.index = index
        if index <= self._applier.applied_index:
            self._answer(batch)
        else:
            self._applier.when_applied(index).when_done(lambda _: self._answer(batch))
        self._ask_for_index()

    def _ask_again(self, batch: list[_Read]) -> None:
        """Requeue the reads. They are retried after a short delay, or when the leader changes."""
        self._queue = [read for read in batch if not read.is_done] + self._queue
        if self._queue:
            self._scheduler.at(trio.current_time() + RETRY_INTERVAL, self._ask_for_index)

    # ---- the answers

    def _answer(self, batch: list[_Read]) -> None:
        """Run quick reads immediately, if there are not too many, and the others in a thread."""
        if len(batch) <= MAX_IN_PLACE and self._applier.may_use_machine:
            # One transaction halves the time of many reads, but only adds overhead to a single one.
            with self._machine.reading() if len(batch) > 1 else nullcontext():
                self._answer_in_place(batch)
        else:
            for read in filter(self._is_wanted, batch):
                self._leave_to_thread(read)

    def _leave_to_thread(self, read: _Read) -> None:
        lane = read.lane
        self._slow[lane].add(read)
        if self._threads[lane] < THREADS[lane]:
            self._threads[lane] += 1
            self._scheduler.in_task(self._answer_slow, lane)

    def _answer_in_place(self, batch: list[_Read]) -> None:
        size = 0
        for read in batch:
            if not self._is_wanted(read):
                continue
            if size < MAX_IN_PLACE_BYTES and self._machine.is_quick(read.query):
                size += self._finish(read, self._answer_of(self._machine.read_now, read.query))
            else:
                self._leave_to_thread(read)

    def _is_wanted(self, read: _Read) -> bool:
        """Return whether to run the read now. If its client has no room for the result, resume it
        when there is room, however long that takes."""
        recipient = read.recipient
        if read.is_done:
            return False
        if read.index > self._applier.applied_index:
            # Meanwhile a leader's snapshot has replaced the state by an older one.
            self._applier.when_applied(read.index).when_done(lambda _: self._answer([read]))
            return False
        if not read.abandoned and (recipient is None or recipient.has_room):
            return True
        self.waiting.pop(read, None)
        if recipient is None or recipient.is_gone:
            read.fail(Refused("the client is no longer waiting for the result"))
        else:
            recipient.when_room(partial(self._resume, read))
        return False

    def _resume(self, read: _Read) -> None:
        self._resumed.append(read)
        self._scheduler.soon(self._answer_resumed)

    def _answer_resumed(self) -> None:
        resumed, self._resumed = self._resumed, []
        self._answer(resumed)

    async def _answer_slow(self, lane: Lane) -> None:
        """Answer reads in a thread until none is left."""
        rest: list[_Read] = []
        while batch := self._take_slow(self._slow[lane], rest):
            restores = self._applier.restores
            answers = await self._scheduler.in_thread(self._answers_of, batch)
            if self._applier.restores != restores:
                answers = []  # they may be from an older state than the read needs
            for read, answer in zip(batch, answers, strict=False):
                if not read.is_done:
                    self._finish(read, answer)
            rest = batch[len(answers) :]
        self._threads[lane] -= 1

    def _take_slow(self, waiting: Turns[_Read], rest: list[_Read]) -> list[_Read]:
        """Return the rest of the last batch, or a new batch that does not delay others for long."""
        if batch := [*filter(self._is_wanted, rest)]:
            return batch
        cost = 0
        while waiting and cost < SLICE_READS:
            read = waiting.next()
            if self._is_wanted(read):
                batch.append(read)
                cost += self._cost(read.query)
        return batch

    def _cost(self, query: bytes) -> int:
        """Estimate the cost of a query, in units of one quick read. A page of keys is bounded by
        its size; any other query may take long."""
        if self._machine.is_quick(query):
            return 1
        return SLICE_READS // SLICE_PAGES if is_range(query) else SLICE_READS

    def _answers_of(self, batch: list[_Read]) -> list[bytes | Exception]:
        """Answer the first reads, as many as one slice may have."""
        answers: list[bytes | Exception] = []
        size = 0
        for read in batch:
            answers.append(answer := self._answer_of(self._machine.read, read.query))
            size += 0 if isinstance(answer, Exception) else len(answer)
            if size >= SLICE_BYTES:
                break
        return answers

    def _answer_of(self, read: Callable[[bytes], bytes], query: bytes) -> bytes | Exception:
        try:
            return read(query)
        except Exception as error:
            return error

    def _finish(self, read: _Read, answer: bytes | Exception) -> int:
        """Complete the read, and return the size of its result."""
        self.waiting.pop(read, None)
        if isinstance(answer, Exception):
            if isinstance(answer, StateLost):
                self._scheduler.fail(answer)
            read.fail(_unreadable(answer))
            return 0
        read.set(answer)
        return len(answer)


def _unreadable(error: Exception) -> Refused:
    """Return the client's error for a failed read. A read changes nothing, so the node can keep
    running even after a bug in one."""
    if isinstance(error, OSError):
        return Refused(f"the state cannot be read: {error}", code=Code.UNAVAILABLE)
    log.error("a read failed unexpectedly", exc_info=error)
    reason = f"unexpected failure ({type(error).__name__}); see the daemon's log for details"
    return Refused(reason, code=Code.INTERNAL)
