"""Mutations of direct leases (raftd.node.sessions). Each leaves out one rule.

tests/simulation/model/renewals.pml has three more omissions, which cause no violation here because
the daemon has a second protection:

* NAMES_ONLY: the members refuse all messages of a removed node, also if its name is reused.
* SNAPSHOT_UNAPPLIED: a leader asks only when its own notes, which have the grace, are late.
* NO_READ_BELOW_LEVEL: there is no separate code for it; see `voter-without-a-first-read`.
"""

from msgspec.structs import replace

from raftd.api.leases import leases as api
from raftd.api.leases.renewer import SessionRenewer
from raftd.node.admin.members import Members
from raftd.node.lag import Lag
from raftd.node.peers.peers import Peers
from raftd.node.requests import lease_times
from raftd.node.requests.lease_times import LeaseTimes
from raftd.node.requests.leases import Leases
from raftd.node.sessions import expiry, renewals, voter
from raftd.node.sessions.ballot import Ballot
from raftd.node.sessions.expiry import Expiry
from raftd.node.sessions.read_relay import ReadRelay
from raftd.node.sessions.renewals import Renewals
from raftd.node.sessions.voter import Voter
from raftd.state_machine.kv.commands import LeaseExpire
from tests.simulation.mutations import mutation
from tests.simulation.stories import holders
from tests.simulation.stories import sessions as stories

# ---- the leader


@mutation("the leader does not ask the other voters", story=stories.renewal_after_the_grace)
def leader_expires_alone(patches):
    patches.set(expiry, "_is_overdue", lambda ballot, position, lease: True)


@mutation("the first question is left out", story=holders.holder_without_a_link_to_the_leader)
def close_without_a_question(patches):
    patches.edit(Expiry, "_poll", 'await self._overdue("ask", still_open)', "still_open")


@mutation("the second question is left out", story=stories.renewal_before_the_close)
def end_without_a_question(patches):
    patches.edit(Expiry, "_poll", 'await self._overdue("refuse", closed)', "closed")


@mutation("voters refuse in memory, and no entry closes", story=stories.renewal_before_the_close)
def end_without_a_close(patches):
    _ask_again_immediately(patches, appends=False)


@mutation("the leader does not wait for the close", story=stories.renewal_before_the_close)
def close_is_not_committed(patches):
    _ask_again_immediately(patches, appends=True)


def _ask_again_immediately(patches, *, appends):
    async def commit(self, command):
        if not isinstance(command, LeaseExpire):
            return await original(self, command)
        if appends:
            self._append(command)
        leases = self._voter.leases
        leases |= {id_: replace(leases[id_], closed="overdue") for id_ in command.ids}
        return None

    original = patches.set(Expiry, "_commit", commit)


@mutation("a voter's clock may not be faster than the holder's", story=stories.fast_voters)
def voters_have_no_margin(patches):
    patches.set(expiry, "SLEWED_CLOCK_ERROR", 0)


@mutation("the leader counts direct leases like others", story=stories.renewal_after_the_grace)
def leader_counts_direct_leases(patches):
    patches.edit(LeaseTimes, "learn", " if not lease.direct", "")


@mutation(
    "the leader answers a keep-alive for a direct lease without the voters",
    story=stories.explicit_keep_alive_of_a_session,
)
def leader_renews_direct_leases(patches):
    patches.edit(Leases, "_renew_from_state", "if lease.direct", "if False")


@mutation("the founding lease has no grace", story=stories.restore_after_the_longest_promise)
def founding_lease_without_grace(patches):
    patches.edit(lease_times, "founding_wait", " + GRACE", "")


# ---- slewed clocks


@mutation("the voters allow for a clock error of only 1 %", "slewed")
def slew_ignored_by_voters(patches):
    patches.set(expiry, "SLEWED_CLOCK_ERROR", 0.01)


@mutation("the grace period allows for a clock error of only 1 %", story=stories.slewed_holder)
def slew_ignored_in_the_grace(patches):
    patches.set(voter, "_GRACE", voter.GRACE * 1.01)


@mutation("a lease that the leader renews is promised for a whole TTL", story=stories.slewed_holder)
def slew_ignored_in_until(patches):
    patches.set(lease_times, "MAX_SLEW", 0)


@mutation("the founding lease allows for 1 %", story=stories.restore_after_the_longest_promise)
def slew_ignored_after_a_restore(patches):
    patches.set(lease_times, "SLEWED_CLOCK_ERROR", 0.01)


# ---- a voter


