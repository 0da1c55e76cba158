"""Mutations of the rules by which a busy leader prefers some followers."""

from raftd.raft import append_entries, pacing, read_index
from tests.simulation.mutations import mutation
from tests.simulation.stories import pacing as stories


@mutation("held entries wait for the next heartbeat", story=stories.preferred_follower_freezes)
def no_timer_for_held_entries(patches):
    def may_send(state, *arguments):
        deadline = state.pacing.deadline
        is_due = original(state, *arguments)
        state.pacing.deadline = deadline
        return is_due

    original = patches.set(pacing, "may_send", may_send)


@mutation("a frozen follower stays preferred", story=stories.preferred_follower_freezes_in_a_read)
def preferred_for_ever(patches):
    original = patches.set(
        pacing, "prefer", lambda state, before, answered: before or original(state, (), answered)
    )


@mutation("a follower with readers gets batches, too", story=stories.readers_on_all_followers)
def nobody_is_hurried(patches):
    patches.set(pacing, "HURRY", 0.0)


@mutation("a follower that was spared counts as if it had the entries")
def held_entries_count(patches):
    def match_index(state, name):
        is_spared = state.pacing.for_entries and name not in state.pacing.for_entries
        return original(state, state.name if is_spared else name)

    original = patches.set(append_entries, "_match_index", match_index)


@mutation("a preferred follower's earlier answer confirms a read", story=stories.busy_leader_sleeps)
def preferred_follower_is_not_asked(patches):
    original = patches.set(
        read_index,
        "_acknowledged",
        lambda state, read: bool(state.pacing.for_reads) or original(state, read),
    )
