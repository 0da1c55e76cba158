"""A node keeps its keys in step with its drain flag and its host's boot."""

import os
import time
from functools import partial

import pytest
import trio

from raftd import job_host
from raftd.api.auth import lost_runs, publishing
from raftd.api.auth.publishing import POLL_INTERVAL, publish_node
from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.workloads import jobs
from tests.raftd.api.leasing import CALM
from tests.raftd.node.cluster import running

AS_DAEMON = {"caller": DAEMON, "timeout": 5}


def start(host, boot=None):
    host.node.core.scheduler.in_task(publish_node, host.node, Store(host.node), boot)


async def values(host, prefix, after):
    await trio.sleep(after)
    return [item.value for item in (await Store(host.node).range(prefix, **AS_DAEMON)).items]


@pytest.mark.long
async def test_the_key_follows_a_drain_even_without_a_quorum(autojump_clock, tmp_path):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        key = f"raftd/drained/{host.name}".encode()
        start(host)
        assert await values(leader, key, 1) == []
        await leader.node.drain(host.name, drained=True, force=False, timeout=5)
        assert await values(leader, key, 0.1) == [b""]
        await Store(leader.node).delete(key, **AS_DAEMON)
        assert await values(leader, key, POLL_INTERVAL + 1) == [b""]
        cluster.network.isolate(host.name, cluster.names)
        await host.node.drain(None, drained=False, force=False, timeout=5)
        assert await values(leader, key, 8) == [b""]
        cluster.network.heal()
        assert await values(leader, key, 8) == []


async def test_the_leader_deletes_the_drain_of_a_former_member(autojump_clock, tmp_path):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        member = (await cluster.followers())[0].name.encode()
        for name in (member, b"former"):
            await Store(leader.node).put(b"raftd/drained/" + name, name, **AS_DAEMON)
        start(leader)
        assert await values(leader, b"raftd/drained/", 1) == [member]


async def test_a_boot_is_written_only_if_there_are_jobs(autojump_clock, tmp_path):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        start(leader, b"first")
        assert await values(leader, b"", 1) == []
        await Store(leader.node).put(b"raftd/jobs/a", b"", **AS_DAEMON)
        start(leader, b"second")
        assert await values(leader, b"raftd/boots/", 1) == [b"second"]


async def test_a_node_follows_a_drain_from_the_time_of_a_partition(autojump_clock, tmp_path):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        key = f"raftd/drained/{host.name}".encode()
        start(host)
        await trio.sleep(1)
        cluster.network.isolate(host.name, cluster.names)
        await Store(leader.node).put(key, b"requested", **AS_DAEMON)
        cluster.network.heal()
        assert await values(leader, key, POLL_INTERVAL + 1) == [b""]
        assert host.node.report().drained


