"""A lease that the leader renews has an earlier deadline, but nothing else about it changes."""

import trio

from raftd.api.base.access import Caller
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from tests.raftd.api.leasing import leases_of
from tests.raftd.node.cluster import running


async def test_etcd_clients_are_told_the_whole_ttl(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        leases = leases_of(await cluster.leader())
        sent_ms = int(trio.current_time() * 1000)
        held = await leases.grant(600_000, caller=Caller(0), timeout=5)
        assert (held.until_ms - sent_ms, leases.seconds_left(held)) == (540_000, 600)


def test_a_session_is_renewed_early_enough_to_leave_the_same_time_to_stop():
    for is_direct in (False, True):
        session = ServedSession(LeaseValidity.since(100, 1, 60_000, is_direct=is_direct))
        assert session.until_ms - session.due_ms == 48_000
        session.renew(110)
        assert session.until_ms - session.due_ms == 48_000
