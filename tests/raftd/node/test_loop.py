"""The loop carries out the parts of an update in their order, and survives unreadable entries."""

import math
from contextlib import asynccontextmanager
from errno import EIO, ENOENT
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from trio.testing import wait_all_tasks_blocked

from raftd.node.loop import Loop
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.state import Role
from raftd.raft.update import EntriesWanted, SnapshotChunk, Update
from raftd.storage.errors import DirectoryDamaged, NotInLog, StorageFailed
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.raft.lone import in_role
from tests.raftd.scheduler.virtual import VirtualScheduler

NOTHING = Update((), None, None, (), (), 0, (), (), (), math.inf, (), 0)
SNAPSHOT = SnapshotMetadata(9, 2, Configuration(("n1",)))
WANTED = (EntriesWanted("n2", 2, 1000),)


class Node(Steps):
    """A follower that has saved four entries, and applied two."""

    def __init__(self, scheduler):
        super().__init__()
        self.state = in_role(Role.FOLLOWER, log=[1] * 4)["n1"].state
        self.core = core(
            scheduler, state=self.state, disk=SimpleNamespace(read=self.function("read", ["entry"]))
        )
        for name in ("persisted", "timed_out", "entries_read", "chunk_written"):
            setattr(self.core.raft, name, self.function(name))
        self.saver = self._part("save", is_idle=True)
        self.loop = Loop(
            self.core,
            self._part("send"),
            self.saver,
            self._part("advance", "expect_snapshot", applied_index=2),
            SimpleNamespace(leader_changed=self.function("retry writes")),
            self._part("saved"),
            SimpleNamespace(
                leader_changed=self.function("retry reads"), tickets=self._part("ready")
            ),
            self._part(
                "expect",
                write_chunk=self.coroutine("write_chunk", 100),
                discard_others=self.coroutine("discard_others"),
            ),
            SimpleNamespace(update=bool),
            self._part("roles_changed", awaits_commit=False),
        )
        self.act()

    def _part(self, *methods, **fields):
        return SimpleNamespace(**{name: self.function(name) for name in methods}, **fields)

    def act(self, **fields):
        """Carry out an update, and return the calls that this has caused immediately."""
        self.calls.clear()
        self.core.raft.take_update = lambda details: replace(NOTHING, **fields)
        self.core.raft.act()
        return self.names


@asynccontextmanager
async def looping():
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler)


async def test_a_snapshot_is_expected_before_it_is_saved_and_before_anything_is_applied():
    async with looping() as node:
        names = node.act(messages=("early",), snapshot_to_install=SNAPSHOT, reads=("read",))
        assert names == ["send", "expect_snapshot", "expect", "save", "advance", "ready"]
        assert node.arguments("expect_snapshot") == [(9,)]


@pytest.mark.parametrize("has_entries", [True, False])
async def test_a_response_waits_for_its_own_save_and_for_earlier_ones(has_entries):
    async with looping() as node:
        node.saver.is_idle = has_entries
        assert "send" not in node.act(entries=("entry",) * has_entries, messages_after_save=("ok",))
        ((update, saved),) = node.arguments("save")
        node.calls.clear()
        saved(update)
        assert node.calls == [("persisted", update), ("saved",), ("send", "ok")]


async def test_a_response_is_sent_immediately_if_nothing_is_being_saved():
    async with looping() as node:
        assert node.act(messages_after_save=("ok",)) == ["send", "advance"]


async def test_a_busy_follower_defers_applying_for_only_one_update():
    async with looping() as node:
        updates = [node.act(entries=("entry",), messages_after_save=("ok",)) for _ in range(4)]
        assert ["advance" in names for names in updates] == [False, True, False, True]


async def test_the_algorithm_is_called_at_its_latest_deadline():
    async with looping() as node:
        for deadline in (50, 1, 3):
            node.act(deadline=deadline)
        await trio.sleep_until(2.9)
        assert "timed_out" not in node.names
        await trio.sleep_until(3.1)
        assert "timed_out" in node.names
        assert not node.loop.is_late
        await trio.sleep_until(60)
        assert node.names.count("timed_out") == 1
        assert node.loop.is_late
        node.act(deadline=61)
        await trio.sleep_until(62)
        assert "timed_out" in node.names


@pytest.mark.parametrize(
    ("field", "value"),
    [("role", Role.CANDIDATE), ("leader", "n3"), ("current_term", 9), ("transfer", "n2")],
)
async def test_waiting_requests_are_retried_when_the_leadership_changes(field, value):
    async with looping() as node, trio.open_nursery() as nursery:
        nursery.start_soon(node.core.roles_changed.park)
        nursery.start_soon(node.core.progressed.park)
        await wait_all_tasks_blocked()
        node.state.commit_index += 1
        assert node.act() == ["advance"]
        assert (len(node.core.roles_changed), len(node.core.progressed)) == (1, 0)
        setattr(node.state, field, value)
        assert set(node.act()) == {"advance", "roles_changed", "retry writes", "retry reads"}
        assert not node.core.roles_changed


async def test_a_chunk_is_reported_before_unwanted_snapshots_are_discarded():
    """Only the report makes a complete snapshot wanted."""
    async with looping() as node:
        empty, request = SimpleNamespace(size=0), SimpleNamespace(size=100)
        node.act(snapshot_chunks=(SnapshotChunk("n2", empty), SnapshotChunk("n2", request)))
        await wait_all_tasks_blocked()
        assert node.calls[1:] == [
            ("write_chunk", request),
            ("chunk_written", "n2", request, 100),
            ("discard_others",),
        ]


async def test_only_saved_entries_are_read_for_a_follower():
    async with looping() as node:
        node.state.persisted_index = 3
        node.act(entries_wanted=WANTED)
        await wait_all_tasks_blocked()
        assert node.calls[1:] == [("read", 2, 3, 1000), ("entries_read", "n2", ["entry"])]


@pytest.mark.parametrize(
    ("error", "pauses"),
    [
        (DirectoryDamaged(Path("wal"), "corrupt"), True),
        (DirectoryDamaged(Path("wal"), "corrupt", first_index=2), True),
        (StorageFailed("read", Path("wal"), ENOENT), True),
        (NotInLog(2, 3, 4), False),
    ],
)
async def test_a_leader_continues_without_entries_that_a_snapshot_can_replace(error, pauses):
    async with looping() as node:
        node.errors["read"] = [error]
        node.act(entries_wanted=WANTED)
        await wait_all_tasks_blocked()
        assert ("entries_read" not in node.names) == pauses
        await trio.sleep(2)
        assert node.arguments("entries_read") == [("n2", [])]


@pytest.mark.parametrize(
    "error",
    [
        DirectoryDamaged(Path("wal"), "corrupt", first_index=3),
        StorageFailed("read", Path("wal"), EIO),
    ],
)
async def test_a_leader_exits_if_its_disk_fails_or_an_unapplied_entry_is_corrupt(error):
    with pytest.RaisesGroup(type(error), flatten_subgroups=True):
        async with looping() as node:
            node.errors["read"] = [error]
            node.act(entries_wanted=WANTED)
            await trio.sleep(2)
