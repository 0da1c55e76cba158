"""Watches: each revision once, in order, and whole, on any node."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from raftd.api.base.access import Caller
from raftd.api.kv.revisions import Encoded
from raftd.api.kv.store import Store
from raftd.api.kv.watches import PAUSE, PROGRESS_INTERVAL, Watch, Watches, WatchUpdate
from raftd.errors import Busy, Trimmed
from raftd.offline.stopped import new_identity, seed
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.scheduler.future import Future
from raftd.state_machine import database
from raftd.state_machine.kv import history, leases
from raftd.state_machine.kv.commands import Delete, Put, Trim, Txn
from raftd.state_machine.kv.queries import Event, Following, Touched
from raftd.state_machine.sqlite import SqliteState
from raftd.storage.files import REAL_FILES
from tests.raftd.node.cluster import CLUSTER_ID, Cluster, Host, running

ANY = 60.0


def stored(host: Host) -> Store:
    return Store(host.node)


async def put(host: Host, key: str, value: str = "") -> int:
    done = await stored(host).put(key.encode(), value.encode(), caller=Caller(0), timeout=ANY)
    return done.revision


def keys(change: WatchUpdate) -> list[bytes]:
    return [event.key for event in change.events]


async def take(watch: Watch, count: int) -> list[WatchUpdate]:
    """The next changes, without the replies that only tell how far the watch has come."""
    found: list[WatchUpdate] = []
    while len(found) < count:
        change = await watch.next()
        if change.events:
            found.append(change)
    return found


async def test_a_follower_delivers_each_revision_once_and_in_order(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader, (follower, _) = await cluster.leader(), await cluster.followers()
        with Watches(follower.node).watch(b"a", caller=Caller(0), prefix=True) as watch:
            first = await put(leader, "a1", "x")
            await put(leader, "b1")
            txn = Txn((), (Put(b"a2", b"y"), Delete(b"a1"), Put(b"c", b"")))
            both = await stored(leader).txn(txn, caller=Caller(0), timeout=ANY)
            one, two = await take(watch, 2)
        assert (one.revision, keys(one)) == (first, [b"a1"])
        assert (two.revision, keys(two)) == (both.revision, [b"a2", b"a1"])
        assert two.events[1].value is None


async def test_a_watch_is_resumed_on_another_node(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        with Watches(leader.node).watch(b"k", caller=Caller(0)) as watch:
            await put(leader, "k", "1")
            (seen,) = await take(watch, 1)
        missed = [await put(leader, "k", str(number)) for number in range(3)]
        other = (await cluster.followers())[0]
        with Watches(other.node).watch(b"k", caller=Caller(0), after=seen.revision) as watch:
            assert [change.revision for change in await take(watch, 3)] == missed


async def test_without_changes_a_watch_reports_its_progress(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        with Watches(host.node).watch(b"quiet", caller=Caller(0)) as watch:
            last = await put(host, "loud")
            start = trio.current_time()
            assert await watch.next() == WatchUpdate(last)
            assert trio.current_time() - start == pytest.approx(PROGRESS_INTERVAL, abs=0.1)


async def test_watchers_that_take_changes_at_once_share_one_reading(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a thousand watchers, each read counts."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        watches = Watches(host.node)
        read, queries = watches.read, []

        async def counted(query: Following | Touched, *reader) -> Any:
            queries.append(query)
            return await read(query, *reader)

        monkeypatch.setattr(watches, "read", counted)
        seen: list[list[int]] = [[] for _ in range(10)]
        async with trio.open_nursery() as nursery:
            for revisions in seen:
                nursery.start_soon(follow, watches, revisions, lambda: True)
            await trio.sleep(0.1)
            written = [await put(host, "k") for _ in range(5)]
            await trio.sleep(0.1)
            nursery.cancel_scope.cancel()
        assert seen == [written] * 10
        assert sum(isinstance(query, Following) for query in queries) <= 5


async def follow(watches: Watches, revisions: list[int], takes: Callable[[], bool]) -> None:
    """Record all changes of keys that start with "k", those that are taken at once and others."""

    def take_now(changes: list[WatchUpdate]) -> bool:
        is_taken = takes()
        if is_taken:
            revisions.extend(change.revision for change in changes)
        return is_taken

    with watches.watch(b"k", caller=Caller(0), prefix=True, send_now=take_now) as watch:
        while True:
            revisions.append((await take(watch, 1))[0].revision)


async def test_changes_that_cannot_be_taken_at_once_come_in_their_order(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        watches, dice = Watches(host.node), random.Random(1)
        seen: list[list[int]] = [[] for _ in range(10)]
        async with trio.open_nursery() as nursery:
            for revisions in seen:
                nursery.start_soon(follow, watches, revisions, lambda: dice.random() < 0.5)
            await trio.sleep(0.1)
            written = []
            for _ in range(100):
                written.append(await put(host, "k"))
                await trio.sleep(dice.choice((0, PAUSE, 2 * PAUSE)))
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
        assert seen == [written] * 10


async def test_a_change_comes_once_although_its_key_is_watched_in_several_ways(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The key is shorter than one of the prefixes, and as long as another."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        watches = Watches(host.node)
        seen: list[int] = []
        with (
            watches.watch(b"kkk", caller=Caller(0), prefix=True),
            watches.watch(b"kk", caller=Caller(0)),
        ):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(follow, watches, seen, lambda: True)
                await trio.sleep(0.1)
                written = [await put(host, key) for key in ("k", "kk", "kkk", "kkkk")]
                await trio.sleep(0.1)
                nursery.cancel_scope.cancel()
        assert seen == written


async def test_a_watch_finds_its_change_behind_many_of_other_keys(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One answer looks at a part of them only, and may have no change of this key."""
    monkeypatch.setattr(history, "MAX_FOLLOWED", 3)
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        for number in range(10):
            await put(host, f"loud{number}")
        last = await put(host, "quiet")
        with Watches(host.node).watch(b"quiet", caller=Caller(0), after=0) as watch:
            change = await watch.next()
        assert (change.revision, keys(change)) == (last, [b"quiet"])


