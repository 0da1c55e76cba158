"""When the other members confirm, dispute or outvote the tables of a node with corrupt files."""

from types import SimpleNamespace

import pytest
import trio

from raftd.node.integrity import comparison
from raftd.raft.configuration import Configuration
from raftd.state_machine import features, state_hash
from raftd.state_machine.state_hash import Context, Tables
from raftd.transport.transport import Unreachable
from tests.raftd.node.core import core

OWN, OTHER, THIRD = 11, 22, 33
MARK = 7
WORKING = Tables(MARK, 0, 0)


class Node:
    """n1, whose leader marks the tables on request. `reports` has the members that respond."""

    def __init__(self, monkeypatch):
        names = ("n1", "n2", "n3")
        self.state = SimpleNamespace(
            name="n1", leader="n2", peers=names[1:], configuration=Configuration(names)
        )
        self.reports = {}
        self.own_hash = OWN
        self.hashing_s = 0
        self.lost_requests = 0
        self.store(Tables(3, 0, OWN))
        self.core = core(None, state=self.state, machine=self)
        self.health = self.core.health
        self.run = comparison.Comparison(self.core, self, self, self).run
        monkeypatch.setattr(comparison, "poll", self._poll)

    def store(self, tables, level=features.CHECKS):
        self.context = state_hash.encode(Context(level, tables=tables))

    def report(self, name, tables, problem=None):
        tables = Tables(MARK, 0, tables) if isinstance(tables, int) else tables
        self.reports[name] = SimpleNamespace(tables=tables, problem=problem)

    def mark_tables(self):
        self.store(WORKING)

    async def call(self, peer, request, timeout):
        await trio.lowlevel.checkpoint()
        assert (peer, request.compare) == ("n2", True)
        if self.lost_requests:
            self.lost_requests -= 1
            raise Unreachable("no response")
        self.mark_tables()

    async def wait_for_hash(self):
        await trio.sleep(self.hashing_s)
        self.store(Tables(MARK, 0, self.own_hash))

    async def _poll(self, peers, names, timeout):
        await trio.lowlevel.checkpoint()
        return {name: self.reports[name] for name in names if name in self.reports}

    @property
    def verdict(self):
        if self.health.wrong_state:
            return "diverged"
        return self.health.disputed_by if self.health.is_unconfirmed else "trusted"


@pytest.fixture
async def node(monkeypatch):
    monkeypatch.setattr(comparison, "_POLL_INTERVAL_S", 1.0)
    return Node(monkeypatch)


@pytest.mark.parametrize(
    ("hashes", "verdict", "waits"),
    [
        ({"n2": OWN, "n3": OTHER}, "trusted", False),
        ({"n2": OWN, "n3": WORKING}, "trusted", False),
        ({"n2": OTHER, "n3": OTHER}, "diverged", False),
        ({"n2": OTHER, "n3": THIRD}, ["n2", "n3"], False),
        ({"n2": OTHER}, ["n2"], False),
        ({"n2": OTHER, "n3": WORKING}, ["n2"], True),
        ({"n2": Tables(3, 0, OWN)}, [], True),
        ({}, [], True),
    ],
)
async def test_only_a_majority_at_the_new_mark_decides(node, hashes, verdict, waits):
    node.health.doubt_state([])
    for name, tables in hashes.items():
        node.report(name, tables)
    assert await node.run() == (verdict == "trusted")
    assert (node.verdict, trio.current_time() > 0) == (verdict, waits)


async def test_a_member_with_a_problem_is_not_waited_for(node):
    node.report("n2", OTHER)
    node.report("n3", WORKING, problem="disk full")
    assert not await node.run()
    assert (node.verdict, trio.current_time()) == (["n2"], 0)


async def test_the_others_get_more_time_if_hashing_is_slow(node, nursery):
    node.hashing_s = 3
    nursery.start_soon(node.run)
    await trio.sleep(20)
    assert node.verdict == "trusted"
    await trio.sleep(10)
    assert node.verdict == []


@pytest.mark.parametrize(("leader", "lost_requests"), [("n1", 99), ("n2", 2)])
async def test_the_mark_is_requested_until_it_is_applied(node, leader, lost_requests):
    node.state.leader = leader
    node.lost_requests = lost_requests
    node.report("n2", OWN)
    assert await node.run()


@pytest.mark.parametrize("missing", ["mark", "own hash"])
async def test_without_a_result_a_dispute_lasts_while_its_member_exists(node, missing):
    node.health.doubt_state(["n3", "removed"])
    for name in ("n2", "n3"):
        node.report(name, Tables(3, 0, OWN) if missing == "mark" else OWN)
    if missing == "mark":
        node.state.leader = None
    else:
        node.own_hash = 0
    assert not await node.run()
    assert node.verdict == ["n3"]


@pytest.mark.parametrize(("learner", "verdict"), [(OWN, "trusted"), (OTHER, ["n2"]), (WORKING, [])])
async def test_the_only_voter_needs_a_learner_as_its_witness(node, learner, verdict):
    node.state.configuration = Configuration(("n1",), learners=("n2", "n3"))
    node.report("n2", learner)
    assert await node.run() == (verdict == "trusted")
    assert node.verdict == verdict


@pytest.mark.parametrize("lacks", ["level", "witnesses"])
async def test_the_doubt_ends_unconfirmed_if_no_comparison_is_possible(node, lacks):
    node.health.doubt_state([])
    node.report("n2", OWN)
    if lacks == "level":
        node.store(Tables(), level=0)
    else:
        node.health.copied_to |= {"n2", "n3"}
    assert not await node.run()
    assert node.verdict == "trusted"