@mutation("a lease that was never renewed is overdue", story=stories.direct_lease_never_renewed)
def no_wait_after_the_grant(patches):
    patches.edit(Voter, "_learn", "get(id_, now)", "get(id_, now - 100)")


@mutation("a later renewal cancels the grace period", story=stories.renewal_after_the_grace)
def renewal_cancels_the_grace(patches):
    patches.edit(Voter, "_renew", "max(self._renewed.get(id_, time), time)", "time")


@mutation("the grace period has no margin for a fast clock", story=stories.slewed_holder)
def grace_has_no_margin(patches):
    patches.set(voter, "_GRACE", voter.GRACE)


@mutation("a voter renews after the second question", story=stories.majority_lacks_the_close)
def voter_does_not_refuse(patches):
    patches.edit(Voter, "handle", 'request.action == "refuse"', "False")


@mutation("a voter ignores the close in its state", story=stories.restart_between_close_and_end)
def voter_ignores_the_close(patches):
    patches.edit(Voter, "_why_lost", "if lease and lease.closed", "if False")


@mutation("a voter refuses an unknown lease", story=holders.holder_without_a_link_to_the_leader)
def unknown_lease_is_gone(patches):
    patches.edit(Voter, "_why_lost", " and id_ <= self._index", "")


@mutation("a restarted voter answers from its old state", story=stories.majority_lacks_the_close)
def voter_without_a_first_read(patches):
    patches.edit(Voter, "_start", "stale=False", "stale=True")


@mutation("no read index is relayed", story=holders.restarted_voter_makes_no_calls)
def no_relayed_read(patches):
    patches.edit(ReadRelay, "_relay", "read.index is not None", "False")


@mutation("a relayed read counts after another restart", story=stories.relayed_read_arrives_late)
def relayed_read_of_any_incarnation(patches):
    own = "self._core.disk.identity.incarnation"
    patches.edit(Voter, "_take_relayed_read", own, "read.incarnation")


@mutation("a voter answers before it applies a relayed read", story=stories.relayed_read_is_ahead)
def relayed_read_is_not_awaited(patches):
    patches.edit(Voter, "_take_relayed_read", "read.index", "0")


@mutation("a node relays its own applied index", story=stories.relayed_read_is_ahead)
def relay_without_a_read(patches):
    patches.edit(ReadRelay, "_relay", ", read.index)", ", self._applier.applied_index)")


@mutation("a clone answers from the copied state", story=stories.clone_of_a_holder)
def clone_without_a_first_read(patches):
    voter_without_a_first_read(patches)


@mutation("renewals do not wait for the check for clones", story=stories.clone_of_a_holder)
def clone_renews(patches):
    exempt = "not (self.clones.may_call(peer) or isinstance(message, SessionsRequest))"
    patches.edit(Peers, "call", "not self.clones.may_call(peer)", exempt)


@mutation("after a restart, all leases are overdue", story=stories.voter_forgets_the_grace)
def no_wait_after_a_start(patches):
    _after_a_start(patches, -100)


@mutation("a restarted voter waits only for the TTL", story=stories.voter_forgets_the_grace)
def no_grace_after_a_start(patches):
    _after_a_start(patches, 0)


def _after_a_start(patches, seconds):
    patches.edit(
        Voter,
        "_finish_start",
        "self._renew({*self.leases}, trio.current_time() + _GRACE)",
        f"self._renewed = dict.fromkeys(self.leases, trio.current_time() + {seconds})",
    )


# ---- changes of voters


@mutation("a voter answers despite an unapplied change", story=stories.former_voter_cannot_apply)
def voter_ignores_its_log(patches):
    patches.edit(Voter, "_is_settled", "voters == self._voters", "True")


@mutation("responses count whichever voters they list", story=stories.former_voter_knows_the_change)
def responses_of_any_voters(patches):
    first = "next(iter(self._responses), response.voters)"
    patches.edit(Ballot, "_take", "setdefault(response.voters,", f"setdefault({first},")


@mutation("a change of voters does not delay an expiry", story=stories.new_voters_miss_the_grace)
def no_wait_after_a_change(patches):
    patches.edit(Voter, "_learn", "self._renew({*self.leases}, now + _GRACE)", "pass")


@mutation("new voters wait only for the TTL", story=stories.new_voters_miss_the_grace)
def no_grace_after_a_change(patches):
    patches.edit(Voter, "_learn", "now + _GRACE", "now")


