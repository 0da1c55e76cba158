"""Runs queries on this node's state, in the event loop or in threads: `Queries.answer`.

A result can be a megabyte in size, so results are produced a few at a time, and only when the
client has room for them.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

from raftd.errors import Code, Refused
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.requests.lanes import THREADS, Lane, Reader
from raftd.scheduler.future import Future
from raftd.scheduler.time_slice import TimeSlice
from raftd.scheduler.turns import Turns
from raftd.state_machine.kv.costs import Cost, cost_of
from raftd.state_machine.kv.queries import is_range
from raftd.state_machine.state_machine import StateLost

log = logging.getLogger("raftd.node")

MAX_IN_PLACE = 512
"""The largest batch that is read in the event loop. A thread needs about twice the CPU time."""
MAX_IN_PLACE_BYTES = 2 << 20
SLICE_READS = 1024
SLICE_PAGES = 32
"""The most quick reads, or other reads, that a thread takes at a time."""
LATE = 0.9
"""A read that has waited for this share of its time moves to the end of its queue, once. In a long
queue, every read would otherwise start just before its timeout, and none would succeed."""

Answers = list[bytes | Exception]


class Read(Future[bytes]):
    __slots__ = ("cost", "deadline", "early", "index", "lane", "late_at", "owner", "query", "stale")

    def __init__(self, query: bytes, deadline: float, stale: bool, reader: Reader) -> None:
        super().__init__()
        self.query = query
        self.cost = cost_of(query)
        self.deadline = self.late_at = deadline
        self.stale = stale
        self.lane, self.owner = reader
        self.index = 0
        """The entry that must be applied before the answer, or 0 if that is not known yet."""
        self.early: tuple[int, Future[bytes]] | None = None
        """If the query started before its read index was known: the applied index, the result."""


class _Queue(Turns[Read]):
    """Reads that need a thread."""

    def __init__(self, threads: int) -> None:
        super().__init__()
        self.free_threads = threads


class Queries:
    """Removes each read from `waiting` when it has its result, or its client has no room for it."""

    def __init__(self, core: Core, applier: Applier, waiting: dict[Read, None]) -> None:
        self._scheduler = core.scheduler
        self._machine = core.machine
        self._applier = applier
        self._waiting = waiting
        self._resumed: list[Read] = []
        """Reads whose clients have room for the answer now."""
        self._queues = [[_Queue(THREADS[lane]) for _ in Cost] for lane in Lane]
        self._starts = {x: partial(self._start_threads, x) for lane in self._queues for x in lane}

    def answer(self, batch: list[Read]) -> None:
        """Run quick reads immediately, if there are not too many, and the others in a thread."""
        if len(batch) <= MAX_IN_PLACE and self._applier.may_use_machine:
            # One transaction halves the time of many reads, but only adds overhead to a single one.
            with self._machine.reading() if len(batch) > 1 else nullcontext():
                self._answer_in_place(batch)
        else:
            for read in filter(self._is_wanted, batch):
                self._defer_to_thread(read)

    def _answer_in_place(self, batch: list[Read]) -> None:
        size, time = 0, TimeSlice()
        for read in filter(self._is_wanted, batch):
            has_room = size < MAX_IN_PLACE_BYTES and not (size and time.is_over())
            if has_room and read.cost is Cost.QUICK:
                size += self._finish(read, self._answer_of(self._machine.read_now, read.query))
            else:
                self._defer_to_thread(read)

    def _is_wanted(self, read: Read) -> bool:
        """Return whether to run the read now. If its client has no room for the result, resume it
        when there is room, however long that takes."""
        recipient = read.recipient
        if read.is_done:
            return False
        if read.index > self._applier.applied_index:
            # Meanwhile a leader's snapshot has replaced the state by an older one.
            self._applier.when_applied(read.index).when_done(lambda _: self.answer([read]))
            return False
        if not read.abandoned and (recipient is None or recipient.has_room):
            return True
        self._waiting.pop(read, None)
        if recipient is None or recipient.is_gone:
            read.fail(Refused("the client is no longer waiting for the result"))
        else:
            recipient.when_room(partial(self._resume, read))
        return False

    def _resume(self, read: Read) -> None:
        self._resumed.append(read)
        self._scheduler.soon(self._answer_resumed)

    def _answer_resumed(self) -> None:
        resumed, self._resumed = self._resumed, []
        self.answer(resumed)

    # ---- in threads

    def _defer_to_thread(self, read: Read) -> None:
        queue = self._queues[read.lane][read.cost]
        read.late_at = LATE * read.deadline + (1 - LATE) * self._scheduler.now
        queue.add(read)
        self._scheduler.soon(self._starts[queue])

    def _start_threads(self, queue: _Queue) -> None:
        while queue and queue.free_threads:
            queue.free_threads -= 1
            self._next_slice(queue, [])

    def _next_slice(self, queue: _Queue, rest: list[Read]) -> None:
        """Pass the rest of the last batch to a thread, or else a new batch, until none is left."""
        if batch := [*filter(self._is_wanted, rest)] or self._take(queue):
            extra = self._take_extra(queue, batch)
            work = self._scheduler.in_thread(self._answers_of, batch + extra)
            work.when_done(partial(self._has_answers, queue, batch, extra, self._applier.restores))
        else:
            queue.free_threads += 1

    def _has_answers(
        self,
        queue: _Queue,
        batch: list[Read],
        extra: list[Read],
        restores: int,
        work: Future[Answers],
    ) -> None:
        # After a restore, they may be from an older state than the reads need.
        answers = work.result() if self._applier.restores == restores else []
        answered = max(0, len(answers) - len(batch))
        if unanswered := extra[answered:]:
            queue.put_back(unanswered)
            self._scheduler.soon(self._starts[queue])
        self._deliver(queue, deque(batch + extra[:answered]), deque(answers))

    def _deliver(
        self, queue: _Queue, batch: deque[Read], answers: deque[bytes | Exception]
    ) -> None:
        time = TimeSlice()
        while answers:
            self._finish(batch.popleft(), answers.popleft())
            if answers and time.is_over():
                self._scheduler.next(partial(self._deliver, queue, batch, answers))
                return
        self._next_slice(queue, [*batch])

    def _take(self, queue: _Queue) -> list[Read]:
        """Return a batch that does not delay others for long."""
        batch, weight, now = [], 0, self._scheduler.now
        while queue and weight < SLICE_READS:
            read = queue.next()
            if read.late_at < now:
                read.late_at = math.inf
                queue.add(read)
            elif self._is_wanted(read):
                batch.append(read)
                weight += _weight(read)
        return batch

    def _take_extra(self, queue: _Queue, batch: list[Read]) -> list[Read]:
        """Return more reads of the same client, to run only if the batch leaves time for them.

        Most queries that can take long do not. With one of them in each turn of a busy event loop,
        the queue would grow although its threads are idle."""
        if queue.free_threads or _weight(batch[0]) < SLICE_READS:
            return []
        return [*filter(self._is_wanted, queue.take_more(batch[0].owner, SLICE_PAGES))]

    def _answers_of(self, batch: list[Read]) -> Answers:
        """Answer the first reads, as many as one slice may have."""
        queries, quick = [read.query for read in batch], batch[0].cost is Cost.QUICK
        if quick or len(batch) > 1:
            try:
                return [*self._machine.read_several(queries, quick=quick)]
            except Exception as error:  # only a single read can tell whether it has failed
                if len(batch) == 1 or isinstance(error, StateLost):
                    return [error]
        return [self._answer_of(self._machine.read, queries[0])]

    def _answer_of(self, read: Callable[[bytes], bytes], query: bytes) -> bytes | Exception:
        try:
            return read(query)
        except Exception as error:
            return error

    def _finish(self, read: Read, answer: bytes | Exception) -> int:
        """Complete the read, and return the size of its result."""
        self._waiting.pop(read, None)
        if isinstance(answer, Exception):
            if isinstance(answer, StateLost):
                self._scheduler.fail(answer)
            read.fail(_unreadable(answer))
            return 0
        read.set(answer)
        return len(answer)


def _weight(read: Read) -> int:
    """Estimate the work of a read, in units of one quick read. A page of keys is bounded by its
    size; any other query may take long."""
    if read.cost is Cost.QUICK:
        return 1
    return SLICE_READS // SLICE_PAGES if is_range(read.query) else SLICE_READS


def _unreadable(error: Exception) -> Refused:
    """Return the client's error for a failed read. A read changes nothing, so the node can keep
    running even after a bug in one."""
    if isinstance(error, OSError):
        return Refused(f"the state cannot be read: {error}", code=Code.UNAVAILABLE)
    log.error("a read failed unexpectedly", exc_info=error)
    reason = f"unexpected failure ({type(error).__name__}); see the daemon's log for details"
    return Refused(reason, code=Code.INTERNAL)
