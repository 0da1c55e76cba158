"""Deployment tools enable and restart an elected service, while its agents are enabled."""

from __future__ import annotations

import pytest

from raftd.workloads import agents
from raftd.workloads.fact_codes import Code
from raftd.workloads.keys import report_of
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.steps import three

__all__ = ["make_world", "three"]


@pytest.mark.long
def test_all_agents_report_it_and_restart_normally(three):
    def set_file_state(state):
        for machine in world.machines.values():
            machine.files.is_enabled = lambda: True
            machine.file_state = state
            machine.files.reloads += 1
        world.run(3)
        places = world.queue()
        reports = [agents.decode(world.get(report_of(UNIT, each.lease))) for each in places]
        return ["".join(report.texts(Code.UNIT_ENABLED)) for report in reports]

    world = three()
    reported = set_file_state("enabled")
    assert sum("`systemctl disable app.service`" in each for each in reported) == 3
    for machine in world.machines.values():
        machine.stop_elect()
    world.run(1)
    for machine in world.machines.values():
        machine.elect()
    world.run(2)
    assert len(world.running()) == 1
    assert set_file_state("disabled") == [""] * 3


@pytest.mark.long
def test_a_restart_is_reported_even_if_the_agent_reads_the_unit_files_meanwhile(three):
    """A package upgrade reloads systemd, and then restarts its service."""

    def restart():
        holder.starts += 1
        return {}

    world = three()
    holder = world["node1"]
    holder.files.hints = restart
    holder.files.reloads += 1
    world.run(3)
    report = agents.decode(world.get(report_of(UNIT, world.queue()[0].lease)))
    assert report.phase == agents.RESTARTING
