"""The less common outcomes of the calls about leases and locks."""

from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from raftd import errors
from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.api.leases import waiters
from raftd.api.leases.leases import FILE_INTERVAL, MAX_TTL_MS
from raftd.api.leases.renewer import GONE
from raftd.api.leases.session_files import SessionFiles
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.scheduler.future import Future
from raftd.wire.client_messages import KeepAliveResponse
from tests.raftd.api.agent_keys import ROOT
from tests.raftd.api.leasing import CALM, USER, exists, leases_of
from tests.raftd.node.cluster import Held, running, until

MISSING = 999


@pytest.fixture
async def host(tmp_path):
    async with running(tmp_path, 1, raft=CALM) as cluster:
        yield await cluster.leader()


@pytest.fixture
def api(host):
    api = Api(host.node, reload=bool)
    api.leases.files = SessionFiles(host.directory / "sessions")
    return api


def failing(error):
    return Mock(side_effect=lambda *_, **__: Future.failed(error))


async def test_the_limits_of_a_ttl_and_the_calls_about_a_missing_lease(api):
    leases = api.leases
    for ttl_ms in (0, MAX_TTL_MS + 1):
        with pytest.raises(errors.Invalid):
            await leases.grant(ttl_ms, **ROOT)
    assert (await leases.grant(MAX_TTL_MS, **ROOT)).ttl_ms == MAX_TTL_MS
    assert (await leases.grant_as(77, 1, **ROOT)).ttl_ms == leases.min_ttl_ms
    for call in (leases.extend, leases.renew_and_catch_up, leases.keep_alive):
        with pytest.raises(errors.LeaseLost):
            await call(MISSING, **ROOT)
    assert not await leases.close(MISSING, "maintenance", **ROOT)
    with pytest.raises(errors.LeaseLost):
        await leases.session(resume=77, **ROOT).__aenter__()  # a chosen ID can be reused


async def test_a_grant_is_repeated_only_if_a_client_has_chosen_its_id(host, api, monkeypatch):
    chosen = await api.leases.grant_as(host.node.applied_index + 2, 9000, **ROOT)
    assert (await api.leases.grant(9000, **ROOT)).id == chosen.id + 1
    for code, timeout in ((errors.Code.UNAVAILABLE, 5), (errors.Code.LEASE_EXISTS, 0)):
        refusals = [Future.failed(errors.Refused("no", code=code))]
        monkeypatch.setattr(api.store, "change", Mock(side_effect=refusals))
        with pytest.raises(errors.Refused):
            await api.leases.grant(9000, caller=ROOT["caller"], timeout=timeout)


async def test_a_keep_alive_reports_each_lease_with_the_ttl_that_the_leader_knows(host, api):
    ordinary = await api.leases.grant(9000, **ROOT)
    reused = await api.leases.grant(9000, **ROOT)
    await api.leases.grant_as(77, 60_000, **ROOT)
    response = KeepAliveResponse((), (), ((77, 8000), (reused.id, 8000)))
    host.node.leases.keep_alive = Mock(return_value=Future.done(response))
    results = await api.leases.keep_all_alive([ordinary.id, reused.id, 77, MISSING], **ROOT)
    assert (results[ordinary.id].ttl_ms, results[77].ttl_ms) == (9000, 8000)
    assert results[reused.id] == results[MISSING] == GONE
    assert not host.node.leases.keep_alive.call_args.kwargs["has_long"]


async def test_the_seconds_left_count_from_now_and_never_exceed_the_ttl(host):
    leases = leases_of(host, lambda: 100)
    held = [LeaseValidity.since(sent, 1, 10_000) for sent in (105, 99.9, 97)]
    assert [leases.seconds_left(each) for each in held] == [10, 10, 7]


async def test_a_disconnected_session_is_not_renewed_and_a_closed_one_not_extended(api):
    async with api.leases.session(ttl_ms=60_000, keep=True, **ROOT) as session:
        assert session.is_direct
    assert not api.leases._renewer.sessions
    await api.leases.close(session.id, "maintenance", **ROOT)
    await trio.sleep(0.1)
    for call in (api.leases.extend, api.leases.renew_and_catch_up):
        with pytest.raises(errors.LeaseLost, match="maintenance"):
            await call(session.id, **ROOT)


async def test_a_failed_revocation_leaves_the_session_alive(api, monkeypatch):
    async with api.leases.session(**ROOT) as session:
        with monkeypatch.context() as patch, pytest.raises(errors.NoQuorum):
            patch.setattr(api.store, "change", failing(errors.NoQuorum("down")))
            await api.leases.revoke(session.id, **ROOT)
        assert session.id in api.leases._renewer.sessions
        await api.leases.revoke(session.id, **ROOT)
        with trio.fail_after(0.001), pytest.raises(errors.LeaseLost):
            await session.next()


