"""Runs queries on this node's state, in the event loop or in threads: `Queries.answer`.

A result can be a megabyte in size, so results are produced a few at a time, and only when the
client has room for them.
"""

from __future__ import annotations

import logging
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
from raftd.state_machine.kv.queries import is_range
from raftd.state_machine.readers import SLICE_BYTES
from raftd.state_machine.state_machine import StateLost

log = logging.getLogger("raftd.node")

MAX_IN_PLACE = 512
"""The largest batch that is read in the event loop. A thread needs about twice the CPU time."""
MAX_IN_PLACE_BYTES = 2 << 20
SLICE_READS = 1024
SLICE_PAGES = 32
"""The most quick reads, or pages of keys, that a thread takes at a time."""

Answers = list[bytes | Exception]


class Read(Future[bytes]):
    __slots__ = ("deadline", "early", "index", "lane", "owner", "query", "stale")

    def __init__(self, query: bytes, deadline: float, stale: bool, reader: Reader) -> None:
        super().__init__()
        self.query = query
        self.deadline = deadline
        self.stale = stale
        self.lane, self.owner = reader
        self.index = 0
        """The entry that must be applied before the answer, or 0 if that is not known yet."""
        self.early: tuple[int, Future[bytes]] | None = None
        """If the query started before its read index was known: the applied index, the result."""


class Queries:
    """Removes each read from `waiting` when it has its result, or its client has no room for it."""

    def __init__(self, core: Core, applier: Applier, waiting: dict[Read, None]) -> None:
        self._scheduler = core.scheduler
        self._machine = core.machine
        self._applier = applier
        self._waiting = waiting
        self._resumed: list[Read] = []
        """Reads whose clients have room for the answer now."""
        self._slow: dict[Lane, Turns[Read]] = {lane: Turns() for lane in Lane}
        """Reads that need a thread."""
        self._threads = dict.fromkeys(Lane, 0)
        self._starts = {lane: partial(self._start_threads, lane) for lane in Lane}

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
            if has_room and self._machine.is_quick(read.query):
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
        self._slow[read.lane].add(read)
        self._scheduler.soon(self._starts[read.lane])

    def _start_threads(self, lane: Lane) -> None:
        while self._slow[lane] and self._threads[lane] < THREADS[lane]:
            self._threads[lane] += 1
            self._next_slice(lane, [])

    def _next_slice(self, lane: Lane, rest: list[Read]) -> None:
        """Pass the next reads to a thread, until none is left."""
        if batch := self._take_slow(self._slow[lane], rest):
            work = self._scheduler.in_thread(self._answers_of, batch)
            work.when_done(partial(self._has_answers, batch, self._applier.restores))
        else:
            self._threads[lane] -= 1

    def _has_answers(self, batch: list[Read], restores: int, work: Future[Answers]) -> None:
        # After a restore, they may be from an older state than the reads need.
        answers = work.result() if self._applier.restores == restores else []
        self._deliver(batch[0].lane, deque(batch), deque(answers))

    def _deliver(self, lane: Lane, batch: deque[Read], answers: deque[bytes | Exception]) -> None:
        time = TimeSlice()
        while answers:
            self._finish(batch.popleft(), answers.popleft())
            if answers and time.is_over():
                self._scheduler.next(partial(self._deliver, lane, batch, answers))
                return
        self._next_slice(lane, [*batch])

    def _take_slow(self, waiting: Turns[Read], rest: list[Read]) -> list[Read]:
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

    def _answers_of(self, batch: list[Read]) -> Answers:
        """Answer the first reads, as many as one slice may have."""
        queries = [read.query for read in batch]
        if all(map(self._machine.is_quick, queries)):
            try:
                return [*self._machine.read_several(queries)]
            except Exception as error:  # only single reads can tell which one has failed
                if len(batch) == 1 or isinstance(error, StateLost):
                    return [error]
        answers: Answers = []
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


def _unreadable(error: Exception) -> Refused:
    """Return the client's error for a failed read. A read changes nothing, so the node can keep
    running even after a bug in one."""
    if isinstance(error, OSError):
        return Refused(f"the state cannot be read: {error}", code=Code.UNAVAILABLE)
    log.error("a read failed unexpectedly", exc_info=error)
    reason = f"unexpected failure ({type(error).__name__}); see the daemon's log for details"
    return Refused(reason, code=Code.INTERNAL)
