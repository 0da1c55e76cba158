"""A drain spreads the sets of a host over its standbys."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from raftd.ha.agent import spreading
from raftd.ha.agent.decisions import Placement
from raftd.workloads import agents, preferences
from raftd.workloads.keys import MOVES, PREFERENCES, place_of, report_of
from raftd.workloads.preferences import Preference
from raftd.workloads.services import WAS_DRAINED
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.memory_queue import UNIT, MemoryQueue
from tests.raftd.ha.agent.steps import last_move, three

__all__ = ["make_world", "three"]


def add_set(queue, unit, holder, *standbys, state=QueueStatus.RUNS):
    for node in (holder, *standbys):
        lease = queue.store.grant(node)
        queue.put(place_of(unit, lease), state if node == holder else QueueStatus.WAITS, lease)


def drain(queue, drained=("node1",)):
    return spreading.request_move(queue, Placement(queue.candidates(), None, drained, ()))


@pytest.fixture
def queue():
    """node2 is next in the queue, but already runs a set."""
    queue = MemoryQueue()
    add_set(queue, UNIT, "node1", "node2", "node3")
    add_set(queue, "other.service", "node2")
    return queue


@pytest.mark.parametrize("seed", range(20))
def test_no_standby_gets_a_set_while_another_has_fewer(seed):
    """Each earlier set has either arrived on its new host, or is still stopping."""
    chance = random.Random(seed)
    queue = MemoryQueue()
    standbys = [f"node{number}" for number in range(2, chance.randint(4, 6))]
    sets = Counter(chance.choices(standbys, k=chance.randrange(6)))
    for number, node in enumerate(sets.elements()):
        add_set(queue, f"other{number}.service", node)
    add_set(queue, "stopped.service", chance.choice(standbys), state=QueueStatus.STOPPED)
    units = [f"app{number}.service" for number in range(chance.randint(1, 8))]
    for unit in units:
        add_set(queue, unit, "node1", *chance.sample(standbys, len(standbys)))

    for queue.unit in chance.sample(units, len(units)):
        target = drain(queue) or queue.nodes()[1]
        assert sets[target] == min(sets[node] for node in standbys)
        sets[target] += 1
        if chance.random() < 0.5:
            for candidate in queue.candidates():
                if candidate.node != target:
                    queue.revoke(candidate.lease)
            queue.put(MOVES + queue.unit, None)


def test_the_number_of_sets_decides_only_among_equal_standbys(queue):
    assert drain(queue, drained=("node1", "node3")) == ""
    queue.put(PREFERENCES + UNIT, preferences.encode(Preference(("node2",))))
    assert drain(queue) == ""
    queue.put(PREFERENCES + UNIT, None)
    lease = queue.candidates()[2].lease
    queue.put(report_of(UNIT, lease), agents.encode(agents.Report(preflight_failure="1")), lease)
    assert drain(queue) == ""
    queue.put(report_of(UNIT, lease), None)
    queue.put(place_of(UNIT, lease), QueueStatus.UNFIT, lease)
    assert drain(queue) == ""
    queue.put(place_of(UNIT, lease), QueueStatus.WAITS, lease)
    assert drain(queue) == "node3"


def test_a_drain_keeps_an_administrators_request(queue):
    queue.races.append(lambda: queue.put(MOVES + UNIT, "node2"))
    assert (drain(queue), queue.text(MOVES + UNIT)) == ("", "node2")


def test_a_host_that_has_lost_the_lock_requests_no_move(queue):
    queue.races.append(lambda: queue.revoke(queue.candidates()[0].lease))
    assert (drain(queue), queue.text(MOVES + UNIT)) == ("", None)


@pytest.mark.long
def test_the_agents_follow_the_choice_and_record_the_drain_as_the_cause(three):
    world = three()
    other = world.queue()[1].lease
    world.put(place_of("other.service", other), QueueStatus.RUNS, other)
    world.drain("node1")
    world.run(3)
    assert (world.running(), world["node2"].starts) == (["node3"], 0)
    assert (last_move(world), world.get(MOVES + UNIT)) == (("node3", "node1", WAS_DRAINED), None)