async def test_watchers_are_woken_although_the_node_was_too_busy_at_first(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        with Watches(host.node).watch(b"k", caller=Caller(0)) as watch:
            monkeypatch.setattr(host.node, "read", lambda *_, **__: Future.failed(Busy()))
            now = await put(host, "k")
            await trio.sleep(1)
            monkeypatch.undo()
            assert (await take(watch, 1))[0].revision == now


class OneChange(Watches):
    """Of the key "k", at revision 1, for whoever reads after it was `seen`."""

    wakeups = SimpleNamespace(add=lambda wake: wake())

    def __init__(self) -> None:
        self.seen = 0

    async def page(self, *_):
        return 1, [Encoded(1, WatchUpdate(1, (Event(1, b"k", b"", 1, 1, 0, 0, "n1", 0),)))]

    def check_member(self) -> None:
        """Its node was not removed."""


@pytest.mark.parametrize("watchers", [1, 300])
async def test_a_waiting_watch_fails_when_a_restored_state_arrives(
    autojump_clock, tmp_path, watchers
):
    """A client of the earlier cluster has reconnected to a node that is still joining."""

    async def follow(watch):
        with watch, pytest.raises(Trimmed), trio.fail_after(3):
            await watch.next()

    async with running(tmp_path, 1) as cluster, trio.open_nursery() as nursery:
        host = await cluster.leader()
        await trio.sleep(5)
        watches, old = Watches(host.node), host.node.applied_index + 1
        for number in range(watchers):
            nursery.start_soon(follow, watches.watch(b"%d" % number, after=old, caller=Caller(0)))
        await trio.sleep(1)
        host.store._began_at = old + 2
        for _ in range(3):
            await host.put("other", "")


async def test_a_watch_that_is_woken_at_the_very_end_of_its_wait_has_the_change(
    autojump_clock: MockClock,
) -> None:
    """In half of the rounds, trio lets the watcher go on after the other task, which was due at the
    same time."""

    async def wake(watches: OneChange, watch: Watch) -> None:
        await trio.sleep(PROGRESS_INTERVAL)
        watch.wake()
        watches.seen = 1

    for _ in range(40):
        watches = OneChange()
        watch = Watch(watches, (b"k", False), 0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wake, watches, watch)
            assert keys(await watch.next()) == [b"k"]


async def test_a_watch_whose_history_was_trimmed_says_so(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        watches = Watches(host.node)
        before = await put(host, "k", "1")
        last = [await put(host, "k", str(number)) for number in range(5)][-1]
        with (
            watches.watch(b"k", caller=Caller(0), after=before) as late,
            watches.watch(b"k", caller=Caller(0), after=last) as quiet,
        ):
            await stored(host).change(Trim(last), caller=Caller(0), timeout=ANY)
            with pytest.raises(Trimmed, match=str(last)):
                await late.next()
            now = await put(host, "k", "new")
            assert (await take(quiet, 1))[0].revision == now


async def test_a_position_in_the_cluster_before_a_restore_is_too_old(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The watcher may have seen changes that were lost, up to any revision before the new ones."""
    first = 10**13
    old = SqliteState(tmp_path / "old")

    def write(path: Path) -> None:
        old.snapshot(path)
        database.begin_at(path, first, leases.reset_all)

    identity = new_identity(REAL_FILES, "n1", CLUSTER_ID)
    begin = SnapshotMetadata(first - 1, 1, Configuration(("n1",)))
    seed(REAL_FILES, tmp_path / "n1", identity, begin, write)
    old.close()
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        watches = Watches(host.node)
        for after in (0, 20, first - 2):
            with (
                watches.watch(b"k", caller=Caller(0), after=after) as watch,
                pytest.raises(Trimmed),
            ):
                await watch.next()
        with watches.watch(b"k", caller=Caller(0), after=first - 1) as watch:
            now = await put(host, "k")
            assert (await take(watch, 1))[0].revision == now > first


async def test_a_quiet_watch_is_not_late_because_other_keys_were_trimmed(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        with Watches(host.node).watch(b"quiet", caller=Caller(0)) as watch:
            last = [await put(host, "loud", str(number)) for number in range(5)][-1]
            assert await watch.next() == WatchUpdate(last)
            await stored(host).change(Trim(last), caller=Caller(0), timeout=ANY)
            now = await put(host, "quiet")
            assert (await take(watch, 1))[0].revision == now


@pytest.mark.long
async def test_many_watchers_get_everything_while_nodes_fail(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        written: list[int] = []
        seen: dict[int, list[int]] = {number: [] for number in range(20)}

        async def follow(number: int, host: Host) -> None:
            with Watches(host.node).watch(b"k", caller=Caller(0), prefix=True, after=0) as watch:
                while True:
                    change = await watch.next()
                    if change.events:
                        seen[number].append(change.revision)

        async with trio.open_nursery() as nursery:
            host = (await cluster.followers())[0]
            for number in seen:
                nursery.start_soon(follow, number, host)
            await write_through_elections(cluster, host, written)
            await trio.sleep(10)
            nursery.cancel_scope.cancel()
        assert all(found == written for found in seen.values())


async def write_through_elections(cluster: Cluster, host: Host, written: list[int]) -> None:
    for number in range(60):
        written.append(await put(host, f"k{number % 7}"))
        if number % 20 == 10:
            leader = await cluster.leader()
            if leader is not host:
                await cluster.crash(leader.name)
                await cluster.start(leader.name)
