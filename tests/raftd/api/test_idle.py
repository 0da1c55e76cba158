"""The messages and wake-ups of an idle cluster with one holder and two standbys."""

from collections import Counter
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
import trio

from raftd.api.leases.renewer import SessionRenewer
from raftd.node.peers.peers import Peers
from raftd.node.sessions.renewals import Renewals
from raftd.raft.state import Settings
from raftd.scheduler.scheduler import Scheduler
from tests.raftd.api.elected import Agent
from tests.raftd.api.recording import record
from tests.raftd.node.cluster import running

pytestmark = [pytest.mark.usefixtures("autojump_clock"), pytest.mark.long]
SECONDS = 10


@asynccontextmanager
async def idle(directory):
    async with running(directory, raft=Settings()) as cluster, trio.open_nursery() as nursery:
        await cluster.leader()
        for host in cluster.hosts.values():
            nursery.start_soon(Agent(host).run)
        await trio.sleep(3)
        yield cluster
        nursery.cancel_scope.cancel()


async def test_the_messages_of_an_idle_cluster(tmp_path, monkeypatch):
    """Fewer heartbeats or renewals would shorten the tolerated pauses."""
    async with idle(tmp_path):
        calls = record(monkeypatch, Peers, "call")
        await trio.sleep(SECONDS)
    sent = Counter(type(message).__name__ for _, _, _, message, _ in calls)
    assert 19.5 < sent.pop("AppendEntriesRequest") / SECONDS < 20.5
    assert 18.5 < sent.pop("SessionsRequest") / SECONDS < 19.5
    assert sent.total() / SECONDS < 3, sent


async def test_periodic_checks_share_the_turns_of_heartbeats(tmp_path, monkeypatch):
    async with idle(tmp_path):
        alarms = record(monkeypatch, Scheduler, "_call_timers")
        await trio.sleep(SECONDS)
    assert len(alarms) / SECONDS < 16  # The leader's heartbeats need 10.


async def test_the_renewer_wakes_up_only_to_renew(tmp_path, monkeypatch):
    async with idle(tmp_path):
        checks = record(monkeypatch, SessionRenewer, "_due")
        renewals = record(monkeypatch, Renewals, "renew")
        await trio.sleep(SECONDS)
    assert len(checks) == len(renewals)


async def test_an_unanswered_renewal_is_repeated_in_each_tick(tmp_path, monkeypatch):
    async with idle(tmp_path) as cluster:
        host, _ = await cluster.followers()
        renewals = record(monkeypatch, Renewals, "renew")
        cluster.network.isolate(host.name, cluster.names)
        await trio.sleep(1.5)
    times = [time for time, sender, *_ in renewals if sender is host.node.renewals]
    assert {round(later - earlier, 2) for earlier, later in pairwise(times)} == {0.16}
