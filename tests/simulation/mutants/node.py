"""Mutations of raftd.node: the parts around the algorithm, and how they wait for each other."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import trio

from raftd.errors import NoQuorum, OutcomeUnknown
from raftd.node import node
from raftd.node.algorithm import Algorithm
from raftd.node.applying.applier import Applier
from raftd.node.applying.snapshots import Snapshots
from raftd.node.core import Core
from raftd.node.loop import Loop
from raftd.node.peers.admission import Admission, NotAdmitted
from raftd.node.peers.exchange import Exchange
from raftd.node.requests import batches
from raftd.node.requests.batches import ForwardBatches
from raftd.node.requests.forwarding import Forwarding
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.node.saver import Saver
from raftd.raft.log import Entry
from raftd.raft.messages import Message
from raftd.raft.state import LEADER
from raftd.raft.update import Update
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Call, Scheduler, Timer
from raftd.state_machine import answers
from raftd.state_machine.kv.commands import Changed, encode
from raftd.storage.disk import DiskFull
from raftd.wire.client_messages import ForwardRequest
from tests.simulation.mutations import mutation
from tests.simulation.simulator.machine import Machine
from tests.simulation.simulator.patches import Patches
from tests.simulation.stories import node as stories


def _nothing(*_: object, **__: object) -> None:
    """Instead of what should be done."""


# ---- saving


@mutation("what waits for a save leaves before it")
def answers_before_the_save(patches: Patches) -> None:
    def save(self: Saver, update: Update, saved: Any) -> None:
        saved.__self__._send_after_save(update)
        original(self, update, saved.__self__._raft.persisted)

    original = patches.set(Saver, "save", save)


@mutation("an answer does not wait for a save that began before it")
def answer_overtakes_an_earlier_save(patches: Patches) -> None:
    def save(self: Saver, update: Update, saved: Any) -> None:
        if update.needs_save:
            original(self, update, saved)
        else:
            saved(update)

    original = patches.set(Saver, "save", save)


@mutation("what comes during a save is forgotten")
def saver_drops_what_gathered(patches: Patches) -> None:
    def take(self: Saver) -> Any:
        taken = original(self)
        self._pending = []
        return taken[:1]

    original = patches.set(Saver, "_take", take)


@mutation("a save that has failed counts")
def failed_save_counts(patches: Patches) -> None:
    def written(self: Saver, batch: Any, promise: Future[None]) -> None:
        original(self, batch, Future.done(None) if promise.error is not None else promise)

    original = patches.set(Saver, "_written", written)


@mutation("a save that found no space is not tried again")
def full_disk_is_ignored(patches: Patches) -> None:
    async def with_space(self: Saver, write: Callable[..., Any], *args: object) -> None:
        try:
            await write(*args)
        except DiskFull:
            return

    patches.set(Saver, "_with_space", with_space)


# ---- applying


@mutation("a command is answered when it is committed, not when it is applied")
def answer_before_the_apply(patches: Patches) -> None:
    def advance(self: Applier, commit_index: int) -> None:
        entries = self._log.slice(self.applied_index + 1, 1 << 20) or ()
        entries = entries[: max(0, commit_index - self.applied_index)]
        if entries:
            results = [encode(Changed(entry.index, True)) for entry in entries]
            for call in self.on_applied:
                call(entries, results)
        original(self, commit_index)

    original = patches.set(Applier, "advance", advance)


@mutation("a read does not wait until its index is applied")
def read_before_the_apply(patches: Patches) -> None:
    patches.set(Applier, "when_applied", lambda self, index: Future.done(None))


@mutation("nobody waits for the state machine: entries and snapshots overtake each other")
def state_machine_is_not_locked(patches: Patches) -> None:
    class Open:
        async def __aenter__(self) -> None:
            await trio.lowlevel.checkpoint()

        async def __aexit__(self, *_: object) -> None:
            await trio.lowlevel.checkpoint()

        def locked(self) -> bool:
            return False

    def make(*args: Any, **kwargs: Any) -> Core:
        parts = [*args]
        parts[4] = Open()
        return Core(*parts, **kwargs)

    patches.set(node, "Core", make)


@mutation("after the first long batch no other one is begun")
def applier_does_not_go_on(patches: Patches) -> None:
    async def apply_all(self: Applier) -> None:
        await original(self)
        self._works = True

    original = patches.set(Applier, "_apply_all", apply_all)


@mutation("a snapshot that was received is removed before it is installed")
def received_snapshot_is_removed(patches: Patches) -> None:
    patches.set(Snapshots, "expect", lambda self, metadata: self._to_install.append(None))


# ---- waking up


@mutation("nobody looks at what the algorithm wants after a message")
def message_wakes_nobody_up(patches: Patches) -> None:
    def receive(self: Algorithm, sender: str, message: Message) -> None:
        self._raft.receive(trio.current_time(), sender, message)

    patches.set(Algorithm, "receive", receive)


@mutation("what the last calls of a turn ask for waits for the next turn")
def last_calls_are_made_once(patches: Patches) -> None:
    def take_turn(self: Scheduler, calls: Iterable[Call]) -> None:
        self._in_turn = True
        for call in calls:
            call()
        last, self._soon = self._soon, {}
        for call in last:
            call()
        self._in_turn = False

    patches.set(Scheduler, "_take_turn", take_turn)


@mutation("the algorithm's timer is not set again when its deadline was put off")
def timer_is_not_set_again(patches: Patches) -> None:
    def timed_out(self: Loop) -> None:
        if trio.current_time() >= self._deadline:
            original(self)

    original = patches.set(Loop, "_timed_out", timed_out)


@mutation("a timer before all others is not noticed", story=stories.short_timers_on_an_idle_node)
def earlier_timer_is_not_noticed(patches: Patches) -> None:
    def at(self: Scheduler, time: float, call: Call) -> Timer:
        event, self._earlier_timer = self._earlier_timer, trio.Event()
        timer: Timer = original(self, time, call)
        self._earlier_timer = event
        return timer

    original = patches.set(Scheduler, "at", at)


# ---- requests


@mutation("a batch that has no answer goes back to the queue", "elections")
def unknown_write_is_sent_again(patches: Patches) -> None:
    def ask(*args: Any, **kwargs: Any) -> Future[Any]:
        answer: Future[Any] = Future()

        def answered(promise: Future[Any]) -> None:
            if isinstance(promise.error, OutcomeUnknown):
                answer.fail(NoQuorum(str(promise.error)))
            else:
                answer.follow(promise)

        original(*args, **kwargs).when_done(answered)
        return answer

    original = patches.set(batches, "ask", ask)


@mutation("a refusal counts after an earlier request", story=stories.repeated_write_is_refused)
def late_refusal_counts(patches: Patches) -> None:
    def answered(self: ForwardBatches, batch: Any, answer: Future[Any]) -> None:
        batch.is_uncertain = False
        original(self, batch, answer)

    original = patches.set(ForwardBatches, "_answered", answered)


@mutation("a leader accepts a batch of an older term", "elections")
def batch_of_an_older_term_is_accepted(patches: Patches) -> None:
    patches.set(Forwarding, "_leads", lambda self, term: self._state.role is LEADER)


@mutation("a leader does not remember the last batch of a node", "elections")
def last_batch_is_forgotten(patches: Patches) -> None:
    def handle(self: Forwarding, sender: str, request: ForwardRequest) -> Future[Any]:
        if sender in self._senders:
            self._senders[sender].number = request.number - 1
        answer: Future[Any] = original(self, sender, request)
        return answer

    original = patches.set(Forwarding, "handle", handle)


@mutation("writes count as not done as soon as there is a newer term", "elections")
def undone_too_early(patches: Patches) -> None:
    def leader_changed(self: Writes) -> None:
        if self._sent and self._state.current_term > self._sent_term:
            self._end_term()
        original(self)

    original = patches.set(Writes, "leader_changed", leader_changed)


@mutation("a node does not look for its writes in what it applies", "elections")
def applied_write_is_sent_again(patches: Patches) -> None:
    def applied(self: Writes, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        if self._state.role is LEADER:
            original(self, entries, results)
        elif self._sent and entries[-1].term > self._sent_term:
            self._end_term()

    original = patches.set(Writes, "_applied", applied)


@mutation("a node does not look for its writes in a snapshot", story=stories.write_in_a_snapshot)
def write_in_a_snapshot_is_sent_again(patches: Patches) -> None:
    patches.set(Writes, "_skipped", lambda self, _: self._end_term())


@mutation("only entries decide that a write was not done", story=stories.write_lost_with_a_log)
def snapshot_decides_nothing(patches: Patches) -> None:
    patches.set(Writes, "_skipped", _nothing)


@mutation("only the results of a node's last batch are kept")
def results_are_forgotten_too_early(patches: Patches) -> None:
    patches.set(answers, "_FORGET", "DELETE FROM answers WHERE node = ? AND ? <= ?")


@mutation("a command that nobody takes is never given up")
def write_never_expires(patches: Patches) -> None:
    patches.set(Writes, "_expire", _nothing)


@mutation("a read that nobody confirms is never given up")
def read_never_expires(patches: Patches) -> None:
    patches.set(Reads, "_expire", _nothing)


# ---- peers


@mutation("requests that come together go to the algorithm in the wrong order")
def inbox_in_the_wrong_order(patches: Patches) -> None:
    def take_inbox(self: Exchange) -> None:
        inbox, self._inbox = self._inbox, []
        inbox.sort(key=lambda item: -item[1].request_id)
        for sender, request in inbox:
            self._raft.receive(sender, request)

    patches.set(Exchange, "_take_inbox", take_inbox)


@mutation("an answered request keeps its place among the calls to a peer")
def calls_are_not_freed(patches: Patches) -> None:
    def answered(self: Exchange, peer: str, request_id: int, call: Future[Any]) -> None:
        self._calls[peer] += 1
        original(self, peer, request_id, call)

    original = patches.set(Exchange, "_answered", answered)


@mutation("a member that comes back with an empty disk is accepted", "rot")
def wiped_member_is_accepted(patches: Patches) -> None:
    def admits(self: Admission, envelope: Any, expected: str) -> bool:
        try:
            return bool(original(self, envelope, expected))
        except NotAdmitted:
            return True

    original = patches.set(Admission, "admits", admits)


@mutation("the event loop uses SQLite although direct leases exist", "locks")
def sqlite_in_the_loop(patches: Patches) -> None:
    patches.set(Applier, "has_sessions", False)


@mutation("the event loop uses SQLite until the voter has read a new lease", "locks")
def sqlite_in_the_loop_after_a_grant(patches: Patches) -> None:
    patches.set(Machine, "last_session_index", 0)
