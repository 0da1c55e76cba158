"""Mutations of what remote clients use: intervals, their own writes, guards, and chosen ids."""

from msgspec.structs import replace

from raftd.api.kv.intervals import Intervals
from raftd.api.kv.own_writes import OwnWrites
from raftd.api.kv.watch_index import WatchIndex
from raftd.api.kv.watches import Watch
from raftd.api.leases import renewer
from raftd.state_machine.kv import compaction, guards, intervals, selecting, transacting
from raftd.state_machine.kv.commands import MAX_CHANGES, MAX_WIDE_CHANGES, LeaseRevoke, Remove
from tests.simulation.mutations import mutation
from tests.simulation.stories import store as stories


@mutation("a stale read does not wait for the writes that its node has answered", "watches")
def remote_write_is_missed(patches):
    patches.set(OwnWrites, "floor", lambda *_: None)


@mutation("a transaction that only reads does not ask the leader", "watches")
def remote_read_is_stale(patches):
    def transact(self, txn, stale=False, **options):
        return original(self, txn, stale=True, **options)

    original = patches.set(Intervals, "transact", transact)


@mutation("a transaction's reads are made in the newest state", "watches")
def remote_results_read_too_late(patches):
    def read(self, wanted, event):
        return original(self, wanted, event if wanted.revision > 0 else None)

    original = patches.set(selecting._Reader, "read", read)


@mutation("a count includes keys that the transaction creates later", "watches")
def remote_count_sees_later_puts(patches):
    patches.set(selecting, "_existed", lambda table: f"{table}.created <= :revision")


@mutation("a comparison looks only at the beginning of its interval", "watches")
def remote_compares_one_key(patches):
    patches.set(transacting, "between", lambda key, _: intervals.between(key, b""))


@mutation("intervals include the keys under raftd/", "watches")
def remote_sees_hidden_keys(patches):
    patches.set(intervals, "VISIBLE", "1")


@mutation("a revision that is gone, or does not exist yet, can be read", "watches")
def remote_reads_any_revision(patches):
    patches.set(compaction, "check", lambda *_: None)


@mutation("new changes are passed on without their previous values", "watches")
def remote_events_lack_previous(patches):
    def pass_on(self, found):
        events = tuple(replace(each, previous=None) for each in found.events)
        original(self, replace(found, events=events))

    original = patches.set(WatchIndex, "pass_on", pass_on)


@mutation("progress is reported before the changes up to there are read", "watches")
def remote_progress_too_early(patches):
    def report(self):
        self._position = max(self._position, self._watches.seen)
        return original(self)

    original = patches.set(Watch, "report", report)


@mutation(
    "a session takes a new lease with its id for its own",
    story=stories.id_of_an_ended_earlier_session,
)
def remote_id_revives_a_session(patches):
    original = patches.set(renewer, "lost_in", lambda answer: original(replace(answer, chosen=())))


def _unguarded(patches, kind):
    def check(*arguments):
        if not any(isinstance(each, kind) for each in arguments):
            original(*arguments)

    original = patches.set(guards, "check", check)


@mutation("a local user's deletion passes no guard", story=stories.others_reach_for_roots_lock)
def unguarded_user(patches):
    patches.set(guards, "concern", lambda _: False)


@mutation("the deletion of an interval passes no guard", story=stories.others_reach_for_roots_lock)
def unguarded_interval(patches):
    _unguarded(patches, Remove)


@mutation("a revocation passes no guard", story=stories.others_reach_for_roots_lock)
def unguarded_revocation(patches):
    _unguarded(patches, LeaseRevoke)


@mutation(
    "the guard looks only at the first keys of a large deletion", story=stories.a_folder_is_deleted
)
def guard_ends_early(patches):
    patches.set(guards, "max_changes", lambda _: MAX_CHANGES)


@mutation(
    "the released transaction deletes as much as the new one", story=stories.a_folder_is_deleted
)
def released_deletion_grows(patches):
    patches.set(transacting, "max_changes", lambda _: MAX_WIDE_CHANGES)
