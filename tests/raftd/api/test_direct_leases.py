"""Sessions that the voters renew: what interrupts a holder, and how soon the next one follows."""

import itertools

import pytest
import trio

from raftd import errors
from raftd.api.kv.store import Store
from raftd.api.leases.leases import Leases
from raftd.api.leases.session_files import SessionFiles
from raftd.node.requests.lease_times import GRACE
from raftd.raft.changes import DemoteMember
from tests.raftd.api.elected import ROOT, TTL, elected, now
from tests.raftd.api.leasing import exists, leases_of
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("autojump_clock")
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2, 3))]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("holder_leads", [pytest.param(False, marks=pytest.mark.long), True])
async def test_a_power_cut_costs_one_ttl(tmp_path, holder_leads, seed):
    async with elected(tmp_path, seed=seed, holder_leads=holder_leads) as run:
        await run.power_cut(run.holder)
        assert 1.12 * TTL - 0.4 < await run.outage(3.3) < 1.12 * TTL + 0.2
        assert run.serving == [run.standby]


@pytest.mark.long
@pytest.mark.parametrize("direction", ["both", "in", "out"])
async def test_a_partitioned_holder_is_replaced(tmp_path, direction):
    """A node whose requests arrive, but that gets no responses, must not keep its lock."""
    async with elected(tmp_path) as run:
        for other in (run.standby, run.last):
            links = {"in": {(other, run.holder)}, "out": {(run.holder, other)}}
            run.cluster.network.cut |= links.get(direction, links["in"] | links["out"])
        assert await run.outage(4) < 1.5
        assert run.serving == [run.standby]


@pytest.mark.long
@pytest.mark.parametrize(("fsync", "delay"), [(0.002, 0.0005), (0.3, 0.0005), (0.002, 0.075)])
async def test_an_election_does_not_interrupt_the_holder(tmp_path, fsync, delay):
    async with elected(tmp_path) as run:
        run.weather.fsync, run.weather.delay = fsync, delay
        await run.power_cut(run.leader)
        assert await run.outage(8) == 0
        assert run.serving == [run.holder]


@pytest.mark.long
@pytest.mark.parametrize("holder_leads", [False, True])
async def test_hanging_disks_do_not_interrupt_the_holder(tmp_path, holder_leads):
    async with elected(tmp_path, holder_leads=holder_leads) as run:
        run.weather.hangs_until = now() + 60
        assert await run.outage(70) == 0
        assert run.serving == [run.holder]
        await run.power_cut(run.holder)
        assert await run.outage(6) < 5, "the standbys are back in the queue"


@pytest.mark.long
async def test_the_holder_needs_no_link_to_the_leader(tmp_path):
    async with elected(tmp_path) as run:
        run.cut_link(run.holder, run.leader)
        assert await run.outage(20) == 0
        assert run.serving == [run.holder]


@pytest.mark.long
async def test_a_standby_without_a_link_to_the_leader_does_not_block_the_queue(tmp_path):
    async with elected(tmp_path) as run:
        run.cut_link(run.standby, run.leader)
        holder = run.agents[run.holder]
        holder.scope.cancel()
        holder.has_lock = False
        await holder.leases.revoke(holder.lease, caller=ROOT, timeout=2)
        assert await run.outage(8) < 2 * TTL + 1.5
        assert run.serving == [run.last]


@pytest.mark.long
@pytest.mark.parametrize(("who", "seconds"), [("holder", 1.8), ("leader", 5)])
async def test_a_short_pause_moves_nothing(tmp_path, who, seconds):
    async with elected(tmp_path) as run:
        run.weather.paused[getattr(run, who)] = now() + seconds
        assert await run.outage(seconds + 4) == 0
        assert run.serving == [run.holder]


@pytest.mark.long
@pytest.mark.parametrize("apart", [0, 0.5])
@pytest.mark.parametrize(
    "roles",
    [
        roles
        for count in (1, 2, 3)
        for roles in itertools.combinations(("holder", "standby", "leader"), count)
    ],
    ids="+".join,
)
async def test_planned_restarts_cause_no_outage(tmp_path, roles, apart):
    async with elected(tmp_path) as run:
        for role in roles:
            run.nursery.start_soon(run.restart, getattr(run, role), 5)
            assert await run.outage(apart) == 0
        assert await run.outage(15) == 0
        assert run.serving == [run.holder]


