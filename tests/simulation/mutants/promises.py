"""Mutations of the rules by which a follower needs only one round trip."""

import msgspec

from raftd.node.requests.batches import ForwardBatches
from raftd.node.requests.forwarding import Forwarding
from raftd.node.requests.leases import Leases
from raftd.raft import overlap, promises, read_index
from tests.simulation.mutations import mutation
from tests.simulation.stories import promises as stories

EARLY = stories.follower_answers_before_the_leader_knows


@mutation("a leader promises what it has not saved", story=stories.leader_saves_last)
def promise_before_the_save(patches):
    def expect(state, peer):
        state.progress[peer].promised = state.promised_index = state.log.last_index
        return original(state, peer)

    original = patches.set(promises, "expect", expect)


@mutation("a leader and any follower count as a majority", story=stories.two_of_five)
def promise_without_a_majority(patches):
    patches.set(promises, "may_give", lambda state, peer: peer in state.progress)


@mutation("a follower commits what it has not saved", story=stories.follower_saves_last)
def promise_is_a_commit(patches):
    def follow(state):
        state.commit_index = max(state.commit_index, min(state.promise[1], state.log.last_index))

    patches.set(promises, "follow", follow)


@mutation("a promise commits an entry of another term", story=stories.promise_meets_an_old_entry)
def promise_for_any_entry(patches):
    def follow(state):
        state.commit_index = max(state.commit_index, min(state.promise[1], state.persisted_index))

    patches.set(promises, "follow", follow)


@mutation("a read index ignores promises", story=EARLY)
def no_read_rule(patches):
    patches.set(read_index, "_final_index", lambda state, read: read.index)


@mutation("a report from before a read counts for it", story=EARLY)
def earlier_report_counts(patches):
    patches.set(promises, "is_accounted_for", lambda state, read: True)


@mutation("a witness does not say what it has saved", story=stories.witness_is_ahead_of_the_leader)
def witness_without_a_report(patches):
    def ask(state, ticket, witness, needs_index):
        original(state, ticket, msgspec.structs.replace(witness, saved_index=0), needs_index)

    original = patches.set(read_index, "ask", ask)


@mutation("a follower reports its commit index", story=stories.follower_forgets_its_commit)
def commit_index_is_reported(patches):
    patches.set(promises, "report", lambda state: state.commit_index)


@mutation("a read waits for every promised entry", story=stories.reads_while_no_follower_can_save)
def read_waits_for_a_promise(patches):
    patches.set(read_index, "_final_index", lambda state, read: max(read.index, read.promised))


@mutation("a witness of any term counts", story=stories.old_leader_is_asked_by_a_newer_follower)
def witness_of_another_term(patches):
    patches.set(read_index, "_counts", lambda state, witness: witness.name in state.progress)


@mutation("a witness alone confirms a read", story=stories.two_of_five)
def witness_is_a_majority(patches):
    original = patches.set(
        read_index, "_acknowledged", lambda state, read: read.witness or original(state, read)
    )


@mutation("a keep-alive ignores promises", story=stories.leases_change_before_the_leader_knows)
def keep_alive_without_the_read_rule(patches):
    def ask(self, request, sender, *, needs_index):
        return original(self, request, sender, needs_index=False)

    original = patches.set(Leases, "_ask_majority", ask)


@mutation("a follower relies on its own disk", story=stories.asked_follower_cannot_save)
def results_are_never_asked_for(patches):
    patches.set(ForwardBatches, "_poll", lambda self: None)


@mutation("a batch enters the log before an earlier one", story=stories.batch_overtakes_another)
def predecessor_is_ignored(patches):
    def handle(self, name, request):
        return original(self, name, msgspec.structs.replace(request, after=0))

    original = patches.set(Forwarding, "handle", handle)


@mutation("a batch waits for one that was given up", story=stories.batch_is_given_up)
def predecessor_for_ever(patches):
    patches.set(ForwardBatches, "_predecessor", lambda self, batch: batch.number - 1)


@mutation("there is one round at a time", story=stories.one_round_trip)
def rounds_do_not_overlap(patches):
    patches.set(overlap, "may_start", lambda rounds, waiting, age: False)
