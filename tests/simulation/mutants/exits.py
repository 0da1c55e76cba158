"""Mutations with which a leader's exit or an outage delays calls, or a false hint does harm."""

from __future__ import annotations

import math

from raftd.node.admin.members import Members
from raftd.node.backoff import Backoff
from raftd.raft import request_vote
from tests.simulation.mutations import mutation
from tests.simulation.stories import exits as stories


@mutation("a leader's exit goes unnoticed", story=stories.calls_wait_for_a_killed_leader)
def exit_hints_are_ignored(patches):
    patches.set(request_vote, "peer_exited", lambda state, now, peer: None)


@mutation("a hint replaces the pre-vote", story=stories.follower_gets_false_hints)
def exit_hint_skips_the_pre_vote(patches):
    patches.set(
        request_vote,
        "peer_exited",
        lambda state, now, peer: request_vote.start_election(state, now),
    )


@mutation(
    "a lost membership change waits for its timeout",
    story=stories.leader_is_killed_before_a_membership_change,
)
def lost_change_outlasts_its_term(patches):
    original = patches.set(
        Members,
        "_find",
        lambda self, change, before, term: original(self, change, before, math.inf),
    )


@mutation("each outage counts as a failure", story=stories.leader_returns_after_each_outage)
def outages_without_a_successor_count(patches):
    original = patches.set(
        Backoff, "leader_elected", lambda self, is_other: original(self, is_other=True)
    )
