"""A session is refused if an election could use up its time, with advice that works."""

import re

import pytest

from raftd.api.base.access import Caller
from raftd.api.leases import ttls
from raftd.errors import Invalid
from raftd.ha.base.margins import Margins
from tests.raftd.api.leasing import CALM, USER, leases_of
from tests.raftd.node.cluster import running


def check(ttl, stop, election_ms):
    ttls.check_session(int(ttl * 1000), int(Margins(ttl, stop).term_s * 1000), election_ms)


def test_the_minimum_ttl_follows_the_election_timeout():
    assert [ttls.min_ms(each) for each in (5000, 2000, 400, 20)] == [16_000, 7000, 1400, 1000]


@pytest.mark.parametrize(
    ("fits", "does_not"),
    [
        ((12, None, 2000), (11.9, None, 2000)),
        ((60, 41, 2000), (60, 42, 2000)),
        ((60, 0, 2000), (61, 0, 2000)),
        ((2, 0, 400), (2, 0, 500)),
        ((1, 0, 100), (0.9, 0, 100)),
    ],
)
def test_a_session_is_accepted_up_to_each_limit_and_refused_beyond_it(fits, does_not):
    check(*fits)
    with pytest.raises(Invalid):
        check(*does_not)


@pytest.mark.parametrize(("ttl", "stop"), [(1, None), (2, 0), (2, None), (5, 2), (15, 8), (30, 20)])
def test_both_remedies_in_the_error_message_make_the_session_valid(ttl, stop):
    with pytest.raises(Invalid) as refused:
        check(ttl, stop, 2000)
    advice = re.search(r"use a TTL of (\d+) s, or .* = \[\d+, (\d+)\]", str(refused.value))
    check(int(advice[1]), stop, 2000)
    check(ttl, stop, int(advice[2]))


@pytest.mark.parametrize(
    ("level", "most_ms", "refusal"),
    [
        (3, 2000, "does not outlast an election, which can take 4 s"),
        (4, 6000, "leaves too little time to renew it"),
    ],
)
async def test_a_refused_session_leaves_no_lease(autojump_clock, tmp_path, level, most_ms, refusal):
    async with running(tmp_path, raft=CALM, feature_level=level) as cluster:
        leases = leases_of(await cluster.leader())
        with pytest.raises(Invalid, match=refusal):
            await leases.session(
                caller=Caller(USER), ttl_ms=9000, reserve_ms=most_ms + 500, timeout=5
            ).__aenter__()
        async with leases.session(caller=Caller(USER), ttl_ms=9000, reserve_ms=most_ms, timeout=5):
            assert [
                each.ttl_ms
                for each in await leases.list(stale=False, caller=Caller(USER), timeout=5)
            ] == [9000]
