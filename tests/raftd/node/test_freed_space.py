"""Deleted and overwritten values leave the store, after watchers have had time to read them."""

from __future__ import annotations

from random import Random

import pytest
import trio

from raftd.node.admin import trimming
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.changes import trimmed
from raftd.state_machine.kv.commands import Delete, DeletePrefix, LeaseGrant, Put, Trim, Txn
from tests.raftd.node.cluster import Cluster, Host, running, until
from tests.raftd.node.trimming import MUCH, states

RECENT_S = 30
WAYS = ("single", "prefix", "lease", "transaction", "overwrite")


@pytest.fixture(autouse=True)
def short_times(autojump_clock, monkeypatch):
    monkeypatch.setattr(trimming, "RECENT_MS", RECENT_S * 1000)


async def do(host: Host, command: commands.Command) -> None:
    result = await host.node.propose(commands.encode(command), uid=0, timeout=5)
    assert not isinstance(commands.decode_result(result), commands.Refused | commands.Invalid)


def retained(host: Host) -> int:
    """Return the size of all stored keys and values, except for the current versions."""
    return host.store._writer.execute(
        "SELECT total(length(key) + ifnull(length(value), 0)) FROM events"
        " WHERE id NOT IN (SELECT event FROM items)"
    ).fetchone()[0]


def present(host: Host) -> dict[bytes, bytes]:
    query = "SELECT items.key, value FROM items JOIN events ON id = event"
    return dict(host.store._writer.execute(query))


async def watch(host: Host, after: int) -> dict[bytes, bytes]:
    """Return the previous values that a watcher of big/ gets if it resumes after this revision."""
    seen = {}
    while after < host.node.applied_index:
        query = queries.encode(queries.Following(b"big/", True, after, previous_bytes=1 << 30))
        answer = queries.decode_answer(await host.node.read(query, stale=False, timeout=5))
        assert isinstance(answer, queries.Followed)
        seen |= {e.key: e.previous.value for e in (*answer.events, *(answer.rest or ()))}
        after = answer.last
    return seen


async def fill_and_remove(host: Host, way: str, rng: Random) -> tuple[int, dict[bytes, bytes]]:
    """Return the revision before the removal, and the removed values."""
    count, size = rng.choice((1, 5, 30)), rng.choice((2, 5, 12)) * MUCH
    values = {b"big/%d" % n: rng.randbytes(size // count) for n in range(count)}
    lease = rng.getrandbits(60) if way == "lease" else 0
    if lease:
        await do(host, LeaseGrant(5000, lease))
    for key, value in values.items():
        await do(host, Put(key, value, lease))
    before = host.node.applied_index
    if rng.random() < 0.5:  # 0.5.0 trims the history of large writes, but not of their removal
        await do(host, Trim(before))
    if lease:
        await until(lambda: b"big/0" not in present(host))
        return before, values
    await trio.sleep(rng.choice((0, 3, 20)))
    for command in {
        "single": map(Delete, values),
        "prefix": [Txn((), (DeletePrefix(b"big/"),))],
        "transaction": [Txn((), (Put(b"other", b"v"), *map(Delete, values)))],
        "overwrite": [Put(key, b"small") for key in values],
    }[way]:
        await do(host, command)
    return before, values


async def disturb(cluster: Cluster, rng: Random) -> None:
    leader = await cluster.leader()
    match rng.choice(("idle", "idle", "write", "transfer", "crash")):
        case "write":
            await leader.put("other", "v")
        case "transfer":
            await leader.node.transfer_leadership(None, timeout=5)
        case "crash":
            await cluster.crash(leader.name)
            await cluster.start(leader.name)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 6))]
)
async def test_removed_values_stay_for_watchers_and_then_leave(tmp_path, seed):
    rng = Random(seed)
    async with running(tmp_path, history_bytes=MUCH) as cluster:
        for way in rng.sample(WAYS, len(WAYS)):
            before, values = await fill_and_remove(await cluster.leader(), way, rng)
            removed_at = trio.current_time()
            await trio.sleep(rng.uniform(0, 4))
            await disturb(cluster, rng)
            await trio.sleep_until(removed_at + 14.5)
            leader = await cluster.leader()
            assert (await watch(leader, before)).items() >= values.items(), way
            current = present(leader)
            for seconds, limit in (26, 4 * MUCH), (RECENT_S + 4, MUCH):
                await trio.sleep_until(removed_at + seconds)
                assert max(map(retained, cluster.hosts.values())) <= limit, way
            assert present(leader) == current
            assert len(states(cluster)) == 1


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_an_overwritten_value_counts_once_and_without_delay(tmp_path, seed):
    rng = Random(seed)
    async with running(tmp_path, 1, history_bytes=MUCH) as cluster:
        leader = await cluster.leader()
        for _ in range(250):
            await leader.put(f"key{rng.randrange(5)}", "v" * rng.randint(1500, 2500))
        await trio.sleep(4)
        assert 3.7 * MUCH < retained(leader) <= 4 * MUCH
        await trio.sleep(RECENT_S)
        assert 0.9 * MUCH < retained(leader) <= MUCH


@pytest.mark.long
async def test_a_burst_of_short_lived_keys_is_trimmed_without_delay(tmp_path):
    async with running(tmp_path, 1, history_bytes=MUCH) as cluster:
        leader = await cluster.leader()
        for _ in range(100):
            await leader.put("key", "v" * 8000)
            await do(leader, Delete(b"key"))
        await trio.sleep(4)
        assert 3.7 * MUCH < retained(leader) <= 4 * MUCH + 8000


async def test_current_values_do_not_count_and_an_idle_store_settles(tmp_path):
    async with running(tmp_path, 1, history_bytes=MUCH) as cluster:
        leader = await cluster.leader()
        for key in "ab":
            await leader.put(key, "v" * 5 * MUCH)
        await trio.sleep(RECENT_S + 5)
        assert trimmed(leader.store._writer.cursor()) == 0
        await do(leader, Delete(b"a"))
        for _ in range(17):  # entries without events do not extend the 15 seconds
            await do(leader, Delete(b"missing"))
            await trio.sleep(1)
        assert retained(leader) == 0
        await trio.sleep(60)
        entries = await leader.node.log_entries(1, 100)
        assert len([each for each in entries if each.what.startswith("trim")]) <= 3
