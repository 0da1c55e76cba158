"""Compares the moves in `raftctl events` with the hosts that have really run the set."""

from __future__ import annotations

import random
from contextlib import suppress
from functools import partial
from itertools import groupby, pairwise

import pytest

from raftctl.diagnosis import drains
from raftctl.diagnosis.explain import move_causes, moves, outages
from raftctl.diagnosis.explain.history import KeyChange
from raftctl.diagnosis.explain.move_causes import MoveCauses
from raftd.errors import CallFailed
from raftd.ha.agent.suspension import MAX_SUSPENSIONS
from raftd.workloads.run_notes import LAPSED
from raftd.workloads.services import AGENT_STOPPED, FAILED_CHECK, FIRST_START, WAS_DRAINED
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_faults import end_faults
from tests.raftd.ha.agent.elections_host import TARGET
from tests.raftd.ha.agent.elections_nodes import ADMIN, NODES
from tests.raftd.ha.agent.steps import (
    CHECK,
    last_move,
    move_request,
    prefer,
    seconds_until,
    seeds,
    three,
)

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long


@pytest.fixture
def listed(monkeypatch):
    def listed(world):
        """Return the origin, the destination and the cause of each move."""

        async def read(key):
            store = world.nodes._api.store
            found = await store.history(key.encode(), prefix=True, limit=1000, stale=True, **ADMIN)
            assert not found.more
            return found.events

        def history(_connection, key, *, prefix):
            for each in world.do(partial(read, key)):
                text = (each.value or b"").decode()
                origin = (each.revision, each.time_ms, each.node)
                yield KeyChange(*origin, each.key.decode(), text, each.value is None, each.lease)

        for module in (move_causes, moves, outages):
            monkeypatch.setattr(module, "history", history)
        monkeypatch.setattr(drains, "history", lambda _: [])
        causes = MoveCauses(None, world.unit)
        known = moves.moves(None, world.unit)
        return [(move.previous, move.node, causes.describe(move)) for move in known]

    return listed


ENDINGS = {
    "check": (lambda _: None, f"{FAILED_CHECK}status 1)"),
    "drain": (lambda world: world.drain("node1", "node2"), WAS_DRAINED),
    "agent": (lambda world: world["node2"].stop_elect(), AGENT_STOPPED),
    "power": (lambda world: world["node2"].power_off(), moves.SILENT),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_host_whose_check_never_passes_is_listed_with_its_own_cause(three, listed, ending):
    world = three(check=CHECK._replace(grace_s=8))
    world["node2"].check_status = 1
    world.drain("node1")
    world.run(4)
    assert listed(world)[-1] == ("node1", "node2", WAS_DRAINED)
    end, cause = ENDINGS[ending]
    end(world)
    seconds_until(world, lambda: last_move(world)[0] == "node3", 40)
    assert listed(world) == [
        (None, "node1", FIRST_START),
        ("node1", "node2", WAS_DRAINED),
        ("node2", "node3", cause),
    ]
    assert last_move(world) == ("node3", "node1", WAS_DRAINED)  # Agents decide by this record.


def test_an_abandoned_suspension_has_a_cause(three, listed):
    world = three(unit=TARGET, election_s=1)
    prefer(world, "node2")
    holder = world["node1"]
    for _ in range(MAX_SUSPENSIONS + 1):
        holder.cut()
        while world.running():
            world.run(0.02)
        holder.heal()
        world.run(1)
    world.run(5)
    previous, _, cause = listed(world)[1]
    assert (previous, cause) == ("node1", LAPSED)


@pytest.mark.parametrize("seed", seeds(4))
def test_the_history_lists_the_hosts_that_have_run_the_set_in_order(three, listed, seed):
    chance = random.Random(seed)
    world = three(check=CHECK._replace(grace_s=8))
    active = ["node1"]
    check = world.check

    def observe():
        check()
        active.extend(name for name in NODES if world[name].state == "active")

    def reboot():
        world.run(1)  # A host that loses power at the moment of its start cannot record it.
        machine.power_off()
        world.run(chance.choice((2, 20)))
        machine.heal()
        machine.elect()

    def crash():
        world.run(1)  # A crash before the agent has seen the set active is a failed start.
        machine.end("signal")

    def partition():
        chance.choice((machine.cut, machine.block_calls))()
        world.run(chance.choice((3, 25)))
        machine.heal()

    def restart_agent():
        machine.stop_elect()
        world.run(3)
        machine.elect()

    world.check = observe
    for _ in range(20):
        for each in world.machines.values():
            each.check_status = int(chance.random() < 0.4)
        machine = world[chance.choice([*NODES, *world.running() * 4])]
        faults = [reboot, partition, restart_agent, machine.reload_elect, machine.kill_elect]
        faults += [partial(world.drain, machine.name), crash]
        faults += [partial(move_request, world, chance.choice(NODES)), world.drain]
        with suppress(CallFailed):
            chance.choice(faults)()
        world.run(chance.choice((1, 4, 15)))
    end_faults(world)
    world.run(15)

    known = listed(world)
    hosts = [node for _, node, _ in known if node]
    assert [node for node, _ in groupby(hosts)] == [node for node, _ in groupby(active)]
    assert all(earlier[1] == later[0] for earlier, later in pairwise(known))
