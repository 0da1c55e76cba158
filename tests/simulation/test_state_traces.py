"""Traces of simulated clusters follow the specification, and changed traces do not."""

from __future__ import annotations

import re
from collections import Counter
from functools import cache
from itertools import takewhile

import msgspec
import pytest

from raftd.raft.raft import Raft
from tests.raftd.state_trace.specification import Refused, judge
from tests.simulation.simulator.plan import plan
from tests.simulation.simulator.state_trace import StateTrace
from tests.simulation.simulator.world import World

pytestmark = pytest.mark.long

FAULTS = {
    *("partition", "isolation", "one-way cut", "pause", "kill", "clean restart", "old leader"),
    *("leadership transfer", "clock rate", "standstill", "late votes"),
}
"""Events that mean the same in raftd and in the specification: see raftd.state_trace."""
SEEDS = range(1, 16)
EVENTFUL = 2
"""A run with several elections."""


@cache
def traced(seed: int) -> list[bytes]:
    """Run a traced cluster for some virtual seconds."""
    full = plan(seed)
    rates = {fault: rate for fault, rate in full.rates.items() if fault in FAULTS}
    trace = StateTrace()
    # The specification never compacts its log, so nothing may take a snapshot.
    short = msgspec.structs.replace(
        full, rates=rates, duration=4.0, snapshot_log_bytes=1 << 30, corruption=False
    )
    result = World(short, state_trace=trace).run()
    assert not result.property, result.text
    return list(takewhile(is_specified, until_a_leader_loses_entries(trace.lines)))


def until_a_leader_loses_entries(lines):
    """The specification lacks a leader that stops before it has saved its uncommitted entries."""
    as_leader = {}
    for line in lines:
        event = msgspec.json.decode(line)["event"]
        key = event["nid"], event["state"]["term"]
        if event["role"] == "StateLeader":
            as_leader[key] = range(event["state"]["commit"], event["log"])
        elif event["name"] == "InitState" and event["log"] in as_leader.get(key, ()):
            return
        yield line


def is_specified(line):
    """Entries that begin before the receiver's commit index are not: see raftd.state_trace."""
    if b"ReceiveAppendEntriesRequest" not in line:
        return True
    event = msgspec.json.decode(line)["event"]
    return not event["msg"]["entries"] or event["msg"]["index"] >= event["state"]["commit"]


def test_the_specification_allows_the_whole_trace() -> None:
    """pitfalls 1, 5, 25, 26 and 35: this specification is independent of raftd."""
    counts: Counter[str] = Counter()
    for seed in SEEDS:
        counts += judge(traced(seed))
    for name in ("InitState", "BecomeLeader", "BecomeFollower", "Commit", "Replicate", "Ready"):
        assert counts[name] > len(SEEDS), name
    assert counts["ReceiveRequestVoteResponse"]
    assert counts["InitState"] > sum(plan(seed).nodes for seed in SEEDS), "some have started again"


@pytest.mark.parametrize("seed", [1, 3, 4])
def test_a_trace_changes_nothing_but_promises(seed, monkeypatch) -> None:
    """A traced node gives no promises, because the specification has none."""
    traced_run = World(plan(seed), state_trace=StateTrace()).run()
    use_shortcuts = Raft.use_shortcuts

    def without_promises(raft):
        use_shortcuts(raft)
        raft.state.gives_promises = False

    monkeypatch.setattr(Raft, "use_shortcuts", without_promises)
    assert World(plan(seed)).run().digest == traced_run.digest


CHANGES = {
    "commit": (rb'("name":"Commit".*"commit":)(\d+)', 1),
    "term": (rb'("name":"BecomeCandidate".*"term":)(\d+)', 1),
    "log": (rb'("name":"BecomeLeader".*"log":)(\d+)', 1),
    "index": (rb'("name":"SendAppendEntriesRequest".*"MsgApp".*"index":)(\d+)', 1),
    "match": (rb'("name":"ReceiveAppendEntriesResponse".*"MsgAppResp".*"index":)(\d+)', 1),
    "entries": (rb'("name":"ReceiveAppendEntriesRequest".*"MsgApp".*"entries":)(\d+)', 1),
    "last log": (rb'("name":"SendRequestVoteRequest".*"logTerm":)(\d+)', 1),
}


@pytest.mark.parametrize("what", CHANGES)
def test_a_trace_with_a_changed_number_is_refused(what: str) -> None:
    pattern, by = CHANGES[what]
    lines = list(traced(EVENTFUL))
    number = next(n for n, line in enumerate(lines) if n > 30 and re.search(pattern, line))
    lines[number] = re.sub(
        pattern, lambda found: found[1] + str(int(found[2]) + by).encode(), lines[number]
    )
    with pytest.raises(Refused, match=f"line {number + 1}:"):
        judge(lines)


@pytest.mark.parametrize(
    "name", ["BecomeCandidate", "BecomeLeader", "Ready", "ReceiveRequestVoteResponse", "Commit"]
)
def test_a_trace_with_a_missing_event_is_refused(name: str) -> None:
    """One refusal in five removals is enough, because some events have no visible effect."""
    lines = list(traced(EVENTFUL))
    events = [n for n, line in enumerate(lines) if n > 33 and b'"%s"' % name.encode() in line]
    assert any(is_refused(lines[:number] + lines[number + 1 :]) for number in events[:5])


def is_refused(lines: list[bytes]) -> bool:
    try:
        judge(lines)
    except Refused:
        return True
    return False


def test_lines_can_be_sorted_by_time_as_text() -> None:
    lines = traced(EVENTFUL)
    assert sorted(lines, key=lambda line: line.split(b":", 2)[2]) == lines