@mutation("only leases known before get the grace", story=stories.grant_and_change_in_one_read)
def no_grace_for_unseen_leases(patches):
    known_before = "{id_ for id_ in self.leases if id_ <= before}, now"
    patches.edit(Voter, "_learn", "{*self.leases}, now", known_before)


@mutation("a snapshot with the same voters is no change", story=stories.snapshots_hide_a_change)
def snapshot_is_no_change(patches):
    patches.edit(Voter, "_learn", "may_hide_change or ", "")


# ---- the holder's node


@mutation("a direct session counts from the responses", story=stories.slow_voters)
def direct_session_counts_from_the_answer(patches):
    late = "lost = lost_in(await answer); await self._notify(ids, self.boot_clock(), 0, lost)"
    told = "await self._notify(ids, sent, GRACE if has_grace else 0, lost_in(await answer))"
    patches.edit(SessionRenewer, "_keep_alive", told, late)


@mutation("a resumed direct session counts from the responses", story=stories.slow_voters)
def resumption_counts_from_the_answer(patches):
    patches.edit(api.Leases, "_renew", "since(sent", "since(self._renewer.boot_clock()")


@mutation("a second response counts as another voter", story=stories.minority_responds_twice)
def duplicate_counts_as_a_voter(patches):
    names = "(name, *dict(response.voters[0]))"
    unused = f"next((x for x in {names} if x not in self._responses[response.voters]), name)"
    patches.edit(Ballot, "_take", "[name] = response", f"[{unused}] = response")


@mutation("a refusal counts as a renewal", story=stories.majority_lacks_the_close)
def refusal_is_ignored(patches):
    patches.edit(Ballot, "_take", "self.lost |= response.lost", "pass")


@mutation(
    "the voters also renew ordinary leases", story=stories.ordinary_session_beside_a_direct_one
)
def voters_renew_all_sessions(patches):
    patches.edit(SessionRenewer, "_keep_alive", "sessions[0].is_direct", "True")


@mutation("a node that hears no responses keeps renewing", story=holders.deaf_holder)
def deaf_node_renews(patches):
    patches.set(renewals, "UNANSWERED_LIMIT", 1000)


@mutation(
    "only the leader tells that a node lags", story=holders.waiter_without_a_link_to_the_leader
)
def lag_ignores_the_voters(patches):
    patches.set(Lag, "saw_applied", lambda self, index: None)


# ---- revocation


@mutation("a lagging voter asks nobody", story=holders.revocation_that_a_majority_cannot_apply)
def lagging_voter_does_not_ask(patches):
    patches.edit(Renewals, "run", "sorted(self.voter.ids)", "[]")


@mutation(
    "a lagging voter asks only about the leases in its state",
    story=holders.revocation_that_a_majority_cannot_apply,
)
def lagging_voter_asks_about_known_leases(patches):
    patches.edit(Renewals, "run", "self.voter.ids", "self.voter.leases")


@mutation("a lagging voter asks no learner", story=holders.revocation_that_only_a_learner_applies)
def lagging_voter_asks_only_voters(patches):
    patches.edit(Renewals, "_ask_for_losses", "configuration.members", "configuration.voters")


@mutation(
    "a restarted node tells nothing before its first read",
    story=holders.revocation_known_only_to_a_restarted_node,
)
def losses_wait_for_the_first_read(patches):
    patches.edit(Voter, "handle", 'request.action != "list" and ', "")


# ---- planned pauses


@mutation("a node stops without the grace period", story=holders.holders_node_restarts)
def stop_without_grace(patches):
    patches.edit(SessionRenewer, "keep_all", "self._graced_until = math.inf", "pass")


@mutation("a voter does not announce its stop", story=holders.both_other_voters_restart)
def stop_is_not_announced(patches):
    patches.edit(
        api.Leases, "keep_before_stopping", "self._node.renewals.announce", "trio.sleep, 0"
    )


@mutation("a change of voters is not announced", story=holders.leader_dies_in_a_change_of_voters)
def change_is_not_announced(patches):
    patches.edit(Members, "_here", "await self._voter_changes.announce()", "pass")


@mutation(
    "a restarted node renews only after a save", story=holders.holder_restarts_while_disks_hang
)
def renewal_waits_for_a_disk(patches):
    patches.edit(Peers, "_check_and_answer", "ReportRequest | SessionsRequest", "ReportRequest")


@mutation(
    "a restarted voter's responses count only after a save",
    story=holders.voter_restarts_while_the_holders_disk_hangs,
)
def response_waits_for_a_disk(patches):
    patches.edit(Peers, "_check_answer", "ReportResponse | SessionsResponse", "ReportResponse")
