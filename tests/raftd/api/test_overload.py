"""Clients cannot use up the event loop or the leader's receivers."""

from collections import Counter
from random import Random

import pytest
import trio

from raftd.api.base.access import DAEMON
from raftd.api.base.poller import Poller
from raftd.api.kv import watch_index
from raftd.api.kv.watches import Watches
from raftd.errors import Busy, NoQuorum
from raftd.node.requests import dispatch, keep_alives
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.turns import Owner
from raftd.wire.client_messages import KeepAliveRequest, KeepAliveResponse, SessionsRequest
from tests.raftd.api.elected import ROOT
from tests.raftd.api.test_leases import leases_of
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("tasks", [0, 150])
async def test_a_turn_is_short_whatever_the_work_costs(autojump_clock, scheduler, seed, tasks):
    dice, poller, wake, finished = Random(seed), Poller(scheduler), trio.Event(), []

    class Source:
        owner = Owner(0, 0)

        def take_turn(self):
            autojump_clock.jump(dice.choice([0.0001, 0.002, 0.02]))
            finished.append(self)
            return 1

    async def work():
        await wake.wait()
        Source().take_turn()

    async def client():
        await poller.paced(Owner(dice.randrange(3), 0), work())

    for _ in range(tasks):
        scheduler.in_task(client)
    await trio.sleep(1)
    scheduler.next(lambda: [poller.wait_turn(Source()) for _ in range(150)])
    wake.set()
    for _ in range(2000):
        began = trio.current_time()
        await trio.lowlevel.checkpoint()
        assert trio.current_time() - began < 0.25
    assert len(finished) == 150 + tasks


async def test_delayed_tasks_exit_when_the_scheduler_fails(autojump_clock):
    async def work():
        while True:
            autojump_clock.jump(1)
            await trio.lowlevel.checkpoint()

    async def client():
        await poller.paced(Owner(0, 0), work())

    with pytest.RaisesGroup(ZeroDivisionError, flatten_subgroups=True):
        async with Scheduler().open() as scheduler:
            poller = Poller(scheduler)
            for _ in range(20):
                scheduler.in_task(client)
            scheduler.at(trio.current_time() + 50, lambda: 1 / 0)
            await trio.sleep_forever()


@pytest.mark.parametrize("seed", range(3))
async def test_keep_alives_are_merged_only_before_they_are_sent(scheduler, seed):
    dice, queue, in_flight, sent = Random(seed), keep_alives.KeepAlives(scheduler), [], Counter()

    async def respond(ids):
        await trio.sleep(dice.uniform(0.1, 1))
        in_flight.remove(ids)
        return KeepAliveResponse(tuple(each for each in ids if each % 2), ())

    def send(ids, timeout):
        in_flight.append(ids)
        sent.update(ids)
        assert len(in_flight) <= 8
        return scheduler.in_task(respond, ids)

    async def client(lease):
        await trio.sleep(dice.random())
        before = sent[lease]
        with trio.fail_after(2):
            response = await queue.add("client", send, (lease,), 5)
        assert sent[lease] > before
        assert response.gone == ((lease,) if lease % 2 else ())

    async with trio.open_nursery() as nursery:
        for _ in range(300):
            nursery.start_soon(client, dice.randrange(40))


@pytest.mark.long
async def test_waiting_requests_leave_receivers_for_renewals(tmp_path):
    async with running(tmp_path) as cluster:
        node = (await cluster.leader()).node
        await trio.sleep(2)
        answer, handled = node.exchange._answers.answer, []
        node.leases.handle_keep_alive = lambda *_: handled.append(Future()) or handled[-1]
        responses = [answer("n2", KeepAliveRequest((1,), 5000)) for _ in range(1000)]
        assert len(handled) == dispatch.MAX_WAITING
        assert isinstance(responses[-1].error, Busy)
        assert answer("n2", SessionsRequest("renew", 0)).result().voters
        handled[0].fail(NoQuorum("too late"))
        assert not answer("n2", KeepAliveRequest((1,), 5000)).is_done


@pytest.mark.long
async def test_watchers_beyond_the_budget_of_a_turn_get_everything_in_order(tmp_path, monkeypatch):
    monkeypatch.setattr(watch_index, "MAX_SENDS", 20)
    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        host, dice, sends = await cluster.leader(), Random(0), Counter()
        watches, received = Watches(host.node), [[] for _ in range(15)]

        async def watch(changes):
            def send_now(new):
                sends[watches.seen] += len(new)
                changes.extend(new)
                return True

            with watches.watch(b"k", caller=DAEMON, send_now=send_now) as one:
                while True:
                    changes.append(await one.next())

        for each in received:
            nursery.start_soon(watch, each)
        bursts = [dice.randint(1, 8) for _ in range(20)]
        for count in bursts:
            await trio.sleep(0.1)
            for _ in range(count):
                nursery.start_soon(host.put, "k", "v")
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert 0 < max(sends.values()) <= 20
    for changes in received:
        revisions = [each.revision for each in changes if each.events]
        assert (len(revisions), revisions) == (sum(bursts), sorted({*revisions}))


@pytest.mark.long
async def test_a_query_that_starts_early_never_returns_a_stale_value(tmp_path):
    async with running(tmp_path) as cluster:
        leader, (follower, _) = await cluster.leader(), await cluster.followers()
        async with leases_of(leader).session(caller=ROOT, timeout=5):
            for value in "abc":
                await trio.sleep(1)
                cluster.network.cut.add((leader.name, follower.name))
                await leader.put("key", value)
                cluster.network.cut.clear()
                assert await follower.get("key") == value


@pytest.mark.long
async def test_snapshot_downloads_on_a_slow_disk_share_a_few_threads(tmp_path):
    async with running(tmp_path) as cluster:
        host, busy, peaks = await cluster.leader(), [], []
        await host.put("key", "value")
        await host.node.history.take()

        async def slowly(function, *args):
            busy.append(function)
            peaks.append(len(busy))
            await trio.sleep(0.01)
            busy.pop()
            return function(*args)

        async def download():
            async with host.node.history.state(None) as state:
                assert await state.read(0, 100)

        host.node.core.scheduler.run = slowly
        async with trio.open_nursery() as nursery:
            for _ in range(50):
                nursery.start_soon(download)
    assert max(peaks) < 10
