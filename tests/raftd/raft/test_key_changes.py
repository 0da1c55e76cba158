"""A change of a member's keys takes effect only in the state for which it was requested."""

from __future__ import annotations

import pytest

from raftd.raft.changes import RemoveMember, target
from raftd.raft.configuration import Configuration, MemberKeys, Token
from raftd.raft.key_changes import NewToken, SetCertificates, UseToken, changed
from raftd.raft.refusals import ChangeRefused

TOKEN = Token(b"hash", made_ms=0)


def cluster_with(keys: MemberKeys) -> Configuration:
    """Return a configuration in which n2 has these keys."""
    own_keys = {"n1": MemberKeys((b"of n1",)), "n2": keys}
    return Configuration(("n1",), learners=("n2",), own_keys=own_keys)


def test_a_late_step_of_a_rotation_does_not_restore_a_retired_certificate() -> None:
    step = SetCertificates("n2", before=(b"old",), after=(b"old", b"new"))
    in_time = changed(cluster_with(MemberKeys((b"old",))), step)
    assert in_time["n2"].certificates == (b"old", b"new")
    with pytest.raises(ChangeRefused, match="the certificates of n2 have changed"):
        changed(cluster_with(MemberKeys((b"new",))), step)


def test_a_token_that_was_replaced_admits_no_host() -> None:
    members = cluster_with(MemberKeys(token=TOKEN))
    with pytest.raises(ChangeRefused, match="a newer token has replaced this one"):
        changed(members, UseToken("n2", b"earlier hash", b"first", "192.0.2.2"))


def test_a_token_that_was_used_admits_no_second_host() -> None:
    invited = cluster_with(MemberKeys(token=TOKEN))
    joined = changed(invited, UseToken("n2", TOKEN.hash, b"first", "192.0.2.2"))["n2"]
    assert joined.certificates == (b"first",)
    with pytest.raises(ChangeRefused, match="this token was already used"):
        changed(cluster_with(joined), UseToken("n2", TOKEN.hash, b"second", "192.0.2.3"))


def test_a_member_that_has_joined_gets_no_new_token() -> None:
    members = cluster_with(MemberKeys((b"first",), TOKEN))
    with pytest.raises(ChangeRefused, match="n2 has already joined"):
        changed(members, NewToken("n2", Token(b"newer hash", made_ms=1)))


@pytest.mark.parametrize("is_voter", [False, True])
def test_a_removed_member_leaves_no_certificate_and_no_other_trace(is_voter) -> None:
    alone = Configuration(("n1",), addresses={"n1": "x://1"}, own_keys={"n1": MemberKeys((b"1",))})
    members = Configuration(
        voters=("n1", "n2") if is_voter else ("n1",),
        learners=() if is_voter else ("n2",),
        addresses={**alone.addresses, "n2": "x://2"},
        since={"n2": 5},
        promotions={} if is_voter else {"n2": ""},
        own_keys={**alone.keys, "n2": MemberKeys((b"2",))},
    )
    assert target(members, RemoveMember("n2"), 9) == alone
