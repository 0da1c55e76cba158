"""`disturb` runs one of the chaos test's actions, and repairs it. STEADY is never restarted."""

from __future__ import annotations

import random

from tests.hosts.chaos.actions import ACTIONS
from tests.hosts.chaos.failover import check_healing
from tests.hosts.chaos.lab import Lab
from tests.hosts.chaos.rounds import NotNow, Round
from tests.hosts.chaos.shapes import Shape

STEADY = "node1"
"""The host whose processes run from the start to the end."""
_FAULT_S = 7
"""This is long enough for both sets to fail over."""
_ON_ANY_HOST = {"unplug": 10, "partition": 2, "drain": 1, "hold": 1, "daemon-reload": 1}
_ON_OTHER_HOSTS = {"power-cut": 2, "reboot": 1, "kill-agent": 1, "kill-or-freeze-raftd": 1}
_WEIGHTS = _ON_ANY_HOST | _ON_OTHER_HOSTS


class _RoundOnOtherHosts(Round):
    def host(self, shape: Shape | None = None) -> str:
        while (node := super().host(shape)) == STEADY:
            continue
        return node


def disturb(lab: Lab, chance: random.Random) -> None:
    (name,) = chance.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
    this = Round(lab, chance) if name in _ON_ANY_HOST else _RoundOnOtherHosts(lab, chance)
    try:
        ACTIONS[name](this)
    except NotNow:
        lab.note(f"no host is suitable for {name}")
    lab.pause(_FAULT_S)
    this.repair()
    check_healing(lab)


def move_work_to_steady_host(lab: Lab, chance: random.Random) -> None:
    """Give STEADY a set or the leadership, so that it has each role often."""
    commands = [f"raftctl units move {shape.unit} {STEADY}" for shape in lab.shapes]
    commands.append(f"raftctl leader transfer {STEADY}")
    lab.type(STEADY, chance.choice(commands))
