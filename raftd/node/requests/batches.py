"""Sends a follower's writes to the leader, and retries until it responds: `ForwardBatches.send`.

Several batches can be in flight. Each identifies its predecessor, and the leader appends them in
that order. The leader responds with the results or with a promise. With a promise, this node
commits and applies the batch on its own, as soon as it has saved the batch.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Sequence
from functools import partial
from itertools import count
from typing import Protocol

from raftd.errors import NoQuorum, NoSpace, OutcomeUnknown
from raftd.node.applying.proposal import Proposal
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.peer_calls import ask
from raftd.node.space.guard import REFUSAL
from raftd.raft import overlap
from raftd.scheduler.future import Future
from raftd.wire.client_messages import ForwardRequest, ForwardResponse

RETRY_INTERVAL = 0.05
"""Seconds until a leader that has not accepted a batch is asked again."""
POLL_INTERVAL = 0.015
"""Seconds between two checks of promised batches. If a batch is still not applied at the second
check, this node asks the leader for the results."""
MAX_PROMISED_BYTES = 64 << 10
"""A larger batch may take longer than that to come back, and would then be sent twice."""
SLOW_TIME = 1.0
"""Seconds for which no promises are requested after the leader's results have arrived first, which
shows that the others' disks are faster."""

Batch = dict[bytes, Proposal]
"""Writes by the id of their command, in their order."""


class Owner(Protocol):
    """Keeps the writes that may be in the log, and learns what became of a batch of them."""

    def waits_for(self, writes: Batch) -> bool: ...

    def done(self, writes: Batch, results: Sequence[bytes]) -> None: ...

    def failed(self, writes: Batch, error: Exception) -> None:
        """Fail the writes. They are certainly not in the log, and never will be."""

    def requeue(self, writes: Batch) -> None:
        """Requeue the writes. They are certainly not in the log, and may go into another batch."""


class _CommitPromise(enum.Enum):
    """The state of the leader's promise for a batch."""

    NONE = enum.auto()
    NEW = enum.auto()
    OLD = enum.auto()
    """The promise had already arrived at the previous check."""
    GIVEN_UP = enum.auto()


class _Sent:
    """A batch on its way to the leader of `term`."""

    __slots__ = ("is_refused", "is_uncertain", "leader", "number", "promise", "term", "writes")

    def __init__(self, leader: str, term: int, number: int, writes: Batch) -> None:
        self.leader = leader
        self.term = term
        self.number = number
        self.writes = writes
        self.promise = _CommitPromise.NONE
        self.is_refused = False
        """Whether the batch is certainly not in the log, and no request for it is in flight."""
        self.is_uncertain = False
        """Whether a request may have had an effect, so that a later refusal proves nothing."""


class ForwardBatches:
    """The batches that are in flight, oldest first."""

    def __init__(self, core: Core, peers: Peers, owner: Owner) -> None:
        self._raft = core.raft
        self._state = core.state
        self._scheduler = core.scheduler
        self._health = core.health
        self._peers = peers
        self._owner = owner
        self._timeout = core.settings.raft.election_timeout[1]
        self._run = core.disk.identity.incarnation
        self._numbers = count(1)
        self._sent: list[_Sent] = []
        self._sent_at = self._slow_until = -math.inf
        self._poll_scheduled = False

    def has_room(self, waiting: int) -> bool:
        """Return whether another batch may be sent now. `waiting` counts all pending writes."""
        sent = self._sent
        while sent and not self._owner.waits_for(sent[0].writes):
            del sent[0]
        if not sent:
            return True
        age = self._scheduler.now - self._sent_at
        return overlap.may_start(len(sent), waiting, age)

    def send(self, leader: str, writes: Batch) -> None:
        batch = _Sent(leader, self._state.current_term, next(self._numbers), writes)
        self._sent.append(batch)
        self._sent_at = now = self._scheduler.now
        can_save = self._health.problem is None and now >= self._slow_until
        is_small = sum([len(write.payload) for write in writes.values()]) <= MAX_PROMISED_BYTES
        self._ask(batch, wants_promise=can_save and is_small)

    def forget(self) -> None:
        """Drop all batches, after the owner has requeued their writes."""
        self._sent = []

    def _is_awaited(self, batch: _Sent) -> bool:
        return batch in self._sent and self._owner.waits_for(batch.writes)

    def _ask(self, batch: _Sent, *, wants_promise: bool = False) -> None:
        if not self._is_awaited(batch) or self._state.current_term != batch.term:
            return
        batch.is_refused = False
        commands = tuple([write.payload for write in batch.writes.values()])
        request = ForwardRequest(
            batch.term, self._run, batch.number, commands, self._predecessor(batch), wants_promise
        )
        answer = ask(self._peers, batch.leader, request, ForwardResponse, self._timeout, bulk=True)
        answer.when_done(partial(self._answered, batch))

    def _predecessor(self, batch: _Sent) -> int:
        """Return the number of the last earlier batch that is still pending, or 0. It is computed
        for each attempt, so that an abandoned batch does not block all later ones."""
        earlier = self._sent[: self._sent.index(batch)]
        return max((each.number for each in earlier if self._is_awaited(each)), default=0)

    def _answered(self, batch: _Sent, answer: Future[ForwardResponse]) -> None:
        """Handle the leader's response. If the outcome is uncertain, resend the batch: the leader
        appends it only once."""
        if not self._is_awaited(batch):
            return
        error = answer.error
        if error is None:
            self._accepted(batch, answer.result())
            return
        batch.is_uncertain |= isinstance(error, OutcomeUnknown)
        if not batch.is_uncertain and not isinstance(error, NoQuorum):
            self._owner.failed(batch.writes, error)
            return
        batch.is_refused = not batch.is_uncertain
        # Only from the end: a later batch that is in the log would change the order.
        while self._sent and self._sent[-1].is_refused:
            self._owner.requeue(self._sent.pop().writes)
        self._scheduler.at(self._scheduler.now + RETRY_INTERVAL, partial(self._ask, batch))

    def _accepted(self, batch: _Sent, response: ForwardResponse) -> None:
        if response.promise:
            batch.promise, batch.is_uncertain = _CommitPromise.NEW, True
            self._raft.promised(batch.term, response.promise)
            self._schedule_poll()
            return
        if batch.promise is _CommitPromise.GIVEN_UP:
            self._slow_until = self._scheduler.now + SLOW_TIME
        if response.no_space:
            positions = set(response.no_space)
            numbered = enumerate(batch.writes.items())
            refused = dict(item for position, item in numbered if position in positions)
            self._owner.failed(refused, NoSpace(REFUSAL))
        self._owner.done(batch.writes, response.results)

    def _schedule_poll(self) -> None:
        """Schedule `_poll`. One timer serves all batches, to avoid a wake-up for each."""
        if not self._poll_scheduled:
            self._poll_scheduled = True
            self._scheduler.at(self._scheduler.now + POLL_INTERVAL, self._poll)

    def _poll(self) -> None:
        """Request the results of promised batches that are still not applied. This node's disk may
        be slow, or the entries may not be reaching it."""
        self._poll_scheduled = False
        for batch in [*filter(self._is_awaited, self._sent)]:
            if batch.promise is _CommitPromise.NEW:
                batch.promise = _CommitPromise.OLD
                self._schedule_poll()
            elif batch.promise is _CommitPromise.OLD:
                batch.promise = _CommitPromise.GIVEN_UP
                self._ask(batch)