async def test_a_node_that_is_behind_does_not_follow_a_withdrawn_drain_request(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(publishing, "POLL_INTERVAL", 1.0)
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        key = f"raftd/drained/{host.name}".encode()
        start(host)
        await trio.sleep(0.2)
        await Store(leader.node).put(key, b"requested", **AS_DAEMON)
        await trio.sleep(0.5)
        assert await host.get(key.decode(), stale=True) == "requested"
        cluster.network.isolate(host.name, cluster.names)
        await Store(leader.node).delete(key, **AS_DAEMON)
        await trio.sleep(0.5)  # the node's routine check finds the request in its own state
        cluster.network.heal()
        assert await values(leader, key, 1.5) == []
        assert not host.node.report().drained


def tracked_run(**fields):
    now_ms = time.time_ns() // 1_000_000
    run = jobs.Run("abc.1", "", 10**15, now_ms, 0, boot="b", is_tracked=True)
    return jobs.encode(run._replace(**fields))


async def test_a_node_marks_only_its_own_runs_that_have_ended_as_lost(
    autojump_clock, tmp_path, monkeypatch
):
    monkeypatch.setattr(job_host, "_INVOCATIONS", tmp_path)
    (tmp_path / "invocation:active.service").symlink_to("abc")
    (tmp_path / "invocation:restarted.service").symlink_to("def")
    alive = job_host.identify(str(os.getpid()))
    gone = job_host.identify(str(2**22 + 1))
    runs = {
        "alive": tracked_run(process=alive),
        "killed": tracked_run(process=gone),
        "untracked": tracked_run(process=gone, is_tracked=False),
        "rebooted": tracked_run(process=alive, boot="a"),
        "contained": tracked_run(process="1:7"),
        "contained-for-long": tracked_run(process="1:7", every_ms=1, started_ms=0),
        "invalid": b"[",
    }
    for name in ("active", "restarted", "stopped"):
        runs[name] = tracked_run(service=job_host.identify(f"{name}.service"))
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        start(host, b"b")
        for name, value in runs.items():
            await Store(host.node).put(f"raftd/jobs/{name}".encode(), value, **AS_DAEMON)
        await Store(leader.node).put(b"raftd/jobs/elsewhere", runs["killed"], **AS_DAEMON)
        await trio.sleep(POLL_INTERVAL + 1)
        items = (await Store(leader.node).range(b"raftd/jobs/", **AS_DAEMON)).items
        lost = {item.key.decode().split("/")[-1] for item in items if b'"lost"' in item.value}
        assert lost == {"killed", "rebooted", "contained-for-long", "restarted", "stopped"}


async def test_marking_a_run_as_lost_does_not_overwrite_a_concurrent_claim(
    autojump_clock, tmp_path, monkeypatch
):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        store = Store(leader.node)
        await store.put(b"raftd/jobs/a", tracked_run(boot="earlier"), **AS_DAEMON)
        txn = store.txn

        async def txn_after_a_claim(*arguments, **options):
            await store.put(b"raftd/jobs/a", b"the next run", **AS_DAEMON)
            return await txn(*arguments, **options)

        monkeypatch.setattr(store, "txn", txn_after_a_claim)
        await lost_runs.mark(store, leader.name, "b", timeout=5)
        assert await values(leader, b"raftd/jobs/", 0) == [b"the next run"]


async def test_lost_runs_are_found_on_all_pages_and_the_search_needs_no_quorum(
    autojump_clock, tmp_path, monkeypatch
):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        store = Store(leader.node)
        runs = [
            tracked_run(boot="earlier", result="success"),
            tracked_run(process=job_host.identify(str(os.getpid()))),
            tracked_run(boot="earlier"),
        ]
        for number, run in enumerate(runs):
            await store.put(b"raftd/jobs/%d" % number, run, **AS_DAEMON)
        monkeypatch.setattr(store, "range", partial(store.range, limit=1))
        await lost_runs.mark(store, leader.name, "", timeout=5)
        assert await values(leader, b"raftd/jobs/", 0) == runs
        await lost_runs.mark(store, leader.name, "b", timeout=5)
        marked = [b'"lost"' in value for value in await values(leader, b"raftd/jobs/", 0)]
        assert marked == [False, False, True]
        cluster.network.isolate(leader.name, [*cluster.hosts])
        await lost_runs.mark(store, leader.name, "b", timeout=5)


@pytest.mark.long
async def test_a_note_ends_with_its_drain_even_if_the_key_remains(autojump_clock, tmp_path):
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        note = f"raftd/drain-notes/{host.name}".encode()
        start(host)
        await host.node.drain(None, drained=True, force=True, timeout=5)
        await Store(leader.node).put(note, b"first", **AS_DAEMON)
        assert await values(leader, note, POLL_INTERVAL + 1) == [b"first"]
        cluster.network.isolate(host.name, cluster.names)
        for drained in (False, True):
            await host.node.drain(None, drained=drained, force=True, timeout=5)
        cluster.network.heal()
        assert await values(leader, note, 8) == []
