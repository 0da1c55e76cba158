"""When a leader promotes learners that have caught up, if the members have their own keys."""

import pytest

from raftd.raft import changes, membership
from raftd.raft.changes import PromoteMember
from raftd.raft.configuration import Configuration, MemberKeys
from raftd.raft.progress import Progress
from raftd.raft.refusals import NothingToDo
from raftd.raft.state import Role
from tests.raftd.raft.lone import THREE, in_role


def members(voters, promotions, *, has_keys=True):
    keys = {name: MemberKeys((name.encode(),)) for name in (*voters, *promotions) if has_keys}
    return Configuration(voters, (), tuple(promotions), promotions=promotions, own_keys=keys)


def leader(configuration, *, behind=(), silent=()):
    """Return the state of n1. Entry 1 has the configuration, and the members `behind` lack it."""
    state = in_role(Role.LEADER)["n1"].state
    state.configurations = [(1, configuration)]
    state.commit_index = state.persisted_index = 1
    state.progress = {name: Progress(1, 0.0) for name in state.peers}
    for name, progress in state.progress.items():
        progress.matched(0 if name in behind else 1)
        progress.answers = name not in silent
    return state


def next_voters(state, now=0.0, *, may_proceed=True):
    membership.advance_membership_change(state, now, lambda: may_proceed)
    return state.configuration.voters


@pytest.mark.parametrize(
    ("has_keys", "behind", "is_promoted"),
    [(True, (), True), (True, ("n3",), False), (False, ("n3",), True)],
)
def test_a_promotion_waits_until_all_voters_have_the_certificates(has_keys, behind, is_promoted):
    state = leader(members(THREE, {"n4": ""}, has_keys=has_keys), behind=behind)
    assert ("n4" in next_voters(state)) == is_promoted


def test_the_leader_must_have_saved_the_certificates_too():
    state = leader(members(THREE, {"n4": ""}))
    state.persisted_index = 0
    assert next_voters(state) == THREE


@pytest.mark.parametrize(
    ("trouble", "voters"),
    [({}, THREE), ({"behind": ["n3"]}, ("n1",)), ({"silent": ["n3"]}, ("n1",))],
)
def test_a_single_voter_promotes_two_learners_together(trouble, voters):
    assert next_voters(leader(members(("n1",), {"n2": "", "n3": ""}), **trouble)) == voters


def test_the_partner_is_a_learner_that_is_ready_and_replaces_nobody():
    state = leader(members(("n1",), {"n2": "", "n3": "", "n4": "n1", "n5": ""}), behind=["n3"])
    assert next_voters(state) == ("n1", "n2", "n5")


@pytest.mark.parametrize(
    "configuration",
    [
        members(("n1",), {"n2": ""}),
        members(("n1",), {"n2": "", "n3": "n1"}),
        members(("n1",), {"n2": "n1", "n3": "", "n4": ""}),
        members(("n1",), {"n2": "", "n3": ""}, has_keys=False),
        members(("n1", "n4"), {"n2": "", "n3": ""}),
    ],
)
def test_no_other_promotion_needs_a_partner(configuration):
    assert "n2" in next_voters(leader(configuration, silent=["n3", "n4"]))


def test_an_administrator_can_promote_a_learner_without_a_partner():
    alone = changes.target(members(("n1",), {"n2": "", "n3": ""}), PromoteMember("n2"), 2)
    assert next_voters(leader(alone, silent=["n3"])) == ("n1", "n2")
    for configuration in (alone, members(("n1", "n3"), {"n2": ""})):
        with pytest.raises(NothingToDo):
            changes.target(configuration, PromoteMember("n2"), 3)


def test_a_postponed_change_of_the_voters_continues_when_it_may():
    state = leader(members(THREE, {"n4": ""}))
    assert next_voters(state, may_proceed=False) == THREE
    assert "n4" in next_voters(state)
    state.commit_index = state.log.last_index
    next_voters(state, may_proceed=False)
    assert state.configuration.is_joint
    next_voters(state)
    assert not state.configuration.is_joint
