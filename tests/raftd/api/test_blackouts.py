"""A holder renews as soon as the network returns, although its old connections are still silent."""

import pytest
import trio

from raftd.api.kv.store import Store
from raftd.api.leases.leases import Leases
from raftd.workloads.services import SUSPENSION_S
from tests.raftd.api.elected import ROOT, TTL, elected, now
from tests.raftd.api.recording import record
from tests.raftd.node.cluster import Port, running

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(x, marks=pytest.mark.long) for x in range(1, 8))]
)
async def test_repeated_blackouts_interrupt_nothing(tmp_path, seed):
    async with elected(tmp_path, seed=seed, holder_leads=seed % 2) as run:
        dice = run.weather.dice
        for _ in range(5):
            seconds = dice.choice([1.8, dice.uniform(0.1, 1.8)])
            run.nursery.start_soon(run.cluster.network.blackout, run.holder, seconds)
            assert await run.outage(seconds + dice.choice([0.5, dice.uniform(0.5, 3)])) == 0
            assert run.serving == [run.holder]


async def test_a_late_duplicate_response_does_not_extend_the_deadline(tmp_path):
    async with elected(tmp_path) as run:
        await run.cluster.network.blackout(run.holder, 1.5)
        await trio.sleep(0.2)
        assert run.agents[run.holder].until > now() + TTL - 0.5
        run.weather.delay = 0.2
        await trio.sleep(0.6)
        for _ in range(100):  # Both connections respond now, but 0.4 s after each request.
            await trio.sleep(0.02)
            assert now() < run.agents[run.holder].until <= now() + TTL - 0.39


@pytest.mark.long
@pytest.mark.parametrize(("ttl", "most"), [(2.4, 50), (60, 300)])
async def test_the_attempts_are_limited_and_end_with_a_suspension(tmp_path, monkeypatch, ttl, most):
    attempts = record(monkeypatch, Port, "open_spare")
    async with running(tmp_path) as cluster:
        host, other = await cluster.followers()
        await trio.sleep(1)
        leases = Leases(host.node, Store(host.node), now)
        options = {"caller": ROOT, "ttl_ms": int(ttl * 1000), "timeout": 2, "keep": True}
        async with leases.session(resume=None, **options) as session:
            cluster.network.isolate(other.name, cluster.names)
            await trio.sleep(ttl)
            assert not attempts  # A majority still responds.
            cluster.network.isolate(host.name, cluster.names)
            await trio.sleep(ttl + SUSPENSION_S + 2)
            times = [time for time, _, name, _ in attempts if name == other.name]
            assert 0 < session.until_ms / 1000 + SUSPENSION_S - max(times) < 0.03
            assert len(times) <= most + 40 * SUSPENSION_S