@pytest.mark.long
async def test_the_status_shows_the_grace_period_that_delays_a_failover(tmp_path):
    async with elected(tmp_path) as run:
        node = run.cluster[run.standby].node
        assert (await node.status(timeout=1)).grace_ms == 0
        await run.restart(run.last, 1)
        await trio.sleep(1)
        grace = (await node.status(timeout=1)).grace_ms / 1000
        await run.power_cut(run.holder)
        assert grace + TTL - 0.5 < await run.outage(15) < grace + TTL + 0.5
        assert (await node.status(timeout=1)).grace_ms == 0


async def test_sessions_get_the_grace_period_before_the_voters_change(tmp_path):
    async with elected(tmp_path) as run:
        change = DemoteMember(run.standby)
        node = run.cluster[run.leader].node
        await node.change_members(change, dry_run=True, force=True, timeout=5)
        assert run.agents[run.holder].until <= now() + TTL
        await node.change_members(change, dry_run=False, force=True, timeout=5)
        assert run.agents[run.holder].until > now() + GRACE


async def test_a_holder_can_ask_for_the_grace_period_without_a_leader(tmp_path):
    async with running(tmp_path) as cluster:
        leader, (host, _) = await cluster.leader(), await cluster.followers()
        leases = leases_of(host)
        async with leases.session(caller=ROOT, ttl_ms=1000, timeout=5, keep=True) as session:
            await cluster.crash(leader.name)
        held = await leases.extend(session.id, caller=ROOT, timeout=0.5)
        assert now() + GRACE + 0.9 < held.until_ms / 1000 <= now() + GRACE + 1
        await trio.sleep_until(held.until_ms / 1000)
        assert await exists(host, session.id)
        await trio.sleep(0.12 * (GRACE + 1) + 0.4)
        assert not await exists(host, session.id)


async def test_an_explicit_keep_alive_on_any_node_renews_a_direct_lease(tmp_path):
    async with running(tmp_path) as cluster:
        leader, (host, other) = await cluster.leader(), await cluster.followers()
        async with leases_of(host).session(caller=ROOT, ttl_ms=1000, timeout=5, keep=True) as one:
            assert one.is_direct
        for each in (leader, host, other) * 2:
            await trio.sleep(0.8)
            held = await leases_of(each).keep_alive(one.id, caller=ROOT, timeout=1)
            assert held.is_direct
        await leases_of(leader).revoke(one.id, caller=ROOT, timeout=1)
        with pytest.raises(errors.LeaseLost):
            await leases_of(other).keep_alive(one.id, caller=ROOT, timeout=1)


async def test_a_locked_session_file_keeps_a_short_lease_through_a_restart(tmp_path):
    async with running(tmp_path / "data") as cluster:
        _, (host, _) = await cluster.leader(), await cluster.followers()
        async with leases_of(host).session(caller=ROOT, ttl_ms=1000, timeout=5, keep=True) as one:
            pass
        files = SessionFiles(tmp_path)
        (tmp_path / f"{one.id:x}").touch()
        files.is_locked = lambda _: True
        await Leases(host.node, Store(host.node), now, files).resume_locked()
        await trio.sleep(4)
        assert await exists(host, one.id)
        files.remove(one.id)


@pytest.mark.parametrize("action", ["revoke", "close"])
async def test_a_session_cannot_be_resumed_right_after_it_was_ended(tmp_path, action):
    async with running(tmp_path) as cluster:
        leader, (host, _) = await cluster.leader(), await cluster.followers()
        async with leases_of(host).session(caller=ROOT, timeout=5, keep=True) as session:
            await trio.sleep(0.5)
        await leader.put("k", "v")  # the voters now wait before they read their leases again
        reason = ["maintenance"] if action == "close" else []
        await getattr(leases_of(leader), action)(session.id, *reason, caller=ROOT, timeout=1)
        with pytest.raises(errors.LeaseLost):
            async with leases_of(host).session(caller=ROOT, timeout=5, resume=session.id):
                pass
