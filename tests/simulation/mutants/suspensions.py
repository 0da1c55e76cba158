"""Mutations of the confirmation of a suspended holder's locks, and of its head start."""

from raftd.api.leases import confirmation
from raftd.api.leases.leases import Leases
from raftd.node.sessions import expiry
from raftd.node.sessions.expiry import Expiry
from tests.simulation.mutations import mutation
from tests.simulation.stories import suspensions as stories


@mutation("a lock is confirmed from an old state", story=stories.key_deleted_during_a_suspension)
def confirmation_without_catching_up(patches):
    patches.edit(Leases, "renew_and_catch_up", "self._node.lag.others_applied", "0")


@mutation("a renewal confirms a lock", story=stories.lease_revoked_during_a_suspension)
def confirmation_without_a_key(patches):
    patches.edit(confirmation, "_check_claim", "raise LeaseLost(lease, KEY_DELETED)", "return")


@mutation("a lock is confirmed with a new token", story=stories.key_replaced_during_a_suspension)
def confirmation_without_a_token(patches):
    patches.edit(confirmation, "_check_claim", "token not in {None, own.token}", "False")


@mutation("a closed lease is confirmed", story=stories.lease_closed_during_a_suspension)
def confirmation_of_a_closed_lease(patches):
    patches.edit(confirmation, "_check_claim", "if own.closed:", "if False:")


@mutation("a new leader closes leases immediately", story=stories.new_leader_after_an_outage)
def no_head_start(patches):
    patches.set(expiry, "HEAD_START_TICKS", 0)


@mutation("each leader gives a head start", story=stories.leaders_change_within_each_head_start)
def head_start_of_each_leader(patches):
    patches.edit(Expiry, "_until_close", "if not is_remembered:", "if True:")
