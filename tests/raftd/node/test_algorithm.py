"""The node's wrapper passes each call on to the Raft algorithm, and then schedules the loop."""

from types import SimpleNamespace

import pytest
import trio

from raftd.node.algorithm import Algorithm
from raftd.raft.configuration import Configuration
from raftd.raft.log import EntryType
from raftd.raft.messages import RequestVoteRequest, TimeoutNowRequest

SIMPLE = Configuration(("n1",))
JOINT = Configuration(("n1", "n2"), ("n1",))
NOW = 7.0


class FakeRaft:
    """Records all calls, and those of the scheduler. Each call returns its name."""

    def __init__(self):
        self.state = SimpleNamespace(configurations=[(0, SIMPLE)])
        self.calls = []

    def __getattr__(self, name):
        def call(*arguments, **options):
            self.calls.append((name, *arguments, *options.values()))
            return name

        return call

    def snapshot_taken(self, now, metadata, compact_index):
        self.calls.append(("snapshot_taken", now, metadata, compact_index))
        later = [pair for pair in self.state.configurations if pair[0] > compact_index]
        self.state.configurations = [(compact_index, SIMPLE), *later]


@pytest.fixture
def raft(monkeypatch):
    monkeypatch.setattr(trio, "current_time", lambda: NOW)
    return FakeRaft()


def test_each_change_reaches_the_algorithm_and_schedules_the_loop(raft):
    algorithm = Algorithm(raft, raft)
    timed = {
        "receive": ("n2", "message"),
        "unanswered": ("n2", 1),
        "peer_exited": ("n2",),
        "timed_out": (),
        "propose": ([b"a"], EntryType.NO_OP),
        "change_membership": ("change",),
        "removed": (),
        "hurry": ("n2",),
        "set_may_lead": (False,),
        "set_reluctant": (True,),
        "campaign_if_only_voter": (),
        "snapshot_taken": ("metadata", 4),
        "persisted": ("update",),
        "entries_read": ("n2", []),
        "chunk_written": ("n2", "request", 9),
    }
    untimed = {"promised": (2, 5), "compact": (4,)}
    for name, arguments in (timed | untimed).items():
        raft.calls.clear()
        getattr(algorithm, name)(*arguments)
        time = (NOW,) if name in timed else ()
        assert raft.calls == [(name, *time, *arguments), ("soon", algorithm.act)]


def test_reads_and_transfers_pass_their_options_on(raft):
    algorithm = Algorithm(raft, raft)
    assert algorithm.read_index("witness", needs_index=True) == "read_index"
    assert algorithm.transfer_leadership(None, "drain", resign=True) == "transfer_leadership"
    algorithm.transfer_leadership("n2", "priority")
    scheduled = ("soon", algorithm.act)
    assert raft.calls == [
        ("read_index", NOW, "witness", True),
        scheduled,
        ("transfer_leadership", NOW, None, True),
        scheduled,
        ("transfer_leadership", NOW, "n2", False),
        scheduled,
    ]
    assert algorithm.transfer_reason == "priority"


def test_preferences_reach_the_algorithm(raft):
    algorithm = Algorithm(raft, raft)
    algorithm.rank({"n2": 0})
    algorithm.abstain(3)
    algorithm.gate_voter_changes(bool)
    assert raft.calls == [("rank", {"n2": 0}), ("abstain", NOW + 3)]
    assert raft.may_change_voters is bool


@pytest.mark.parametrize(
    ("message", "term"),
    [
        (TimeoutNowRequest(5, 1), 5),
        (RequestVoteRequest(6, 0, 0, 1, False, True), 5),
        (RequestVoteRequest(6, 0, 0, 1, False, False), -1),
    ],
)
def test_the_term_of_a_leadership_transfer_is_remembered(raft, message, term):
    algorithm = Algorithm(raft, raft)
    algorithm.receive("n2", message)
    assert algorithm.transfer_term == term


@pytest.mark.parametrize(("end", "since"), [(4, 0), (5, 5), (6, 5), (9, 7)])
def test_a_snapshot_remembers_its_last_change_of_the_voters(raft, end, since):
    raft.state.configurations += [(3, SIMPLE), (5, JOINT), (7, SIMPLE), (8, SIMPLE)]
    algorithm = Algorithm(raft, raft)
    algorithm.snapshot_taken("metadata", end)
    assert algorithm.snapshot_voters_since == since
    raft.state.configurations = [(20, SIMPLE)]  # a snapshot from the leader
    assert algorithm.snapshot_voters_since == 20
