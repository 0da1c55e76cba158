"""Nodes of two versions in one cluster: the newer one is made up here, with the next level."""

from __future__ import annotations

import itertools
import sqlite3
from pathlib import Path
from typing import ClassVar

import msgspec
import pytest
import trio
from trio.testing import MockClock

from raftd import errors
from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.state_machine import features
from raftd.state_machine.kv.commands import BaseCommand, Changed, decode_result, encode
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.state_hash import context_of
from raftd.state_machine.state_machine import Committed
from tests.raftd.node.cluster import Cluster, Host, running, until

CURRENT = features.SUPPORTED
NEWER = CURRENT + 1
SEVERAL_CHECKS = 35.0
"""Seconds."""


class Rename(BaseCommand, frozen=True, tag=99):
    """A command that only the newer version knows."""

    feature_level: ClassVar[int] = NEWER
    key: bytes
    new: bytes


decode_rename = msgspec.msgpack.Decoder(Rename).decode


class NewerTables(KeyValueTables):
    """Knows `Rename`. It also changes a result: `existed` is always True."""

    def knows(self, body: bytes) -> bool:
        return body[1] == 99 or super().knows(body)

    def apply(self, cursor: sqlite3.Cursor, entry: Committed) -> bytes:
        assert entry.body is not None
        try:
            command = decode_rename(entry.body)
        except msgspec.ValidationError:
            result = super().apply(cursor, entry)
            if entry.feature_level >= NEWER:
                result = encode(msgspec.structs.replace(decode_result(result), existed=True))
            return result
        cursor.execute("UPDATE items SET key = ? WHERE key = ?", (command.new, command.key))
        return encode(Changed(entry.index, existed=cursor.rowcount > 0))


@pytest.fixture(autouse=True)
def _newer_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(features, "SUPPORTED", NEWER)
    monkeypatch.setitem(features.FIRST_VERSIONS, NEWER, "9.8")


async def upgrade(cluster: Cluster, name: str) -> None:
    """Restart a node, which has the newer version then."""
    cluster.settings = msgspec.structs.replace(cluster.settings, feature_level=NEWER)
    cluster.tables = NewerTables
    await cluster.crash(name)
    await cluster.start(name)


async def write(cluster: Cluster) -> None:
    """Change keys on all nodes, again and again, whether they answer or not."""
    for number in itertools.count():
        await trio.sleep(0.2)
        host = cluster[cluster.names[number % 3]]
        store = Store(host.node)
        key = b"%d" % (number % 10)
        with trio.move_on_after(1):
            try:
                await store.put(key, b"%d" % number, caller=Caller(0), timeout=1)
                await store.delete(key if number % 4 else b"none", caller=Caller(0), timeout=1)
            except errors.CallFailed:
                pass


async def rename(host: Host) -> Changed:
    return await Store(host.node).change(Rename(b"old", b"new"), caller=Caller(0), timeout=5)


async def refuses(host: Host) -> None:
    with pytest.raises(errors.Refused, match=r"requires raftd 9\.8 or later on all members"):
        await rename(host)


@pytest.mark.long
async def test_a_new_command_waits_until_all_members_are_upgraded(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The nodes compare their states all the time, and clients go on writing."""
    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        last = await cluster.leader()
        others = await cluster.followers()
        await Store(last.node).put(b"old", b"v", caller=Caller(0), timeout=5)
        nursery.start_soon(write, cluster)
        for host in others:
            await upgrade(cluster, host.name)
            await refuses(host)  # else it would forward the command to an older leader
            await trio.sleep(SEVERAL_CHECKS)
            await host.node.transfer_leadership(host.name, timeout=5)
            await refuses(host)
            await trio.sleep(SEVERAL_CHECKS)
            assert same_state(cluster) == CURRENT
        await upgrade(cluster, last.name)
        await until(lambda: all(host.node.feature_level == NEWER for host in [*others, last]))
        assert await rename(last)
        assert await Store(others[0].node).get(b"new", caller=Caller(0), timeout=5)
        deleted = await Store(last.node).delete(b"never there", caller=Caller(0), timeout=5)
        assert deleted.existed  # the changed result
        await trio.sleep(SEVERAL_CHECKS)
        assert same_state(cluster) == NEWER
        nursery.cancel_scope.cancel()


def same_state(cluster: Cluster) -> int:
    """All nodes have compared their states, and none differs. Returns the feature level."""
    contexts = [context_of(host.store) for host in cluster.hosts.values()]
    assert all(context.check_index for context in contexts)
    assert [host.node.core.health.wrong_state for host in cluster.hosts.values()] == [None] * 3
    return min(context.level for context in contexts)


def test_invalid_commands_have_a_fixed_result() -> None:
    """Results are hashed, so they must not contain what another version of a library says."""
    with sqlite3.connect(":memory:") as connection:
        results = {
            KeyValueTables().apply(connection.cursor(), Committed(1, 1, 0, body))
            for body in (b"\x91\x01", b"\x91\x05", encode((1, b"key", b"value", -1)))
        }
    connection.close()
    assert len(results) == 1


async def test_an_upgraded_leader_appends_no_command_that_its_followers_lack(tmp_path):
    async with running(tmp_path) as cluster:
        old = await cluster.leader()
        follower, _ = await cluster.followers()
        await upgrade(cluster, follower.name)
        await trio.sleep(1)
        await old.node.transfer_leadership(follower.name, timeout=5)
        await trio.sleep(5)
        before = old.node.core.state.log.last_index
        await refuses(cluster[follower.name])
        assert (old.node.core.state.log.last_index, old.node.feature_level) == (before, CURRENT)
