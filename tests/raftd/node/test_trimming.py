"""The history of keys is kept within its limits, in the same way on all nodes."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd import errors
from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.node.admin import trimming
from raftd.state_machine.kv.commands import Compare, Get, Put, Txn
from raftd.state_machine.kv.outcome import Done
from tests.raftd.node.cluster import Host, running, until
from tests.raftd.node.trimming import MUCH, states

pytestmark = pytest.mark.long


def kept(host: Host) -> int:
    (size,) = host.store._writer.execute(
        "SELECT sum(length(key) + length(value) + 64) FROM events"
    ).fetchone()
    return int(size)


async def test_the_history_is_trimmed_to_its_size_limit(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trimming, "STEP_EVENTS", 5)
    monkeypatch.setattr(trimming, "RECENT_MS", 30_000)
    async with running(tmp_path, history_bytes=MUCH) as cluster:
        leader = await cluster.leader()
        store = Store(leader.node)
        for number in range(30):
            await leader.put(f"key{number % 3}", "v" * 1000)
        await trio.sleep(10)
        assert (await store.history(b"", prefix=True, caller=Caller(0), timeout=1)).trimmed == 0, (
            "it is little"
        )
        for number in range(300):
            await leader.put(f"key{number % 3}", "v" * 1000)
        await trio.sleep(10)
        assert MUCH * 3.8 < kept(leader) < MUCH * 4.1, "it is recent"
        await trio.sleep(30)
        assert MUCH * 0.8 < kept(leader) < MUCH * 1.1
        await until(lambda: len(states(cluster)) == 1)
        found = await store.history(b"", prefix=True, caller=Caller(0), timeout=1)
        assert found.trimmed > 200
        first = await store.range(revision=found.trimmed, caller=Caller(0), timeout=1)
        assert [item.key for item in first.items] == [b"key0", b"key1", b"key2"]
        with pytest.raises(errors.Trimmed):
            await store.range(revision=found.trimmed - 1, caller=Caller(0), timeout=1)
        last = leader.node.applied_index
        await trio.sleep(60)
        entries = await leader.node.log_entries(last + 1, 100)
        assert not [entry for entry in entries if entry.what.startswith("trim")]


async def test_the_history_is_trimmed_by_age_even_after_a_leader_change(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, history_age=100.0) as cluster:
        leader = await cluster.leader()
        for value in ("1", "2", "3"):
            await leader.put("key", value)
        await trio.sleep(60)
        await leader.put("key", "4")
        await leader.node.transfer_leadership(None, timeout=5)
        leader = await cluster.leader()
        store = Store(leader.node)
        assert len((await store.history(b"key", caller=Caller(0), timeout=1)).events) == 4
        await trio.sleep(60)
        found = await store.history(b"key", caller=Caller(0), timeout=1)
        assert [event.value for event in found.events] == [b"4", b"3"], "what there was 100 s ago"
        await trio.sleep(60)
        found = await store.history(b"key", caller=Caller(0), timeout=1)
        assert [event.value for event in found.events] == [b"4"]
        await until(lambda: len(states(cluster)) == 1)


async def test_a_transaction_through_any_node_returns_what_it_has_read(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        for number, host in enumerate(cluster.hosts.values()):
            version = Compare(b"key", "version", "=", number)
            txn = Txn((version,), (Get(b"key"), Put(b"key", b"%d" % number), Get(b"key")))
            before = trio.current_time()
            outcome = await Store(host.node).txn(txn, caller=Caller(0), timeout=5)
            assert trio.current_time() - before < 0.05, "it does not wait for a heartbeat"
            old, put, new = outcome.results
            assert [item.value for item in old.items] == ([b"%d" % (number - 1)] if number else [])
            assert put == Done()
            assert [item.value for item in new.items] == [b"%d" % number]


async def test_steps_have_pauses_unless_trimming_is_far_behind(
    autojump_clock, tmp_path, monkeypatch
):
    monkeypatch.setattr(trimming, "STEP_EVENTS", 1)
    async with running(tmp_path, 1, history_bytes=MUCH) as cluster:
        leader = await cluster.leader()
        sizes = {}
        for _ in range(600):  # in no time
            await leader.put("key", "v" * 1000)
        leader.node.applier.on_applied.append(
            lambda *_: sizes.update({trio.current_time(): kept(leader) / (4 * MUCH)})
        )
        await trio.sleep(5)
    times = list(sizes)
    assert 1.2 < sizes[times[0]] < 1.25, "so far it goes without a pause"
    assert sizes[times[-1]] == pytest.approx(1, abs=0.02)
    assert times[-1] - times[-2] == pytest.approx(trimming.STEP_INTERVAL, rel=0.1)
