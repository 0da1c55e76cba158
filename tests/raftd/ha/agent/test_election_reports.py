"""What the agent reports about its set, its settings and its host, in virtual time."""

from __future__ import annotations

import random

import pytest
import trio

from raftd.ha.agent.start_blockers import StartBlockers
from raftd.ha.local import settings
from raftd.ha.local.settings import Settings
from raftd.workloads import agents
from raftd.workloads.fact_codes import Code
from raftd.workloads.keys import HOLDERS
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_host import ADDRESS
from tests.raftd.ha.agent.steps import (
    FENCED,
    SLOW,
    last_move,
    move_request,
    report,
    seeds,
    three,
)

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]


def test_the_settings_of_an_enabled_but_stopped_agent_are_in_use(three, tmp_path, monkeypatch):
    directory = tmp_path / "units"
    directory.mkdir()
    for name in ("stopped.toml", "typo.toml"):
        (directory / name).touch()
    monkeypatch.setattr(settings, "DIRECTORY", str(directory))
    world = three()
    world["node1"].files.elected = lambda: {UNIT, "stopped.service"}
    world.run(8)
    assert report(world, "node1").unused_files == ("typo.toml",)


def test_a_standby_that_cannot_start_reports_why_until_it_is_repaired(three):
    world = three()
    world["node2"].has_program = False
    world["node3"].load, world["node3"].files.reloads = "masked", 2
    world["node3"].settings = Settings(SLOW)
    world.run(4)
    world.drain("node1")
    move_request(world, "node2")
    world.run(3)
    assert (world["node1"].starts, world.running()) == (1, ["node1"])
    assert report(world, "node2").obstacles == ("/usr/bin/app is missing",)
    assert world.states()["node3"] == f"{QueueStatus.CANNOT_START}app.service is masked"
    (text,) = report(world, "node3").texts(Code.SETTINGS_NOT_IN_USE)
    assert "has changed, and is not in use" in text
    world["node2"].has_program = True
    world.run(5)
    assert (world.running(), report(world, "node2").obstacles) == (["node2"], ())


@pytest.mark.parametrize("seed", seeds(2))
def test_a_holder_reports_unstarted_units_and_blockers_of_the_next_start(three, seed):
    world, chance = three(), random.Random(seed)
    holder = world["node2"]
    for machine in (world["node1"], holder):  # node1 removes the address from the record
        machine.needs_address, machine.files.reloads = False, 2
    world.run(5)
    move_request(world, "node2")
    world.run(3)
    grows_at, is_started_at = sorted(chance.sample(range(8), 2))
    for step in range(8):
        holder.has_program = chance.random() < 0.5
        holder.load = chance.choice(("loaded", "loaded", "masked"))
        holder.needs_address, holder.has_address = step >= grows_at, step >= is_started_at
        holder.files.reloads += 1
        world.run(12 if step == is_started_at else 4)
        said = report(world, "node2")
        assert (said.phase, world.states()["node2"], holder.starts) == (
            agents.RUNNING,
            QueueStatus.RUNS,
            1,
        )
        assert bool(said.obstacles) == (holder.load == "masked" or not holder.has_program)
        is_unstarted = holder.needs_address and not holder.has_address
        warning = f"its set has grown, and does not run whole until `systemctl start {ADDRESS}`"
        assert said.texts(Code.SET_INCOMPLETE) == ([warning] if is_unstarted else [])


def test_a_harmless_warning_does_not_displace_a_dangerous_one(three):
    world = three()
    holder = world["node1"]
    holder.file_state = "enabled"
    holder.kill_elect()
    world.run(30)
    holder.settings = Settings(SLOW)
    world.run(4)
    codes = {fact.code for fact in report(world, "node1").facts}
    assert codes == {Code.SET_REFUSED, Code.SETTINGS_NOT_IN_USE}


def test_a_holder_whose_job_lacks_its_program_leaves_only_for_a_better_host(three, monkeypatch):
    world = three()
    failure = "has failed (/usr/bin/app is missing)"
    monkeypatch.setattr(StartBlockers, "failure", property(lambda it: failure * bool(it.in_files)))
    for name in ("node3", "node2", "node1"):
        world[name].has_program = False
        world.run(4)
    world.run(10)
    assert (world.running(), world["node1"].starts) == (["node1"], 1)
    world["node3"].has_program = True
    world.run(8)
    assert (world.running(), last_move(world)[2]) == (["node3"], failure)


def test_each_phase_is_reported_and_a_crash_loop_is_one_restart(three):
    world = three()
    first, second = world["node1"], world["node2"]
    assert report(world, "node1")[:2] == (agents.RUNNING, (UNIT, ADDRESS))
    for _ in range(4):
        first.state, first.starts = "activating", first.starts + 1
        world.run(1.5)
        first.state = "active"
        world.run(1)
        assert report(world, "node1").phase == agents.RESTARTING
    world.run(5.5)
    assert report(world, "node1").phase == agents.RUNNING
    first.stop_s, second.start_s = 3, 6
    move_request(world, "node2")
    world.run(2)
    assert report(world, "node1").phase == agents.STOPPING
    world.run(4)
    assert (report(world, "node2").phase, world.get(f"{HOLDERS}{UNIT}")) == ("starting", b"node2")


def test_a_stalled_node_disk_stops_no_set_and_the_queue_recovers_afterwards(three):
    world = three()
    for node in ("node1", "node2"):
        host = world.nodes.cluster[node]
        host.stalled = trio.Event()
        world["node1"].settings = Settings(SLOW if node == "node1" else FENCED)  # it must write
        world.run(50)
        assert (world.running(), world["node1"].starts) == (["node1"], 1)
        world.nodes.outbox.append(host.stalled.set)
        world.run(10)
        assert world.states() == {
            "node1": QueueStatus.RUNS,
            "node2": QueueStatus.WAITS,
            "node3": QueueStatus.WAITS,
        }
