"""Mutations of the rule for "safe to stop"."""

from raftd.node.admin.spares import SpareVoters
from raftd.node.commit_history import CommitHistory
from tests.simulation.mutations import mutation


@mutation("every voter that responds counts as a spare")
def spare_despite_any_lag(patches):
    patches.set(SpareVoters, "_why_behind", lambda spares, saved_index: None)


@mutation("a lagging voter counts as a spare unless it needs a snapshot")
def spare_despite_a_backlog(patches):
    patches.set(CommitHistory, "due_index", lambda history, now: 0)
