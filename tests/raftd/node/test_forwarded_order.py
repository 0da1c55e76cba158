"""The leader appends forwarded batches in their order, and gives each its own results."""

from types import SimpleNamespace

import pytest
import trio

from raftd.errors import Busy, NoQuorum, OutcomeUnknown, Refused
from raftd.node.requests.forwarding import REORDER_TIMEOUT, Forwarding
from raftd.node.space.guard import LookingUp, Unmeasured
from raftd.raft import raft
from raftd.raft.overlap import MAX_ROUNDS
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.state_machine.state_machine import Command, decode_command, encode_command
from raftd.wire.client_messages import ForwardRequest, ForwardResponse
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.raft.durable import log_of
from tests.raftd.scheduler.virtual import VirtualScheduler


class Leader(Steps):
    """A command is one letter, and so is its result. There is no space for the command "!"."""

    def __init__(self, scheduler):
        super().__init__()
        self.log = b""
        self.saved_index = self.applied_index = 0
        self.gives_promises = True
        self.state = SimpleNamespace(name="n1", role=Role.LEADER, current_term=2, transfer=None)
        given = core(scheduler, state=self.state, machine=SimpleNamespace(knows=bool))
        given.raft.propose = self.function("propose", self._propose)
        given.raft.expect_promise = lambda _: self.gives_promises
        given.raft.promise = lambda _, index: index <= self.saved_index
        self.applier = SimpleNamespace(on_applied=[], on_skipped=[])
        space = SimpleNamespace(screen=self.function("screen", self._screen))
        self.forwarding = Forwarding(given, self.applier, space)

    def _screen(self, commands, _):
        return tuple(at for at, command in enumerate(commands) if command.endswith(b"!\xc4\0"))

    def _propose(self, commands):
        first = len(self.log) + 1
        self.log += b"".join(decode_command(command).body for command in commands)
        return first, self.state.current_term

    def forward(self, number, letters, *, after=0, run=1, wants_promise=False):
        commands = [Command(bytes(8), 0, "n2", letter.encode()) for letter in letters]
        payloads = tuple(map(encode_command, commands))
        term = self.state.current_term
        request = ForwardRequest(term, run, number, payloads, after, wants_promise)
        return self.forwarding.handle("n2", request)

    def apply(self, count):
        entries = log_of([2] * count, self.applied_index + 1)
        self.applied_index += count
        for call in self.applier.on_applied:
            call(entries, [self.log[entry.index - 1 : entry.index] for entry in entries])

    def save(self, index):
        self.saved_index = index
        self.forwarding.saved()


@pytest.fixture
async def leader():
    async with VirtualScheduler().open() as scheduler:
        yield Leader(scheduler)


def results(answer):
    assert answer.is_done
    return b"".join(answer.result().results)


def is_dropped(answer):
    return answer.is_done and answer.result() is None


async def test_batches_that_overtake_their_predecessors_wait_for_them(leader):
    third, second = leader.forward(3, "ef", after=2), leader.forward(2, "cd", after=1)
    assert isinstance(leader.forward(2, "cd", after=1).error, NoQuorum)
    assert leader.log == b""
    first = leader.forward(1, "ab")
    assert leader.log == b"abcdef"
    await trio.sleep(2 * REORDER_TIMEOUT)
    leader.apply(3)
    assert (results(first), second.is_done) == (b"ab", False)
    leader.apply(3)
    assert (results(second), results(third)) == (b"cd", b"ef")


async def test_a_batch_that_was_refused_for_a_missing_predecessor_stays_out_of_the_log(leader):
    second = leader.forward(2, "b", after=1)
    await trio.sleep(2 * REORDER_TIMEOUT)
    assert isinstance(second.error, NoQuorum)
    leader.forward(1, "a")
    assert leader.log == b"a"


async def test_the_newest_request_for_a_batch_gets_the_results_and_no_promise(leader):
    first = leader.forward(1, "a", wants_promise=True)
    second = leader.forward(1, "a")
    assert is_dropped(first)
    leader.save(1)
    leader.apply(1)
    assert results(second) == results(leader.forward(1, "a")) == leader.log == b"a"


async def test_the_numbers_begin_again_with_a_restart_of_the_sender_and_with_a_new_term(leader):
    leader.forward(1, "a")
    old = leader.forward(1, "b", run=2)
    leader.state.current_term += 1
    leader.forward(1, "c", run=2)
    assert leader.log == b"abc"
    assert is_dropped(old)


async def test_a_batch_that_is_too_old_is_dismissed_and_never_appended_again(leader):
    answers = [leader.forward(number, "a") for number in range(1, MAX_ROUNDS + 2)]
    assert isinstance(answers[0].error, OutcomeUnknown)
    assert not answers[1].is_done
    assert is_dropped(leader.forward(1, "a"))
    assert len(leader.log) == MAX_ROUNDS + 1


async def test_a_promise_covers_the_whole_batch_and_follows_its_save(leader):
    promised, unwanted = leader.forward(1, "ab", wants_promise=True), leader.forward(2, "c")
    with_refusal = leader.forward(3, "!d!", wants_promise=True)
    leader.gives_promises = False
    impossible = leader.forward(4, "e", wants_promise=True)
    leader.save(1)
    assert not promised.is_done
    leader.save(5)
    assert promised.result() == ForwardResponse((), 2)
    leader.apply(5)
    assert (results(unwanted), results(impossible)) == (b"c", b"e")
    assert with_refusal.result() == ForwardResponse((b"", b"d", b""), no_space=(0, 2))
    assert leader.forward(5, "!").result() == ForwardResponse((b"",), no_space=(0,))


@pytest.mark.parametrize("change", ["role", "term", "snapshot"])
async def test_a_leader_gives_no_results_for_entries_that_may_have_been_replaced(leader, change):
    answer = leader.forward(1, "a", wants_promise=True)
    if change == "role":
        leader.state.role = Role.FOLLOWER
    elif change == "term":
        leader.state.current_term += 1
    else:
        leader.applier.on_skipped[0]({})
        assert is_dropped(leader.forward(1, "a"))
    leader.save(1)
    leader.apply(1)
    assert is_dropped(answer)


async def test_a_refused_batch_can_be_sent_again(leader):
    leader.state.transfer = "n3"
    assert isinstance(leader.forward(1, "a").error, NoQuorum)
    leader.state.transfer = None
    assert isinstance(leader.forward(1, ["a", "b" * (2 << 20)]).error, Refused)
    leader.errors["propose"] = [raft.Busy("busy")]
    assert isinstance(leader.forward(1, "a").error, Busy)
    leader.errors["screen"] = [Unmeasured()]
    assert isinstance(leader.forward(1, "a").error, NoQuorum)
    leader.forward(1, "a")
    assert leader.log == b"a"


async def test_a_batch_keeps_its_place_while_its_keys_are_looked_up(leader):
    found = Future()
    leader.errors["screen"] = [LookingUp(found)]
    first = leader.forward(1, "a")
    leader.forward(2, "b", after=1)
    found.set("keys")
    assert [keys for _, keys in leader.arguments("screen")] == [None, "keys", None]
    leader.apply(2)
    assert (leader.log, results(first)) == (b"ab", b"a")


async def test_one_unknown_command_keeps_its_whole_batch_out_of_the_log(leader):
    for letters in (["a", ""], ["", "a"]):
        assert isinstance(leader.forward(1, letters).error, Refused)
    assert leader.log == b""
