"""When a write is submitted, and how the log or a snapshot decides its outcome."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftd.errors import Busy, NoQuorum, NoSpace, OutcomeUnknown
from raftd.node.requests.batches import RETRY_INTERVAL
from raftd.node.requests.writes import Writes
from raftd.node.space.guard import LookingUp, Unmeasured
from raftd.raft import raft
from raftd.raft.log import Log
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.state_machine import features, state_hash
from raftd.state_machine.state_machine import decode_command
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.raft.durable import command
from tests.raftd.scheduler.virtual import VirtualScheduler


class Leader(Steps):
    """The leader of term 2. A command is one letter, and there is no space for "!"."""

    def __init__(self, scheduler):
        super().__init__()
        self.state = SimpleNamespace(
            name="n1", role=Role.LEADER, leader="n1", current_term=2, transfer=None
        )
        context = state_hash.encode(state_hash.Context(features.BASELINE))
        machine = SimpleNamespace(context=context, last_applied=5)
        disk = SimpleNamespace(identity=SimpleNamespace(incarnation=77))
        self.core = core(scheduler, state=self.state, disk=disk, machine=machine)
        self.core.raft.propose = self.function("propose", lambda _: (1, self.state.current_term))
        self.applier = SimpleNamespace(on_applied=[], on_skipped=[])
        self.space = SimpleNamespace(
            is_ample_for=lambda _: True, screen=self.function("screen", self._screen)
        )
        self.writes = Writes(self.core, self.applier, None, self.space)

    def _screen(self, payloads, _):
        return [at for at, payload in enumerate(payloads) if decode_command(payload).body == b"!"]

    async def propose(self, letters, timeout=100):
        writes = [
            self.writes.propose(letter.encode(), uid=0, timeout=timeout) for letter in letters
        ]
        await wait_all_tasks_blocked()
        return writes

    @property
    def batches(self):
        """The letters of each append."""
        return [
            b"".join(decode_command(payload).body for payload in payloads).decode()
            for (payloads,) in self.arguments("propose")
        ]

    async def apply(self, term, payload=b""):
        self.applier.on_applied[0]([command(1, term, payload)], [b"result"])
        await wait_all_tasks_blocked()

    async def install_snapshot(self, term, results):
        self.state.log = Log(5, term, 5)
        self.applier.on_skipped[0](results)
        await wait_all_tasks_blocked()


@pytest.fixture
async def leader():
    async with VirtualScheduler().open() as scheduler:
        yield Leader(scheduler)


async def test_writes_of_an_older_term_are_decided_before_new_ones_are_submitted(leader):
    applied, _ = await leader.propose("ab")
    leader.state.current_term = 3
    await leader.propose("c")
    await leader.apply(2, applied.payload)
    assert (applied.result(), leader.batches) == (b"result", ["ab"])
    await leader.apply(3)
    assert leader.batches == ["ab", "bc"]
    await leader.apply(3)
    assert leader.batches == ["ab", "bc"]


@pytest.mark.parametrize(("term", "again"), [(None, []), (2, []), (3, ["b"])])
async def test_a_write_is_repeated_only_if_a_snapshot_of_a_newer_term_lacks_it(leader, term, again):
    included, missing = await leader.propose("ab")
    leader.state.current_term = 3
    await leader.install_snapshot(term, {included.id: b"result"})
    assert (included.result(), missing.is_done) == (b"result", False)
    assert leader.batches == ["ab", *again]


@pytest.mark.parametrize("outcome", ["applied", "snapshot", "timeout", "done", "failed"])
async def test_queued_writes_follow_any_outcome_of_the_last_older_write(leader, outcome):
    (old,) = await leader.propose("a", timeout=1)
    leader.state.current_term = 3
    await leader.propose("b")
    if outcome == "applied":
        await leader.apply(2, old.payload)
    elif outcome == "snapshot":
        await leader.install_snapshot(2, {old.id: b"result"})
    elif outcome == "done":
        leader.writes.done({old.id: old}, [b"result"])
    elif outcome == "failed":
        leader.writes.failed({old.id: old}, Busy("busy"))
    await trio.sleep(2 if outcome == "timeout" else 0.01)
    assert old.is_done
    assert leader.batches == ["a", "b"]


async def test_only_a_write_that_was_never_submitted_times_out_as_not_done(leader):
    (submitted,) = await leader.propose("a", timeout=1)
    leader.state.transfer = "n2"
    (queued,) = await leader.propose("b", timeout=1)
    await trio.sleep(2)
    assert (type(submitted.error), type(queued.error)) == (OutcomeUnknown, NoQuorum)
    leader.state.transfer = None
    (later,) = await leader.propose("c")
    assert leader.batches == ["a", "c"]
    assert leader.core.health.writes_late_since < 2
    await leader.apply(2, later.payload)
    assert leader.core.health.writes_late_since == float("inf")


async def test_each_command_identifies_the_oldest_write_that_still_waits(leader):
    first, second = await leader.propose("ab")
    await leader.apply(2, first.payload)
    (third,) = await leader.propose("c")
    oldest = [decode_command(write.payload).oldest_id for write in (first, second, third)]
    assert oldest == [first.id, first.id, second.id]


@pytest.mark.parametrize("is_ample", [True, False])
async def test_abandoned_writes_and_puts_without_space_stay_out_of_the_log(leader, is_ample):
    leader.space.is_ample_for = lambda _: is_ample
    leader.state.transfer = "n2"
    abandoned, refused, *_ = await leader.propose("a!bc")
    abandoned.abandoned = True
    leader.state.transfer = None
    leader.writes.leader_changed()
    await wait_all_tasks_blocked()
    await leader.propose("!")
    assert (type(refused.error), leader.batches) == (NoSpace, ["bc"])


async def test_a_write_fails_if_the_log_has_no_room(leader):
    leader.errors["propose"] = [raft.Busy("busy")]
    (write,) = await leader.propose("a")
    assert isinstance(write.error, Busy)


async def test_writes_keep_their_order_while_the_disk_space_is_measured(leader):
    leader.errors["screen"] = [Unmeasured()]
    await leader.propose("a")
    await leader.propose("b")
    assert not leader.batches
    await trio.sleep(2 * RETRY_INTERVAL)
    assert leader.batches == ["ab"]


async def test_a_requeued_write_goes_before_later_ones(leader):
    (write,) = await leader.propose("a")
    leader.state.current_term = 3
    await leader.propose("b")
    leader.writes.requeue({write.id: write})
    await trio.sleep(2 * RETRY_INTERVAL)
    assert leader.batches == ["a", "ab"]


async def test_a_lookup_holds_later_writes_back_and_counts_only_for_its_own(leader):
    found = Future()
    leader.space.is_ample_for = lambda _: False
    leader.errors["screen"] = [LookingUp(found)]
    await leader.propose("ab")
    await leader.propose("c")
    assert not leader.batches
    found.set("keys")
    await trio.sleep(0.01)
    assert leader.batches == ["ab", "c"]
    assert [keys for _, keys in leader.arguments("screen")] == [None, "keys", None]


async def test_a_follower_keeps_its_writes_until_it_has_a_leader_and_room_for_a_batch(leader):
    leader.state.role = Role.FOLLOWER
    leader.writes._batches.send = leader.function("send")
    for name, has_room in ((None, True), ("n2", False), ("n2", True)):
        assert not leader.calls
        leader.state.leader = name
        leader.writes._batches.has_room = Mock(return_value=has_room)
        await leader.propose("a")
    assert [(name, len(batch)) for name, batch in leader.arguments("send")] == [("n2", 3)]
