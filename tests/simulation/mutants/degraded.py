"""Mutations with which a degraded leader stays, leadership flaps, or the status hides an outage."""

from __future__ import annotations

import math

from raftd.node import backoff
from raftd.node.admin import degradation, speeds, status
from raftd.node.admin.degradation import Degradation
from raftd.node.admin.leadership import Leadership
from raftd.node.admin.speeds import Speeds
from raftd.node.admin.write_test import WriteTest
from raftd.node.algorithm import Algorithm
from raftd.node.backoff import Backoff
from raftd.node.health import Health
from raftd.node.lag import Lag
from raftd.node.peers import exchange, peers
from raftd.node.peers.admission import Admission
from raftd.node.requests import forwarding
from tests.simulation.mutations import mutation
from tests.simulation.stories import degraded as stories

# ---- a degraded leader stays


@mutation("a leader stays although it cannot commit", story=stories.leader_cannot_commit)
def stalled_leader_stays(patches):
    patches.set(Degradation, "_resign_if_stalled", lambda self, found: False)


@mutation("the followers' complaints are ignored", story=stories.leader_with_a_slow_uplink)
def complaints_are_ignored(patches):
    def suspect(self, source):
        if not self._state.has(source):
            original(self, source)

    original = patches.set(Degradation, "suspect", suspect)


@mutation("late writes are no cause for complaint", story=stories.leader_receives_no_large_messages)
def late_writes_are_ignored(patches):
    patches.set(Health, "write_is_late", lambda self, now: None)


@mutation("probes are small", story=stories.leader_receives_no_large_messages)
def small_probes(patches):
    patches.set(speeds, "PROBE_BYTES", 100)


@mutation("the leader's own disk does not count", story=stories.leader_with_a_slow_disk)
def slow_disk_is_ignored(patches):
    patches.set(Degradation, "_has_slow_disk", False)


@mutation("a leader with a hung disk stays", story=stories.leader_with_a_hung_disk)
def hung_leader_stays(patches):
    async def stay(self):
        pass

    patches.set(Degradation, "_resign_if_hung", stay)


@mutation("a silent voter counts as hung", story=stories.hung_leader_cannot_reach_a_voter)
def hung_leader_needs_all_reports(patches):
    async def hung_voters(self):
        reports = await degradation.poll(self._peers, self._voters, 0.5)
        return await original(self) | {*self._voters} - {*reports}

    original = patches.set(Degradation, "_hung_voters", hung_voters)


@mutation("a call waits for the caller's disk", story=stories.call_waits_for_a_hung_disk)
def call_outlasts_its_timeout(patches):
    async def remember(self, envelope, deadline):
        await original(self, envelope, deadline + 1000)

    original = patches.set(Admission, "remember", remember)


@mutation("a report waits for its asker to be saved", story=stories.hung_disk_and_a_restarted_asker)
def no_report_for_an_unsaved_sender(patches):
    patches.set(peers, "ReportRequest", type("NoReport", (), {}))


@mutation("only the log's disk can hang", story=stories.hung_disk_and_a_restarted_asker)
def hung_identity_write_is_not_reported(patches):
    patches.set(Health, "is_identity_stalled", False)


@mutation("lost terms are no failure", story=stories.leader_keeps_losing_its_quorum)
def lost_terms_do_not_count(patches):
    patches.set(Backoff, "lost_leadership", lambda self: None)


@mutation(
    "a slow leader that loses its quorum may return", story=stories.slow_leader_loses_its_quorum
)
def slowness_is_forgotten_with_the_term(patches):
    patches.set(
        Degradation, "_lost_leadership", lambda self: self._health.backoff.lost_leadership()
    )


# ---- it comes back too early, or never


@mutation("only the last few saves count", story=stories.preferred_node_has_an_erratic_disk)
def lucky_disk_is_quick(patches):
    patches.set(Health, "expected_save_s", Health.typical_save_s)


@mutation("a failed leader campaigns too soon", story=stories.first_election_after_a_stall_fails)
def no_abstention(patches):
    patches.set(Algorithm, "abstain", lambda self, seconds: None)


@mutation("a failed leader abstains permanently", story=stories.only_electable_node_backs_off)
def endless_abstention(patches):
    original = patches.set(Algorithm, "abstain", lambda self, seconds: original(self, 100.0))


@mutation("the back-off does not double", story=stories.back_off_doubles_and_expires)
def constant_back_off(patches):
    patches.set(backoff, "MAX_DOUBLINGS", 0)


@mutation("a back-off outlasts a transfer", story=stories.transfer_ends_a_back_off)
def back_off_outlasts_a_transfer(patches):
    patches.set(Backoff, "end", lambda self: None)


@mutation("priority hands leadership to a slow node", story=stories.preferred_node_is_slow)
def priority_ignores_speed(patches):
    async def everybody(self, voters):
        return set(voters)

    patches.set(Leadership, "_fast_enough", everybody)


# ---- a leader steps down in vain


@mutation("a slow leader leaves for an equally slow voter", story=stories.all_uplinks_are_slow)
def any_voter_is_better(patches):
    patches.set(degradation, "FACTOR", 0.5)


@mutation("a leader resigns although all disks hang", story=stories.all_disks_hang)
def hung_leader_always_resigns(patches):
    async def resign(self):
        self._core.raft.set_may_lead(False)

    patches.set(Degradation, "_resign_if_hung", resign)


@mutation("a short delay is enough", story=stories.short_delays)
def slowness_need_not_last(patches):
    patches.set(degradation, "SUSTAINED", 0.5)


@mutation("a busy leader counts as degraded", story=stories.busy_leader)
def backlog_is_ignored(patches):
    patches.set(Degradation, "_backlog", 0)


@mutation("a successor needs no majority", story=stories.leader_is_needed_for_the_quorum)
def stalled_leader_counts_itself(patches):
    def commit_time(self, leader, **options):
        return original(self, leader, **options | {"without": ""})

    original = patches.set(Speeds, "commit_time", commit_time)


# ---- the status


@mutation("answered heartbeats mean writable", story=stories.disks_of_all_followers_hang)
def heartbeats_mean_writable(patches):
    patches.set(Lag, "_check_commits", lambda self: None)


@mutation("a node's own failed writes do not count", story=stories.writes_of_one_node_fail)
def failed_writes_are_ignored(patches):
    patches.set(WriteTest, "failing_s", 0.0)


@mutation("an outage ends only with a client's write", story=stories.writes_of_one_node_fail)
def no_write_test(patches):
    patches.set(WriteTest, "start", lambda self: None)


@mutation("another node's leader suffices", story=stories.idle_node_does_not_hear_the_leader)
def leaderless_node_is_writable(patches):
    patches.set(status, "OUTAGE_S", math.inf)


@mutation("forwarded writes wait for a hung disk", story=stories.disk_hangs_under_load)
def forwards_occupy_all_receivers(patches):
    patches.set(forwarding._Batch, "dismiss", lambda self: None)


@mutation("heartbeats wait for a hung disk", story=stories.disk_hangs_under_load)
def heartbeats_occupy_all_receivers(patches):
    patches.set(exchange.Exchange, "_timeout_for", lambda self, request: 20.0)
