"""What must be true of members that change (tests.raftd.raft.invariants_membership)."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

from tests.raftd.raft import invariants_membership as properties
from tests.raftd.raft.history import InvariantViolated
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process


class _Known:
    """What tests.raftd.raft.invariants_membership wants to know of the past."""

    def __init__(self, commit_index: int) -> None:
        self.commit_index = commit_index


def check_changed(process: Process, old: int, commit_index: int) -> None:
    """The configurations in its log behind index `old` are new: did they come about in order?"""
    state = process.state
    try:
        for (_, before), (index, after) in pairwise(state.configurations):
            if index > old:
                properties.orderly_change(state, before, index, after)
        properties.one_change_at_a_time(state, _Known(commit_index))  # type: ignore[arg-type]
    except InvariantViolated as violated:
        raise Violation(violated.name, violated.text) from violated


def check_standing(process: Process) -> None:
    """Who must not lead does not try to."""
    try:
        properties.voters_only_campaign(process.state)
        properties.a_leader_that_must_go(process.state)
    except InvariantViolated as violated:
        raise Violation(violated.name, violated.text) from violated
