"""Which responses of voters form a majority."""

from unittest.mock import Mock

from raftd.node.sessions.ballot import Ballot
from raftd.node.sessions.voter import voters_of
from raftd.raft.configuration import Configuration
from raftd.scheduler.future import Future
from raftd.wire.client_messages import SessionsResponse

THREE = Configuration(("a", "b", "c"))
JOINT = Configuration(("c", "d", "e"), ("a", "b", "c"))


def responded(name, configuration=THREE, age_ms=0):
    return name, Future.done(SessionsResponse(voters_of(configuration), 1, ages_ms=(age_ms,)))


def ballot(*calls):
    return Ballot([*calls], Mock(), Mock())


def test_only_different_voters_that_list_the_same_voters_count_together():
    assert ballot(responded("a"), responded("b")).has_majority()
    assert not ballot(responded("a"), responded("a")).has_majority()
    assert not ballot(responded("a"), responded("learner")).has_majority()
    assert not ballot(responded("a"), responded("b", JOINT)).has_majority()
    reused_name = Configuration(THREE.voters, since={"c": 9})
    assert not ballot(responded("a"), responded("b", reused_name)).has_majority()


def test_a_joint_configuration_needs_a_majority_of_both_halves():
    for names, is_majority in {"abc": False, "cde": False, "acd": True}.items():
        assert ballot(*(responded(name, JOINT) for name in names)).has_majority() == is_majority


def test_the_age_of_a_lease_is_the_greatest_that_a_whole_majority_has_reached():
    calls = [responded("a", age_ms=900), responded("b", age_ms=-100), responded("c", age_ms=500)]
    assert ballot(*calls).age_ms(0) == 500
    assert ballot(*calls[:2]).age_ms(0) == -100
