"""Mutations with which one host that half works holds up the others."""

from __future__ import annotations

import math

import msgspec

from raftd.api.auth import logins
from raftd.api.leases import waiters
from raftd.node.admin import clocks
from raftd.node.admin.leadership import Leadership
from raftd.node.clock import Clock
from raftd.node.lag import Lag
from raftd.node.peers.clones import Clones
from raftd.node.peers.peers import Peers
from raftd.node.requests import lease_times
from raftd.raft import request_vote
from raftd.raft.state import Role, State
from raftd.state_machine.kv.commands import Delete
from raftd.workloads.clocks import Bounds
from tests.simulation.mutations import mutation
from tests.simulation.stories import majority as stories


def _never_leaves_for(patches, reason):
    def why_leave(self):
        found = original(self)
        return None if found == reason else found

    original = patches.set(Leadership, "_transfer_reason", why_leave)


# ---- elections


@mutation("a drained node never campaigns", story=stories.witness_one_entry_ahead)
def witness_abstains(patches):
    may_campaign = State.may_campaign.fget
    patches.set(State, "may_campaign", property(lambda s: may_campaign(s) and not s.is_reluctant))


@mutation("a drained node waits although it is needed", story=stories.witness_one_entry_ahead)
def witness_is_late(patches):
    patches.set(request_vote, "_campaign_as_fallback", lambda state, now: None)


@mutation("a drained node campaigns like any other", story=stories.witness_waits_its_turn)
def witness_is_eager(patches):
    def reset(self, now):
        self.election_deadline = now + self.random.uniform(*self.settings.election_timeout)

    patches.set(State, "reset_election_deadline", reset)


@mutation("a drained leader does not hand over", story=stories.witness_a_snapshot_ahead)
def witness_stays(patches):
    _never_leaves_for(patches, "priority")


@mutation("no pre-candidate gives way", story=stories.timers_end_together)
def no_tie_break(patches):
    patches.set(request_vote, "_yield_to_rival", lambda state, now, rival, request: None)


@mutation("a pre-candidate gives way again and again", story=stories.rival_that_cannot_win)
def tie_break_without_end(patches):
    def give_way(state, now, rival, request):
        state.yielded_term = -1
        original(state, now, rival, request)

    original = patches.set(request_vote, "_yield_to_rival", give_way)


# ---- leaders


@mutation("a leader stays although nobody can call it", story=stories.leader_takes_no_calls)
def unreachable_leader_stays(patches):
    _never_leaves_for(patches, "unreachable")


@mutation("a leader stays although it cannot apply", story=stories.leader_cannot_apply)
def stuck_leader_stays(patches):
    _never_leaves_for(patches, "stuck")


@mutation(
    "a successor need not be able to call",
    story=stories.preferred_node_makes_no_calls_after_its_probes,
)
def mute_successor(patches):
    patches.set(Leadership, "_callers", lambda self: set(self._state.peers))


# ---- locks and leases


@mutation("a node that cannot apply renews its waiters", story=stories.waiter_with_a_full_disk)
def stuck_waiters_stay(patches):
    patches.set(waiters, "may_be_stuck", lambda node, session: False)


@mutation("only a known problem makes a node stuck", story=stories.waiter_gets_no_entries)
def lag_needs_a_cause(patches):
    def look(self):
        self._awaited = 0
        original(self)

    original = patches.set(Lag, "_poll", look)


@mutation("a resumed holder is taken for a waiter", story=stories.restart_with_a_differing_state)
def stuck_holders_go(patches):
    patches.set(waiters, "_waits", lambda session, claims: True)


@mutation("a waiter is renewed by resuming", story=stories.restart_with_a_differing_state)
def resuming_renews_a_waiter(patches):
    def waits(session, claims):
        return session.wants_lock and original(session, claims)

    original = patches.set(waiters, "_waits", waits)


@mutation("ages are written once a minute", story=stories.long_lease_and_short_terms)
def ages_too_late(patches):
    def ages(self, now):
        return original(self, now) if now - self._aged >= lease_times.AGE_INTERVAL else []

    original = patches.set(lease_times.LeaseTimes, "ages", ages)


# ---- clocks


@mutation("the leader trims by its own clock", story=stories.leader_in_the_future)
def trims_by_one_clock(patches):
    patches.set(Clock, "reached", Clock.now)


@mutation("entries have the leader's own time", story=stories.leader_in_the_past)
def stamps_by_one_clock(patches):
    patches.set(Clock, "now", lambda self: self._own())


@mutation("only leaders compare clocks", story=stories.first_entry_of_a_leader_in_the_past)
def first_comparison_comes_late(patches):
    patches.set(clocks, "_needs_the_time", lambda core: core.state.role is Role.LEADER)


@mutation("logins use the node's own clock", story=stories.logins_and_a_leader_in_the_past)
def logins_by_one_clock(patches):
    patches.set(Clock, "bounds", lambda self: Bounds(self._own(), self._own()))


@mutation("a follower never compares clocks", story=stories.logins_and_a_follower_in_the_past)
def followers_do_not_compare(patches):
    async def refresh_clock(self):
        pass

    patches.set(logins.Logins, "_refresh_clock", refresh_clock)


@mutation("a node sweeps by its own clock", story=stories.logins_and_a_follower_in_the_future)
def sweeps_by_one_clock(patches):
    def correction(self, key, value):
        expires = msgspec.json.decode(value, type=logins.Login).expires
        return Delete(key) if expires <= self._clock._own() else None

    patches.set(logins.Logins, "_correction", correction)


@mutation("a jump of all clocks is not noticed", story=stories.logins_and_a_leader_in_the_future)
def jumps_go_unnoticed(patches):
    patches.set(Clock, "has_jumped", False)


@mutation("a token expires by the later clock", story=stories.logins_with_two_clocks_one_ahead)
def expires_by_the_later_clock(patches):
    patches.set(logins.Logins, "_has_expired", lambda self, login: self._seconds_left(login) <= 0)


@mutation("a token begins by the earlier clock", story=stories.logins_with_two_clocks_one_behind)
def begins_by_the_earlier_clock(patches):
    def starting_now(self, client, stamp):
        return logins.Login(client, stamp, int(self._clock.bounds().earliest) + logins.LIFETIME)

    patches.set(logins.Logins, "_starting_now", starting_now)


@mutation("a token keeps a wrong expiry", story=stories.logins_with_two_clocks_one_ahead)
def wrong_expiry_stays(patches):
    patches.set(logins, "_LONGEST", math.inf)


# ---- clones


@mutation("a starting node does not wait for an answer", story=stories.clone_of_the_leader)
def clone_does_not_wait(patches):
    patches.set(Clones, "may_call", lambda self, peer: True)


@mutation("to ask admits the sender", story=stories.clone_of_the_leader)
def asking_admits(patches):
    async def answer(self, envelope, origin):
        await self._admit(envelope, envelope.sender, math.inf)
        return await original(self, envelope, origin)

    original = patches.set(Peers, "_answer_unadmitted", answer)


@mutation("one answer is enough", story=stories.clone_and_a_member_that_reaches_no_original)
def clone_believes_the_first_answer(patches):
    async def run(self):
        self._has_waited.set()
        await original(self)

    original = patches.set(Clones, "run", run)
