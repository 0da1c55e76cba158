"""Linearizable reads: get a read index from the leader, wait until it is applied, then read.

Reads that cannot start a round immediately share the next one. queries.py produces the results.
"""

from __future__ import annotations

import math
from functools import partial

import trio

from raftd.errors import Busy, NoQuorum
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.lanes import NODE, Floor, Lane, Reader
from raftd.node.requests.peer_calls import NO_LEADER, ask, at_known_leader
from raftd.node.requests.queries import Queries, Read
from raftd.node.requests.tickets import Tickets
from raftd.raft import overlap
from raftd.raft.pacing import HURRY
from raftd.scheduler.future import Future
from raftd.scheduler.sweep import Sweep
from raftd.state_machine.kv.costs import Cost
from raftd.state_machine.state_machine import StateLost
from raftd.wire.client_messages import ReadIndexRequest, ReadIndexResponse

MAX_WAITING = 20_000
RETRY_INTERVAL = 0.05
"""Seconds after which a leader that gave no read index is asked again."""


class Reads:
    def __init__(self, core: Core, applier: Applier, peers: Peers) -> None:
        self._core = core
        self._state = core.state
        self._scheduler = core.scheduler
        self._applier = applier
        self._peers = peers
        self._round_timeout = core.settings.raft.election_timeout[0]
        self._queue: list[Read] = []
        """The reads for the next round."""
        self._rounds = 0
        """The number of read index requests in flight."""
        self._asked_at = -math.inf
        self.waiting: dict[Read, None] = {}
        """Reads that have no answer yet, and a client that has room for one."""
        self._sweep = Sweep(core.scheduler, self._expire)
        self._answer = Queries(core, applier, self.waiting).answer
        self._behind: dict[int, dict[Read, float]] = {}
        """Stale reads by the index of their floor, and until when they wait for it."""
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
            return Future.failed(Busy(f"{len(self.waiting)} reads are already waiting"))
        read = Read(query, self._scheduler.now + timeout, stale, reader)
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

    def _answer_from(self, floor: Floor, read: Read) -> None:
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
                if problem := self._core.health.problem:
                    why += f" ({problem})"
                error = Busy(why)
            elif read.stale or read.index:
                error = Busy("this node did not finish the query in time")
            elif leader is None:
                error = NoQuorum(NO_LEADER)
            elif trouble := self._peers.trouble_with(leader):
                error = NoQuorum(f"this node cannot reach its leader, {leader} ({trouble})")
            else:
                error = NoQuorum(f"{leader} could not confirm in time that it is still the leader")
            read.fail(error)
        return bool(self.waiting)

    # ---- the read index

    def request_index(self) -> Future[ReadIndexResponse]:
        """Ask the leader for an index that covers all entries committed before this call. Fails
        with CallFailed."""
        return at_known_leader(
            self._core,
            self._peers,
            self._request(),
            self.tickets.handle,
            ReadIndexResponse,
            self._round_timeout,
        )

    def _ask_for_index(self) -> None:
        """Start one round for all reads that have arrived."""
        if not self._queue or not self._may_ask():
            return
        self._rounds += 1
        self._asked_at = self._scheduler.now
        batch, self._queue = self._queue, []
        self.request_index().when_done(partial(self._has_index, batch))
        if len(batch) == 1 and self._applier.has_sessions:
            self._scheduler.soon(partial(self._start_early, batch[0]))  # after sending the round

    def _start_early(self, read: Read) -> None:
        """Let a thread run a single quick query during the round, which hides the thread's delay.
        The result counts only if this node has already applied the read index."""
        applied, core = self._applier.applied_index, self._core
        is_idle = applied == self._state.log.last_index and core.machine_lock.value > 0
        if read.index or not is_idle or read.cost is not Cost.QUICK:
            return
        result: Future[bytes] = Future()
        read.early = applied, result

        def release(work: Future[bytes]) -> None:
            core.machine_lock.release()
            if isinstance(work.error, StateLost):
                core.scheduler.fail(work.error)
            result.follow(work)

        core.machine_lock.acquire_nowait()
        core.scheduler.in_thread(core.machine.read_now, read.query).when_done(release)

    def _finish_early(self, read: Read, result: Future[bytes]) -> None:
        read.early = None
        if result.error is None and (read.recipient is None or read.recipient.has_room):
            self.waiting.pop(read, None)
            read.follow(result)
        else:
            self._answer([read])

    def _may_ask(self) -> bool:
        if not self._rounds:
            return True
        age = self._scheduler.now - self._asked_at
        return overlap.may_start(self._rounds, len(self.waiting), age)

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

    def _has_index(self, batch: list[Read], response: Future[ReadIndexResponse]) -> None:
        self._rounds -= 1
        index = response.result().index if response.error is None else None
        if index is None:
            self._ask_again(batch)
            return
        for read in batch:
            read.index = index
        if len(batch) == 1 and (early := batch[0].early) and index <= early[0]:
            early[1].when_done(partial(self._finish_early, batch[0]))
        elif index <= self._applier.applied_index:
            self._answer(batch)
        else:
            self._applier.when_applied(index).when_done(lambda _: self._answer(batch))
        self._ask_for_index()

    def _ask_again(self, batch: list[Read]) -> None:
        """Requeue the reads. They are retried after a short delay, or when the leader changes."""
        self._queue = [read for read in batch if not read.is_done] + self._queue
        if self._queue:
            self._scheduler.at(trio.current_time() + RETRY_INTERVAL, self._ask_for_index)
