"""A session is refused if its TTL leaves too little time to renew it."""

import pytest

from raftd.api.base.access import Caller
from raftd.api.leases import ttls
from raftd.errors import Invalid
from raftd.ha.base.margins import Margins
from tests.raftd.api.leasing import CALM, USER, leases_of
from tests.raftd.node.cluster import running


def check(ttl, stop):
    ttls.check_session(int(ttl * 1000), int(Margins(ttl, stop).term_s * 1000))


def test_the_minimum_ttl_follows_the_election_timeout():
    assert [ttls.min_ms(each) for each in (5000, 2000, 400, 20)] == [16_000, 7000, 1400, 1000]


@pytest.mark.parametrize(
    ("fits", "does_not"),
    [
        ((60, 40), (60, 50)),
        ((60, 0), (61, 0)),
        ((1, 0), (0.9, 0)),
    ],
)
def test_a_session_is_accepted_up_to_each_limit_and_refused_beyond_it(fits, does_not):
    check(*fits)
    with pytest.raises(Invalid):
        check(*does_not)


async def test_a_refused_session_leaves_no_lease(autojump_clock, tmp_path):
    most_ms = 6000
    async with running(tmp_path, raft=CALM) as cluster:
        leases = leases_of(await cluster.leader())
        with pytest.raises(Invalid, match="leaves too little time to renew it"):
            await leases.session(
                caller=Caller(USER), ttl_ms=9000, reserve_ms=most_ms + 500, timeout=5
            ).__aenter__()
        async with leases.session(caller=Caller(USER), ttl_ms=9000, reserve_ms=most_ms, timeout=5):
            assert [
                each.ttl_ms
                for each in await leases.list(stale=False, caller=Caller(USER), timeout=5)
            ] == [9000]
