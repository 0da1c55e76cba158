"""The agent resolves deadlocks between its own stop job and those of its set."""

from __future__ import annotations

import random

import pytest

from raftd.ha.local.stop_order import deadlocked
from raftd.ha.systemd.unit import Unit
from raftd.ha.systemd.unit_set import Graph

AGENT = "raftd-elect@app.service"


@pytest.mark.parametrize("seed", range(40))
def test_a_shutdown_never_deadlocks_and_stops_the_members_in_their_order(seed):
    """systemd stops a unit when all that come after it have stopped. The agent exits last."""
    chance = random.Random(seed)
    order = [*(f"{each}.service" for each in range(9)), AGENT]
    chance.shuffle(order)
    members = chance.sample(sorted(set(order) - {AGENT}), 4)
    before = {
        name: tuple(each for each in order[index + 1 :] if chance.random() < 0.3)
        for index, name in enumerate(order)
    }
    left, forced = set(order), set()

    def ask(names):
        return [Unit(before=before[n], state_with_job="active" * (n in left)) for n in names]

    while left & set(members):
        forced.update(deadlocked(Graph(ask, {}), members))
        free = [n for n in sorted(left - {AGENT}) if n in forced or left.isdisjoint(before[n])]
        assert free, "the shutdown hangs"
        left.remove(name := chance.choice(free))
        assert left.intersection(members).isdisjoint(before[name]) or name not in members


def test_no_unit_is_stopped_out_of_order_unless_the_agent_is_being_stopped():
    socket = Unit(before=("slow.service", AGENT), state_with_job="active")
    units = {"a.socket": socket, "slow.service": Unit(state_with_job="deactivating")}
    graph = Graph(lambda names: [units.get(each, Unit()) for each in names], {})
    assert deadlocked(graph, ["a.socket"]) == []