async def test_a_lagging_node_confirms_nothing_and_accepts_no_waiter(host, api, monkeypatch):
    async with api.leases.session(keep=True, **ROOT) as session:
        api.locks.check_node(caller=Caller(USER))
    host.node.lag.saw_applied(1000)
    with pytest.raises(errors.NoQuorum, match="has not caught up"):
        await api.leases.renew_and_catch_up(session.id, caller=Caller(0), timeout=0.1)
    host.node.lag._awaited = 1000
    host.node.lag.seconds = 60
    with pytest.raises(errors.Busy):
        api.locks.check_node(caller=Caller(USER))
    monkeypatch.setattr(waiters, "stuck_waiters", AsyncMock(side_effect=[{session.id}, set()]))
    with pytest.raises(errors.Busy):
        await api.leases.session(resume=session.id, **ROOT).__aenter__()
    async with api.leases.session(resume=session.id, **ROOT) as holder:
        assert holder.id == session.id


async def test_only_stale_lists_work_without_a_read_index(host, api, monkeypatch):
    monkeypatch.setattr(host.node.reads, "request_index", failing(errors.NoQuorum("down")))
    options = {"caller": Caller(0), "timeout": 0.1}
    for call in (api.leases.list, partial(api.locks.list, None)):
        assert not await call(stale=True, **options)
        with pytest.raises(errors.NoQuorum):
            await call(stale=False, **options)


# ---- session files


async def test_a_session_file_that_cannot_be_created_leaves_nothing_open(api):
    make = api.leases.files.make

    def make_and_fail(lease):
        make(lease)
        raise OSError(24, "Too many open files")

    api.leases.files.make = make_and_fail
    with pytest.raises(errors.Refused, match="Too many open files"):
        await api.leases.session(with_file=True, **ROOT).__aenter__()
    assert not api.leases.files.find()


@pytest.mark.parametrize("is_stopping", [False, True])
async def test_an_unlocked_file_ends_its_session_unless_the_daemon_stops(host, api, is_stopping):
    host.node.renewals.announce = AsyncMock()
    api.leases.files.is_locked = Mock(return_value=True)
    async with api.leases.session(with_file=True, **ROOT) as session:
        pass
    await trio.sleep(3 * FILE_INTERVAL)
    assert await exists(host, session.id)
    if is_stopping:
        await api.leases.keep_before_stopping()
    api.leases.files.is_locked.return_value = False
    await trio.sleep(2 * FILE_INTERVAL)
    assert await exists(host, session.id) == is_stopping
    assert (session.id in api.leases.files) == is_stopping
    # The renewals must end too, so that the lease expires if the revocation fails.
    assert (session.id in api.leases._renewer.sessions) == is_stopping
    assert host.node.renewals.announce.called == is_stopping
    api.leases.files.remove(session.id)


async def test_a_session_that_is_resumed_during_the_check_of_its_file_is_not_revoked(host, api):
    async with api.leases.session(with_file=True, **ROOT) as session:
        check = Held(host, "is_locked")
    await check.reached.wait()
    async with api.leases.session(resume=session.id, **ROOT):
        check.release()
        await trio.sleep(2 * FILE_INTERVAL)
        assert await exists(host, session.id)
        assert session.id in api.leases.files
    api.leases.files.remove(session.id)


# ---- locks


async def test_the_arguments_and_the_caller_of_a_lock_are_checked(host, api):
    user = Caller(USER)
    for name, holders in ((b"", 1), (b"job", 0)):
        with pytest.raises(errors.Invalid):
            api.locks.queue(name, Mock(), b"", caller=user, holders=holders).__enter__()
    with pytest.raises(errors.NotPermitted):
        api.locks.check(b"raftd", 1, caller=user)  # its keys would begin with raftd/

    host.node.handovers = AsyncMock()
    find_standby = partial(api.locks.find_standby, allow_drained=False)
    for call in (find_standby, partial(api.locks.hand_over, reason="")):
        with pytest.raises(errors.NotPermitted):
            await call("app.service", 1, caller=user, timeout=1)
        for unit, lease in (("", 1), ("app.service", -1)):
            with pytest.raises(errors.Invalid):
                await call(unit, lease, **ROOT)
    assert not host.node.handovers.mock_calls


async def test_a_session_queues_when_its_node_can_and_leaves_nothing_behind(host, api, monkeypatch):
    async with api.leases.session(**ROOT) as session:
        with api.locks.queue(b"job", session, b"", caller=Caller(0)):
            assert session.wants_lock
            with monkeypatch.context() as patch:
                patch.setattr(api.store, "txn", txn := failing(errors.Busy("busy")))
                await trio.sleep(0.5)
                assert txn.call_count == 3
                patch.setattr(host.node.core.health, "wrong_state", "its state has diverged")
                await trio.sleep(0.5)
                assert txn.call_count == 3
            await until(lambda: session.place)
            resumed = ServedSession(session.held)
            with api.locks.queue(b"job", resumed, b"", caller=Caller(0)):
                await until(lambda: resumed.place)
            await trio.sleep(0.01)
            (queue,) = api.locks._queues.values()
            assert [*queue.sessions] == [session]
        await trio.sleep(0.01)
        assert queue._scope.cancel_called
        assert not api.locks._queues


async def test_a_session_that_cannot_queue_is_told_why(api):
    session = Mock(id=MISSING)
    with api.locks.queue(b"job", session, b"", caller=Caller(0)):
        await trio.sleep(0.1)
    assert "cannot queue for the lock" in session.lose.call_args.args[0]
