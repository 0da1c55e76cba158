"""Mutations of the rules that start and end a grace period. See sessions.py."""

import math

from raftd.node.admin import members
from raftd.node.algorithm import Algorithm
from raftd.node.sessions import evidence, expiry, voter_changes
from raftd.node.sessions.ballot import Ballot
from raftd.node.sessions.evidence import Evidence
from raftd.node.sessions.expiry import Expiry
from raftd.node.sessions.voter import Voter
from raftd.node.sessions.voter_changes import VoterChanges
from raftd.raft import membership
from tests.simulation.mutations import mutation
from tests.simulation.stories import crashes, grace, sessions

# ---- final ages


@mutation("nobody remembers a final age", story=crashes.follower_keeps_crashing)
def final_age_is_forgotten(patches):
    patches.set(Evidence, "final_age_ms", lambda *_: None)


@mutation("one voter's age is final", story=crashes.grace_just_before_the_close)
def final_age_of_one_voter(patches):
    patches.edit(Ballot, "age_ms", "next(filter(is_reached, ages_ms))", "ages_ms[0]")


@mutation("a final age leaves out the grace period", story=crashes.grace_just_before_the_close)
def final_age_without_grace(patches):
    patches.edit(Evidence, "record", "now - age_ms", "now - max(0, age_ms)")


@mutation("an age from before the close is final", story=crashes.grace_just_before_the_close)
def final_age_of_an_open_lease(patches):
    patches.edit(Evidence, "record", "in request.final_ages_ms", "in request.silences_ms")


@mutation("only the leader remembers", story=crashes.leader_keeps_crashing)
def evidence_stays_with_the_leader(patches):
    only_leader = "self._state.leader == self._state.name and self.evidence.record"
    patches.edit(Voter, "handle", "self.evidence.record", only_leader)


# ---- silences


@mutation("nobody remembers a silence", story=crashes.follower_keeps_crashing)
def silence_is_forgotten(patches):
    patches.set(Evidence, "silence_ms", lambda *_: 0)


@mutation("only overdue leases are watched", story=crashes.voter_crashes_just_before_each_expiry)
def silence_begins_too_late(patches):
    patches.set(expiry, "late", expiry.limit)


@mutation("a punctual holder counts as silent", story=crashes.crashing_voter_forgets_the_grace)
def silence_begins_too_early(patches):
    patches.edit(Expiry, "_until_close", "late(lease) * 1000", "0")


@mutation("a silence of one TTL closes a lease", story=crashes.crashing_voter_forgets_the_grace)
def silence_without_grace(patches):
    patches.edit(Expiry, "_until_close", " + GRACE", "")


@mutation("the time before a start is silence", story=crashes.crashing_voter_forgets_the_grace)
def silence_before_the_start(patches):
    patches.edit(Voter, "_with_ages", "now - self._started_at", "1000")


@mutation("a restarted voter hides its renewals", story=crashes.holder_renews_at_a_crashing_voter)
def silence_despite_renewals(patches):
    patches.edit(Voter, "_renew", "id_ in self._heard", "False")


@mutation("the end of a silence is not passed on", story=crashes.silence_ends_at_the_leader)
def silence_is_never_withdrawn(patches):
    patches.edit(Expiry, "_until_late", "lease.id in self._voter.evidence.silences", "False")


@mutation("a partition counts as silence", story=crashes.silence_before_a_partition)
def silence_across_a_partition(patches):
    patches.set(evidence, "MAX_GAP", math.inf)


# ---- snapshots and promotions


@mutation("a node's own snapshot starts a grace period", story=grace.own_snapshot_before_a_failover)
def own_snapshot_is_a_change(patches):
    patches.edit(Algorithm, "snapshot_taken", "{end: since}", "{}")


@mutation("a node's own snapshot never hides a change", story=sessions.snapshots_hide_a_change)
def own_snapshot_is_no_change(patches):
    patches.edit(Algorithm, "snapshot_taken", "since = index", "pass")


@mutation("a promotion is not announced", story=grace.late_promotion_on_slow_disks)
def promotion_is_not_announced(patches):
    patches.set(VoterChanges, "_may_proceed", lambda self: True)


@mutation("only the first step is announced", story=grace.promotion_outlasts_a_grace_period)
def promotion_is_announced_once(patches):
    patches.edit(membership, "advance_membership_change", "if may_proceed()", "if True")


@mutation("an announcement meets refusing voters", story=grace.promotion_outlasts_a_grace_period)
def promotion_is_announced_in_vain(patches):
    patches.set(voter_changes, "READY_TIMEOUT", 0)


@mutation("a planned promotion starts a grace period", story=grace.learner_that_never_catches_up)
def promotion_is_announced_early(patches):
    patches.set(members, "_removes_voter", lambda *_: True)
