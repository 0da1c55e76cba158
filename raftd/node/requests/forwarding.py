"""Appends the commands that other nodes forward to their leader: `Forwarding.handle`.

A node that gets no response resends its batch. No command may enter the log twice, so the leader
accepts a batch only in the term given in it, and remembers the last batches of each node. They
enter the log in the order of their numbers: one that overtakes its predecessor waits for it.

Puts for which there is no disk space stay out of the log, and the rest of their batch enters it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from raftd.errors import Busy, NoQuorum, OutcomeUnknown, Refused
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.space.guard import LookingUp, SpaceGuard, Unmeasured
from raftd.node.space.updates import Found
from raftd.raft import overlap
from raftd.raft import raft as algorithm
from raftd.raft.log import Entry
from raftd.raft.state import LEADER
from raftd.scheduler.future import Future
from raftd.state_machine.replay import is_known
from raftd.wire.client_messages import ForwardRequest, ForwardResponse

Answer = Future[ForwardResponse | None]

REORDER_TIMEOUT = 0.05
"""Seconds for which a batch waits for its predecessor."""


class _Batch:
    """A batch in this leader's log, from index `first` on."""

    __slots__ = (
        "answer",
        "count",
        "first",
        "is_promise_due",
        "number",
        "refused",
        "results",
        "sender",
    )

    def __init__(
        self, sender: str, request: ForwardRequest, first: int, refused: tuple[int, ...]
    ) -> None:
        self.sender = sender
        self.number = request.number
        self.first = first
        self.refused = refused
        """The positions of the request's commands that are not in the log, in ascending order."""
        self.count = len(request.commands) - len(refused)
        self.results: list[bytes] = []
        self.is_promise_due = False
        self.answer: Answer = Future()
        """The response to the newest request for this batch."""

    @property
    def is_applied(self) -> bool:
        return len(self.results) == self.count

    def applied(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        """Collect the results that belong to this batch, and respond once it has all of them."""
        done = len(self.results)
        start = self.first + done - entries[0].index
        self.results += results[start : start + self.count - done]
        if self.is_applied:
            self.answer.set(self.response())

    def response(self) -> ForwardResponse:
        """Return a result for each command of the request. The batch must be applied."""
        results = self.results.copy()
        for position in self.refused:
            results.insert(position, b"")
        return ForwardResponse(tuple(results), no_space=self.refused)

    def dismiss(self) -> None:
        """Fail the request, because its sender no longer waits for it. If this leader applies
        slowly, such requests would otherwise occupy all receivers of the transport."""
        if not self.answer.is_done:
            self.answer.fail(OutcomeUnknown("the leader has not applied the command yet"))

    def ask_again(self) -> Answer:
        """Return the response to a repeated request. The earlier response was lost, or was a
        promise that the sender cannot use."""
        if self.is_applied:
            return Future.done(self.response())
        self.answer.set(None)
        self.answer, self.is_promise_due = Future(), False
        return self.answer


class _Sender:
    """What one run of a node has sent in this term."""

    def __init__(self, run: int) -> None:
        self.run = run
        self.number = 0
        """The number of the sender's last batch in the log."""
        self.recent: deque[_Batch] = deque(maxlen=overlap.MAX_ROUNDS)
        self.out_of_order: dict[int, tuple[ForwardRequest, Answer]] = {}
        """Batches that wait, by the number of their predecessor."""


class Forwarding:
    def __init__(self, core: Core, applier: Applier, space: SpaceGuard) -> None:
        self._raft = core.raft
        self._state = core.state
        self._scheduler = core.scheduler
        self._space = space
        self._entry_bytes = core.settings.entry_bytes
        self._machine = core.machine
        self._term = 0
        self._senders: dict[str, _Sender] = {}
        self._open: list[_Batch] = []
        """The batches that are not applied yet."""
        applier.on_applied.append(self._applied)
        applier.on_skipped.append(lambda _: self._give_up())

    def handle(self, name: str, request: ForwardRequest) -> Answer:
        """Append a forwarded batch. Fails with NoQuorum, Busy or Refused if this request has no
        effect. An earlier request with the same batch may still have one."""
        return self._handle(name, request, None)

    def _handle(self, name: str, request: ForwardRequest, found: Found | None) -> Answer:
        if not self._leads(request.term):
            return Future.failed(
                NoQuorum(f"{self._state.name} is not the leader of term {request.term}")
            )
        if request.term != self._term:
            self._give_up()
            self._term, self._senders = request.term, {}
        sender = self._senders.get(name)
        if sender is None or sender.run != request.run:
            sender = self._senders[name] = _Sender(request.run)
        if request.number <= sender.number:
            known = [batch for batch in sender.recent if batch.number == request.number]
            return known[0].ask_again() if known else Future.done(None)
        if request.after > sender.number:
            return self._hold(sender, request)
        try:
            answer = self._append(name, sender, request, found)
        except LookingUp as looking_up:
            return self._handle_later(name, request, looking_up.found)
        if sender.number in sender.out_of_order:
            held, its_answer = sender.out_of_order.pop(sender.number)
            self.handle(name, held).when_done(its_answer.follow)
        return answer

    def _handle_later(self, name: str, request: ForwardRequest, found: Future[Found]) -> Answer:
        """Handle a request again after a lookup, as if the network had delayed it."""
        answer: Answer = Future()

        def resume(found: Future[Found]) -> None:
            self._handle(name, request, found.result()).when_done(answer.follow)

        found.when_done(resume)
        return answer

    def _hold(self, sender: _Sender, request: ForwardRequest) -> Answer:
        """Hold a batch until its predecessor arrives. nng's threads can reorder messages."""
        missing = NoQuorum("an earlier batch has not arrived")
        if request.after in sender.out_of_order:
            return Future.failed(missing)
        answer: Answer = Future()
        held = sender.out_of_order[request.after] = (request, answer)

        def refuse() -> None:
            if sender.out_of_order.get(request.after) is held:
                del sender.out_of_order[request.after]
                answer.fail(missing)

        self._scheduler.at(self._scheduler.now + REORDER_TIMEOUT, refuse)
        return answer

    def _append(
        self, name: str, sender: _Sender, request: ForwardRequest, found: Found | None
    ) -> Answer:
        if self._state.transfer is not None:
            return Future.failed(NoQuorum("a leadership transfer is in progress"))
        size = max(map(len, request.commands), default=0)
        if size > self._entry_bytes:
            limit = f"at most {self._entry_bytes} bytes (entry_bytes)"
            return Future.failed(Refused(f"the leader accepts commands of {limit}"))
        if not all(is_known(self._machine, payload) for payload in request.commands):
            return Future.failed(Refused("the leader does not know the format of this command"))
        try:
            batch = self._propose(name, request, found)
        except algorithm.Busy as error:
            return Future.failed(Busy(str(error)))
        except Unmeasured:  # the sender repeats the batch
            return Future.failed(NoQuorum("the leader is measuring the voters' disk space"))
        # A promise has no results, so it cannot report a refusal.
        wants_promise = request.wants_promise and not batch.refused
        batch.is_promise_due = wants_promise and self._raft.expect_promise(name)
        sender.number = request.number
        if len(sender.recent) == sender.recent.maxlen:
            sender.recent[0].dismiss()
        sender.recent.append(batch)
        if batch.is_applied:  # all its commands were refused
            batch.answer.set(batch.response())
        else:
            self._open.append(batch)
        return batch.answer

    def _propose(self, name: str, request: ForwardRequest, found: Found | None) -> _Batch:
        """Append the commands for which there is disk space. Raises algorithm.Busy, Unmeasured,
        LookingUp."""
        commands = request.commands
        refused = self._space.screen(commands, found)
        if refused:
            omitted = set(refused)
            commands = tuple(each for at, each in enumerate(commands) if at not in omitted)
        first = self._raft.propose(commands)[0] if commands else 0
        return _Batch(name, request, first, refused)

    def saved(self) -> None:
        """Send the promises that are due, now that this node has saved more of its log."""
        if not self._open or not self._leads(self._term):
            return
        for batch in self._open:
            last = batch.first + batch.count - 1
            if batch.is_promise_due and self._raft.promise(batch.sender, last):
                batch.is_promise_due = False
                batch.answer.set(ForwardResponse((), last))

    def _applied(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        if not self._open:
            return
        if not self._leads(self._term):
            self._give_up()
        for batch in self._open:
            batch.applied(entries, results)
        self._open = [batch for batch in self._open if not batch.is_applied]

    def _leads(self, term: int) -> bool:
        return self._state.role is LEADER and self._state.current_term == term

    def _give_up(self) -> None:
        """Abandon the open batches. Their senders get the results when they apply the entries."""
        given_up, self._open = self._open, []
        for batch in given_up:
            batch.answer.set(None)
        for sender in self._senders.values():
            sender.recent.clear()
