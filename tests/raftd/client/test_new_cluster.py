"""Watches and sessions notice that their node was set up again, and raise no false alarm."""

from __future__ import annotations

import random
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest
import trio

from raftd.client import CallFailed, Client, SessionLost, TimedOut, deadline, leases, locks
from raftd.client.origin import VERSION
from raftd.client.position import Position
from tests.raftd.client.answers import change, event, item, keys
from tests.raftd.client.outages import OUTAGES, World
from tests.support import canned
from tests.support.fake_daemon import SILENCE, Error, FakeDaemon, Raw, Stream
from tests.support.waiting import PATIENCE_S

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 4))]
BUSY = Error("io.raftd.Node.TooManyConnections", {"limit": 1})


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_mirror_follows_restarts_and_rebuilds(tmp_path, monkeypatch, seed):
    """The members keep their cluster ID, and the new log ends before or after the old one."""
    monkeypatch.setattr(deadline, "time", SimpleNamespace(monotonic=trio.current_time))
    rng = random.Random(seed)
    world = World(tmp_path)
    mirror = {}
    resyncs = []

    async def follow(client):
        async with client.watch("k/", prefix=True, current=True) as changes:
            async for each in changes:
                if each.resync:
                    resyncs.append(each.revision)
                    mirror.clear()
                mirror.update({event.key: event.text for event in each.events})

    async def write(client):
        for _ in range(rng.choice([1, 12])):
            with suppress(CallFailed):
                await client.put(f"k/{rng.randrange(20)}", str(rng.random()))

    async with world.nodes.running(), trio.open_nursery() as tasks:
        client = await world.client()
        tasks.start_soon(follow, client)
        await write(client)
        await trio.sleep(1)
        faults = [*rng.sample(OUTAGES, 2), "rebuilt", "rebuilt"]
        rng.shuffle(faults)
        rebuilds = 0
        for fault in faults:
            if fault == "rebuilt":
                await world.nodes.replace_cluster(keeps_id=True)
                rebuilds += 1
            else:
                await world.outage(fault, rng.choice([0.5, 8]))
            await write(client)
            await trio.sleep(8)
            assert mirror == {each.key: each.text async for each in client.range("k/")}
            assert len(resyncs) == 1 + rebuilds
        tasks.cancel_scope.cancel()


async def test_a_session_does_not_take_over_a_lease_of_the_new_cluster(tmp_path, monkeypatch):
    for module in (deadline, leases, locks):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=trio.current_time))
    monkeypatch.setattr(leases, "boot_time", trio.current_time)
    world = World(tmp_path)
    async with world.nodes.running():
        client = await world.client()
        for _ in range(5):
            await client.put("k", "v")
        old = await client.lock("a", ttl=60)
        await world.nodes.replace_cluster(keeps_id=True)
        await trio.sleep(8)
        while (await client.put("k", "v")).revision < old.id - 1:
            pass
        async with await client.lock("a") as new:
            assert new.id == old.id
            with pytest.raises(SessionLost, match="set up again"):
                await old.wait(1)
            await old.aclose()
            await new.wait(1)


def serve_in_turn(daemon: FakeDaemon, nodes: list[tuple[str, str]]) -> None:
    """Let each (cluster ID, node ID) serve one change."""

    def version(_):
        cluster_id, node_id = nodes[0]
        return {"cluster_id": cluster_id, "node_id": node_id}

    def watch(call):
        nodes.pop(0)
        revision = call["after"] + 1
        return Stream([change(revision, event(revision, "k"))], ends=True)

    daemon.answers.update(GetVersion=version, Watch=watch)
    daemon.answers["Range"] = keys(3, item("k"))


@pytest.mark.parametrize(
    ("nodes", "is_new"),
    [
        pytest.param([("a", "1"), ("a", "1")], False, id="restart"),
        pytest.param([("a", "1"), ("a", "2")], True, id="same files"),
        pytest.param([("a", "1"), ("b", "1")], True, id="another cluster"),
    ],
)
def test_only_a_different_id_causes_a_resync(daemon, nodes, is_new) -> None:
    serve_in_turn(daemon, [*nodes])
    with Client(daemon.path) as client, client.watch("k", after=10) as changes:
        *earlier, last = (next(changes) for _ in nodes)
    assert not any(each.resync for each in earlier)
    assert (last.resync, last.revision) == ((True, 3) if is_new else (False, 10 + len(nodes)))


def test_a_new_node_id_causes_a_resync_even_before_the_revision_exists() -> None:
    position = Position("k", prefix=False, after=10, current=False)
    for node_id in "112":
        assert position.next_call() is None
        position.connected(VERSION.answer({"cluster_id": "a", "node_id": node_id}))
    assert position.next_call() is not None


def test_a_resync_does_not_mix_the_keys_of_two_clusters(client, daemon) -> None:
    node_ids = iter("12")
    pages = iter([keys(40, item("a"), more=True), keys(3, item("b"))])
    daemon.answers["GetVersion"] = lambda _: {"cluster_id": "a", "node_id": next(node_ids)}
    daemon.answers["Range"] = lambda _: next(pages)
    with client.watch("", prefix=True, current=True) as changes:
        assert [each.key for each in next(changes).events] == ["b"]
    assert not {"after", "revision"} & daemon.asked("Range")[1].keys()


def test_a_watch_that_has_not_begun_needs_no_resync(client, daemon) -> None:
    node_ids = iter("122")
    pages = iter([Raw(b""), keys(3)])
    daemon.answers["GetVersion"] = lambda _: {"cluster_id": "a", "node_id": next(node_ids)}
    daemon.answers["Range"] = lambda _: next(pages)
    daemon.answers["Watch"] = Stream([change(4, event(4, "k"))])
    with client.watch("k") as changes:
        assert not next(changes).resync


@pytest.mark.parametrize("failure", [BUSY, SILENCE, Raw(b"")], ids=["busy", "silent", "gone"])
def test_a_node_that_does_not_respond_is_asked_again(daemon, failure) -> None:
    before, after = ({"cluster_id": "a", "node_id": node_id} for node_id in "12")
    versions = [before, failure]
    daemon.answers["GetVersion"] = lambda _: versions.pop(0) if versions else after
    daemon.answers["Watch"] = Stream([change(11, event(11, "k"))], ends=True)
    daemon.answers["Range"] = keys(3)
    with Client(daemon.path, timeout=1) as client:
        changes = client.watch("k", after=10, timeout=PATIENCE_S)
        assert [next(changes).resync for _ in range(2)] == [False, True]
        changes.close()


def test_the_question_stays_pending_while_the_caller_times_out(make_client, daemon) -> None:
    go_on = threading.Event()
    daemon.answers["GetVersion"] = lambda _: go_on.wait(PATIENCE_S) and canned.version()
    daemon.answers["Watch"] = Stream([change(11, event(11, "k"))])
    client = make_client(daemon.path, timeout=PATIENCE_S)
    with client, client.watch("k", after=10, timeout=0.05) as changes:
        with pytest.raises(TimedOut, match="no change from"):
            next(changes)
        go_on.set()
        while True:
            with suppress(TimedOut):
                assert next(changes).revision == 11
                break
    assert len(daemon.asked("GetVersion")) == 1
