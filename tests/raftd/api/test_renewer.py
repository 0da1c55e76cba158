"""When a node renews its sessions, and what it tells them. The rest of the node is a fake."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from raftd.api.leases import waiters
from raftd.api.leases.renewer import GONE, LAST_TIMEOUT, SessionRenewer
from raftd.api.leases.sessions import LeaseValidity, Place, ServedSession
from raftd.errors import LeaseLost, NoQuorum
from raftd.node.requests.lease_times import GRACE
from raftd.state_machine.kv.queries import Lease
from raftd.wire.client_messages import KeepAliveResponse
from raftd.workloads.services import SUSPENSION_S
from tests.raftd.node.core import core

ALIVE = KeepAliveResponse((), ())


class Node:
    """`sent` has the time, the path and the leases of each renewal."""

    def __init__(self, scheduler):
        self.core = core(scheduler, state=SimpleNamespace(leader="n1", current_term=1))
        self.lag = SimpleNamespace(seconds=0)
        self.renewals = self.leases = self
        self.on_announced = []
        self.reconnect_if_overdue = Mock()
        self.sent = []
        self.response = ALIVE
        self.response_s = 0
        self.renewer = SessionRenewer(self, trio.current_time)

    def begin(self, lease, ttl=15, *, is_direct=True):
        held = LeaseValidity.since(trio.current_time(), lease, ttl * 1000, is_direct=is_direct)
        return self.renewer.begin(held)

    def renew(self, ids, _timeout, *, grace):
        return self._respond("grace" if grace else "voters", ids)

    def keep_alive(self, ids, _timeout):
        return self._respond("leader", ids)

    async def _respond(self, path, ids):
        self.sent.append((round(trio.current_time(), 1), path, ids))
        await trio.sleep(self.response_s)
        if self.response is None:
            raise NoQuorum("no majority")
        return self.response


@pytest.fixture
async def node(scheduler):
    return Node(scheduler)


async def is_notified(session):
    with trio.move_on_after(0.001):
        await session.next()
        return True
    return False


async def test_each_session_is_renewed_on_its_own_path_from_the_time_of_sending(node):
    direct, ordinary = node.begin(1), node.begin(2, is_direct=False)
    node.response_s = 0.25
    await trio.sleep(3.5)
    (ordinary_sent, *_), (direct_sent, *_) = min(node.sent), node.sent[-1]
    assert {(path, *ids) for _, path, ids in node.sent} == {("leader", 2), ("voters", 1)}
    assert 1.5 <= ordinary_sent <= 2
    assert ordinary.until_ms / 1000 == pytest.approx(ordinary_sent + 13.5, abs=0.05)
    assert direct.until_ms / 1000 == pytest.approx(direct_sent + 15, abs=0.05)


@pytest.mark.parametrize("delay", [0.1, 0.25])
async def test_direct_leases_that_are_almost_due_join_a_renewal(node, delay):
    node.begin(1, 3)
    await trio.sleep(delay)
    node.begin(2, 3)
    node.begin(3)
    await trio.sleep(1.4)
    assert [ids for _, _, ids in node.sent] == [[1, 2]] * len(node.sent)
    assert 2 <= len(node.sent) <= 3


async def test_a_short_session_does_not_wait_for_the_tick_of_a_long_one(node):
    node.begin(1)
    await trio.sleep(0.1)
    node.begin(2, 1)
    await trio.sleep(0.25)
    assert node.sent


async def test_a_failed_renewal_loses_nothing_and_is_repeated(node):
    session = node.begin(1)
    node.response = None
    await trio.sleep(6.2)
    assert [time for time, *_ in node.sent] == [4, 5, 6]
    assert not await is_notified(session)
    node.core.roles_changed.unpark_all()
    await trio.sleep(0.2)
    node.core.state.current_term = 2
    node.core.roles_changed.unpark_all()
    await trio.sleep(0.1)
    assert [time for time, *_ in node.sent[3:]] == [6.4]


async def test_the_most_urgent_direct_lease_drives_the_spare_connections(node):
    node.response = None
    node.begin(1, 60)
    node.begin(2, 15)
    node.begin(3, 10, is_direct=False)
    await trio.sleep(4.5)
    time_left, renew = node.reconnect_if_overdue.call_args.args
    assert time_left() == 10.5
    node.sent.clear()
    renew()
    await trio.sleep(0.01)
    assert (4.5, "voters", [2]) in node.sent
    node.renewer.boot_clock = lambda: 59 + SUSPENSION_S
    assert time_left() == 1 - SUSPENSION_S
    node.renewer.boot_clock = lambda: 61 + SUSPENSION_S
    assert time_left() is None


async def test_a_lost_session_is_told_the_reason_and_is_no_longer_renewed(node):
    sessions = [node.begin(lease, is_direct=False) for lease in (1, 2, 3)]
    node.response = KeepAliveResponse((1,), ((2, "maintenance"),), ((3, 9000),))
    await trio.sleep(10)
    for session, reason in zip(sessions, (GONE, "maintenance", GONE), strict=True):
        with pytest.raises(LeaseLost, match=reason):
            await session.next()
        assert session.until_ms == 13_500
    assert len(node.sent) == 1
    assert await node.begin(4).next()


async def test_a_session_may_end_while_its_renewal_is_in_flight(node):
    node.begin(1)
    remaining = node.begin(2)
    node.response_s = 0.5
    await trio.sleep(4.2)
    node.renewer.lose(1, GONE)
    assert (await remaining.next()).until_ms == 19_000


async def test_an_announcement_gives_direct_leases_the_grace_period_for_a_moment(node):
    direct = node.begin(1)
    node.begin(2, is_direct=False)
    (announce,) = node.on_announced
    await announce()
    assert node.sent == [(0, "grace", [1])]
    assert direct.until_ms == (15 + GRACE) * 1000
    node.begin(3, 3)
    await trio.sleep(2 * LAST_TIMEOUT)
    paths = {(time < LAST_TIMEOUT, path) for time, path, ids in node.sent if 3 in ids}
    assert paths == {(True, "grace"), (False, "voters")}


async def test_a_stopping_node_renews_all_sessions_and_keeps_the_grace_period(node):
    direct = node.begin(1)
    node.begin(2, is_direct=False)
    await node.renewer.keep_all()
    assert sorted(node.sent) == [(0, "grace", [1]), (0, "leader", [2])]
    assert direct.until_ms == (15 + GRACE) * 1000
    assert trio.current_time() > 0, "the clients need time to receive the result"
    node.response_s = 5
    with trio.fail_after(LAST_TIMEOUT + 0.1):
        await node.on_announced[0]()
    await trio.sleep(5)
    assert "voters" not in [path for _, path, _ in node.sent]


async def test_an_inherited_session_is_renewed_as_soon_as_its_lease_is_known(node):
    await trio.sleep(10)
    node.response = None
    session = node.renewer.begin(LeaseValidity(1, 7000, 0))
    await trio.sleep(0.1)
    node.response = ALIVE
    node.renewer.adjust(session, Lease(1, 1, 1000, 0, "", "n1", 0, direct=True))
    await session.next()
    assert node.sent == [(10, "leader", [1]), (10.1, "voters", [1])]
    assert session.held.ttl_ms == 1000


@pytest.mark.parametrize("stuck", [{2}, {2, 3}])
async def test_a_lagging_node_renews_its_holders_but_not_its_waiters(node, monkeypatch, stuck):
    monkeypatch.setattr(waiters, "stuck_waiters", AsyncMock(return_value=stuck))
    node.lag.seconds = 15
    holder, *_ = (node.begin(lease) for lease in (1, 2, 3))
    holder.move(Place(0, 9))
    await trio.sleep(4.5)
    assert sorted(ids for _, _, ids in node.sent) == ([[1]] if 3 in stuck else [[1], [3]])


async def test_a_session_is_notified_once_of_each_improvement_or_move():
    session = ServedSession(LeaseValidity.since(100, 1, 15_000, is_direct=True))
    session.renew(102)
    assert await is_notified(session)
    session.renew(102)
    session.renew(101)  # a response that was overtaken
    assert not await is_notified(session)
    assert (session.until_ms, session.due_ms) == (117_000, 105_000)
    for is_new in (True, False):
        session.move(Place(1, 9))
        assert await is_notified(session) == is_new
