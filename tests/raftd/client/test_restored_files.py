"""A watch notices data directories that were restored from a file backup, with no false alarm."""

from __future__ import annotations

import random
import shutil
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

import pytest
import trio

from raftd.client import CallFailed, TimedOut, deadline
from raftd.client.errors import CallError
from raftd.client.origin import Origin
from raftd.client.position import Position
from tests.raftd.client.answers import change, event, item, keys
from tests.raftd.client.outages import OUTAGES, World


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(deadline, "time", SimpleNamespace(monotonic=trio.current_time))
    return World(tmp_path)


def back_up(directory):
    shutil.copytree(directory, directory.with_suffix(".backup"), dirs_exist_ok=True)


def restore(directory):
    shutil.rmtree(directory)
    shutil.copytree(directory.with_suffix(".backup"), directory)


@asynccontextmanager
async def after_backup(world):
    async with world.nodes.running():
        client = await world.client()
        await client.put("k/kept", "yes")
        await world.with_nodes_off(back_up)
        yield client


async def write(client, key, count):
    for number in range(count):
        await client.put(key, str(number))


def summary(delivered):
    return delivered.resync, [each.key for each in delivered.events]


@pytest.mark.parametrize(
    ("lost", "others"),
    [
        pytest.param("k/lost", 0, id="behind"),
        pytest.param("k/lost", 20, id="passed"),
        pytest.param("other", 20, id="passed with a skipped change", marks=pytest.mark.long),
    ],
)
async def test_a_watch_resyncs_after_a_restore(world, lost, others):
    async with after_backup(world) as client:
        await write(client, "other", 8)
        async with client.watch("k/", prefix=True, timeout=2) as changes:
            await client.put(lost, "yes")
            with suppress(TimedOut):
                await anext(changes)
            await world.with_nodes_off(restore)
            await client.put("k/new", "yes")
            await write(client, "other", others)
            assert summary(await anext(changes)) == (True, ["k/kept", "k/new"])
            await client.put("k/next", "yes")
            assert summary(await anext(changes)) == (False, ["k/next"])


async def test_a_lagging_node_without_a_quorum_causes_no_resync(world, monkeypatch):
    """The watch moves to another node, which stands for its own node after a loss of power."""
    monkeypatch.setattr(Origin, "__ne__", lambda *_: False)
    async with world.nodes.running():
        client = await world.client()
        world.nodes.cut("node2", is_cut=True)
        await write(client, "k", 3)
        changes = client.watch("k", after=0, timeout=12)
        assert [(await anext(changes)).events[0].text for _ in range(3)] == ["0", "1", "2"]
        await client.put("k", "3")
        async with changes:  # which disconnects
            await client._pool.aclose()
            client._pool._path = "node2"
            with pytest.raises(TimedOut, match="no change"):
                await anext(changes)
            world.nodes.cut("node2", is_cut=False)
            delivered = await anext(changes)
        assert (delivered.resync, delivered.events[0].text) == (False, "3")


@pytest.mark.long
async def test_a_watch_needs_no_quorum_and_waits_for_a_future_revision(world):
    async with world.nodes.running():
        client = await world.client()
        first = await client.put("k", "0")
        await client.put("k", "1")
        changes = client.watch("k", after=first.revision - 1, timeout=2)
        future = client.watch("k", after=first.revision + 30, timeout=2)
        await anext(changes)
        for _ in range(2):
            async with future:
                with pytest.raises(TimedOut, match="no change"):
                    await anext(future)
        world.nodes.cut("node1", is_cut=True)
        await trio.sleep(5)
        async with changes:
            assert (await anext(changes)).events[0].text == "1"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_a_mirror_follows_outages_and_restores(world, seed):
    rng = random.Random(seed)
    mirror = {}

    async def catch_up():
        resyncs = 0
        with suppress(TimedOut):
            async for each in changes:
                if each.resync:
                    resyncs += 1
                    mirror.clear()
                mirror.update({event.key: event.text for event in each.events})
        stored = {each.key: each.text async for each in client.range("k/")}
        assert {key: text for key, text in mirror.items() if text is not None} == stored
        return resyncs

    async def change_keys():
        for _ in range(rng.choice([1, 15])):
            key = rng.choice(["other", f"k/{rng.randrange(4)}"])
            with suppress(CallFailed):
                await (
                    client.put(key, str(rng.random())) if rng.randrange(3) else client.delete(key)
                )

    async with after_backup(world) as client:
        changes = client.watch("k/", prefix=True, current=True, timeout=8)
        assert await catch_up() == 1
        for fault in rng.sample([*OUTAGES, "restored", "restored"], 6):
            await change_keys()
            await catch_up()
            if fault == "restored":
                await world.with_nodes_off(restore)
            else:
                await world.outage(fault, rng.choice([0.5, 8]))
            await change_keys()
            assert await catch_up() <= (fault == "restored")
        await changes.aclose()


@pytest.mark.parametrize(("trimmed", "is_resync"), [(10, True), (11, False)])
def test_a_change_that_was_trimmed_is_not_missed(trimmed, is_resync):
    position = Position("k", prefix=False, after=10, current=False)
    position.follow(position.stream().answer(change(11, event(11, "k", None))))
    position.connected(position._origin)
    position.checked(None)
    position.checked(position.next_check().answer({"events": [], "trimmed": trimmed}))
    assert (position.next_call() is not None) == is_resync


def test_a_restore_between_two_pages_starts_the_resync_again():
    position = Position("", prefix=True, after=None, current=True)
    position.read(position.next_call().answer(keys(40, item("a"), more=True)))
    position.refused(CallError("io.raftd.KV.Refused", {"code": "future-revision", "reason": ""}))
    assert not {"after", "revision"} & position.next_call().parameters.keys()
