"""Mutations of the rules for members with their own keys (raftd.node.keys)."""

from __future__ import annotations

import msgspec

from raftd.node.keys.keys import Keys
from raftd.node.keys.rotation import KeyRotation
from raftd.node.keys.trusted import Trusted
from raftd.raft import key_changes, membership
from raftd.raft.configuration import Token
from tests.simulation.mutations import mutation
from tests.simulation.stories import keys as stories


@mutation("a promotion does not wait for voters", story=stories.voter_off_during_a_replacement)
def promotion_of_an_unknown_key(patches):
    patches.set(membership, "unaware", lambda state, new: [])


@mutation("a single voter promotes the first learner alone", story=stories.third_host_is_late)
def promotion_to_two_voters(patches):
    patches.set(membership, "needs_partner", lambda members, name: False)


@mutation("a node learns certificates only from its log", story=stories.replaced_voter_is_needed)
def keys_only_from_the_log(patches):
    patches.set(Keys, "_roster_sources", lambda self: [])


@mutation("a new key is shown once it is committed", story=stories.member_off_during_a_renewal)
def key_shown_after_a_majority(patches):
    async def nobody(self, roster):
        return []

    patches.set(KeyRotation, "_without", nobody)


@mutation("a renewal does not wait for tokens", story=stories.renewal_while_a_token_is_open)
def key_renewed_under_a_token(patches):
    async def none(self):
        return None

    patches.set(KeyRotation, "_open_token", none)


@mutation("a new key is only in memory", story=stories.power_loss_after_each_step_of_a_renewal)
def key_not_saved(patches):
    async def save(self, **fields):
        self.store.keyring = msgspec.structs.replace(self.store.keyring, **fields)

    patches.set(Trusted, "save", save)


@mutation("the roster is not saved", story=stories.removal_is_remembered)
def removed_key_returns(patches):
    async def nothing(self):
        pass

    patches.set(Keys, "_save_rosters", nothing)


@mutation("all configurations in the log are trusted", story=stories.removal_is_remembered)
def removed_key_stays(patches):
    def members(self, roster):
        return [(name, each) for _, each in self._state.configurations for name in each.keys]

    patches.set(Trusted, "_members", members)


@mutation("a removed leader may hand over for ever", story=stories.leader_removes_itself)
def removed_key_of_a_leader_stays(patches):
    patches.set(Trusted, "_has_left", lambda self: None)


@mutation("tokens do not expire", story=stories.tokens_expire_and_are_used_once)
def token_for_ever(patches):
    patches.set(Token, "is_valid", lambda self, now_ms: True)


@mutation("the leader lets a token be used twice", story=stories.two_hosts_with_one_token)
def token_used_twice(patches):
    def joined(old, change):
        return original(msgspec.structs.replace(old, certificates=()), change)

    original = patches.set(key_changes, "_joined", joined)
