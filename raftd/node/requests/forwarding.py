"""Appends the commands that other nodes forward to their leader: `Forwarding.handle`.

A node that gets no answer sends its batch again. No command may enter the log twice, so the leader
accepts a batch only in the term that it names, and remembers the last batch of each node.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftd.errors import Busy, NoQuorum, Refused
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.requests.entry_size import EntrySize
from raftd.raft import raft as algorithm
from raftd.raft.log import Entry
from raftd.raft.state import LEADER
from raftd.scheduler.promise import Promise
from raftd.state_machine.replay import is_known
from raftd.wire.client_messages import ForwardRequest, ForwardResponse

Answer = Promise[ForwardResponse | None]


class _Batch:
    """A batch in this leader's log, from index `first` on."""

    __slots__ = ("answer", "count", "first", "number", "results", "run")

    def __init__(self, request: ForwardRequest, first: int) -> None:
        self.run = request.run
        self.number = request.number
        self.first = first
        self.count = len(request.commands)
        self.results: list[bytes] = []
        self.answer: Answer = Promise()

    def applied(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        """Take the results that belong to it. With the last one, it can be answered."""
        done = len(self.results)
        start = self.first + done - entries[0].index
        self.results += results[start : start + self.count - done]
        if len(self.results) == self.count:
            self.answer.set(ForwardResponse(tuple(self.results)))


class Forwarding:
    def __init__(self, core: Core, applier: Applier) -> None:
        self._raft = core.raft
        self._state = core.state
        self._size = EntrySize(core)
        self._machine = core.machine
        self._term = 0
        self._last: dict[str, _Batch] = {}
        """The last batch that each node has sent in this term."""
        applier.on_applied.append(self._applied)
        applier.on_skipped.append(self._give_up)

    def handle(self, sender: str, request: ForwardRequest) -> Answer:
        """Fails with NoQuorum, Busy or Refused if this request has no effect. Then an earlier one
        with the same batch may still have one."""
        if not self._leads(request.term):
            return Promise.failed(NoQuorum(f"{self._state.name} does not lead term {request.term}"))
        if request.term != self._term:
            self._give_up()
            self._term, self._last = request.term, {}
        last = self._last.get(sender)
        if last is None or last.run != request.run or last.number < request.number:
            return self._append(sender, request)
        if last.number == request.number and last.answer.is_done:
            return last.answer
        return Promise.done(None)

    def _append(self, sender: str, request: ForwardRequest) -> Answer:
        if self._state.transfer is not None:
            return Promise.failed(NoQuorum("leadership is being handed over"))
        size = max(map(len, request.commands), default=0)
        if size > self._size.safe and size > self._size.limit:
            limit = f"at most {self._size.limit} bytes (entry_bytes)"
            return Promise.failed(Refused(f"the leader accepts commands of {limit}"))
        if not all(is_known(self._machine, payload) for payload in request.commands):
            return Promise.failed(Refused("the leader does not know the format of this command"))
        try:
            first, _ = self._raft.propose(request.commands)
        except algorithm.Busy as error:
            return Promise.failed(Busy(str(error)))
        if sender in self._last:
            self._last[sender].answer.set(None)
        self._last[sender] = batch = _Batch(request, first)
        return batch.answer

    def _applied(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        if self._last and not self._leads(self._term):
            self._give_up()
        for batch in self._last.values():
            if not batch.answer.is_done:
                batch.applied(entries, results)

    def _leads(self, term: int) -> bool:
        return self._state.role is LEADER and self._state.current_term == term

    def _give_up(self) -> None:
        """Answer nothing. The senders find the results in what they apply themselves."""
        for batch in self._last.values():
            batch.answer.set(None)
