"""`ACTIONS`: what is done to the hosts. Each module registers its actions when it is imported.

An action first records in the lab's `Situation` what it breaks, and then does it. Its repair only
removes the fault, or undoes the action's own command. It never helps raftd to recover.
"""

from tests.hosts.chaos.actions import (
    administration,
    automation,
    hardware,
    outages,
    processes,
    standbys,
    troubles,
)
from tests.hosts.chaos.rounds import ACTIONS

__all__ = [
    "ACTIONS",
    "administration",
    "automation",
    "hardware",
    "outages",
    "processes",
    "standbys",
    "troubles",
]
