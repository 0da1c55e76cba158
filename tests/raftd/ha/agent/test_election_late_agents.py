"""An agent that starts at its predecessor's deadline kills the set, but may keep the lock."""

import random

import pytest

from raftd.ha.base.margins import Margins
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_host import TARGET, FakeCommand
from tests.raftd.ha.agent.steps import three

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long


@pytest.fixture
def outdated_queries(monkeypatch):
    """systemd responds when a query begins, so the agent can kill a unit before it reads that."""
    begin = FakeCommand.__init__

    def respond_immediately(self, machine, words):
        begin(self, machine, words)
        output = self.close()
        self.close = lambda: output

    monkeypatch.setattr(FakeCommand, "__init__", respond_immediately)


@pytest.mark.usefixtures("outdated_queries")
@pytest.mark.parametrize("unit", [UNIT, TARGET])
def test_a_kill_at_the_deadline_is_no_failure_of_the_host(three, unit):
    world, chance = three(Margins(3), unit=unit), random.Random(1)
    world.run(10)
    holder = world["node1"]
    for _ in range(25):
        # The node renews the lease of a frozen agent, but the saved deadline does not advance.
        holder.process.frozen_until = world.now + 9
        world.run(holder.until - world.now - chance.uniform(0.1, 0.3))
        holder.kill_elect(restart=False)
        world.run(0.001)
        world.nodes.freeze_disks(are_frozen=True)  # confirming the lock needs a write
        holder.elect()
        world.run(chance.uniform(0.05, 0.25))
        world.nodes.freeze_disks(are_frozen=False)
        world.run(chance.uniform(2, 3))
        assert holder.agent.eligibility.failures == 0, holder.said
        assert world.running() == ["node1"]
    assert holder.starts > 1
