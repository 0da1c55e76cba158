"""The order of a snapshot's steps, their failures, and how much of the log a snapshot keeps."""

from errno import EIO, ENOENT, ENOSPC
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from raftd.node.applying.snapshots import RETRY_INTERVAL, SnapshotFailed, Snapshots
from raftd.raft.configuration import Configuration
from raftd.raft.log import Log
from raftd.raft.messages import InstallSnapshotRequest
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.progress import Mode, Progress
from raftd.raft.state import Settings
from raftd.state_machine.features import NotSupported
from raftd.state_machine.state_machine import StateLost
from raftd.storage.errors import DirectoryDamaged, DiskFull, SnapshotRejected, StorageFailed
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler

MEMBERS = Configuration(("n1", "n2"))
OLD = SnapshotMetadata(10, 1, MEMBERS, 6, "old")
NEW = SnapshotMetadata(50, 2, MEMBERS)
CHUNK = InstallSnapshotRequest(2, 10, 1, MEMBERS, 0, 1, 6, "old")
PATH = Path("/nonexistent/snapshot")
FULL = DiskFull("write", PATH, ENOSPC)
FAILED = StorageFailed("write", PATH, EIO)


class Node(Steps):
    """The log has the entries 11 to 60, of which 50 are applied. Its tail begins at 41."""

    def __init__(self, scheduler):
        super().__init__()
        self.state = SimpleNamespace(
            name="n1",
            snapshot=OLD,
            snapshot_to_install=None,
            log=Log(10, 1, 60, [(11, 2)]),
            configuration=MEMBERS,
            configurations=[(10, Configuration(("n1",))), (50, MEMBERS), (51, Configuration(()))],
            progress={},
            settings=Settings(snapshot_chunk_bytes=4),
        )
        self.disk = SimpleNamespace(
            snapshot=OLD,
            snapshot_file=Path("newest"),
            first_index=11,
            used_bytes=0,
            is_short=False,
            tail_start=lambda _: 41,
            snapshot_path=lambda: PATH,
            adopt_snapshot=self.function("adopt", self._adopt),
            remove_snapshot=self.function("remove"),
            compact=self.function("compact disk"),
            read_snapshot=self.function("read", b"data"),
        )
        machine = SimpleNamespace(
            snapshot=self.function("copy", 50), verify=self.function("verify", 50)
        )
        self.core = core(scheduler, state=self.state, disk=self.disk, machine=machine)
        self.core.raft.snapshot_taken = self.function("taken", self._taken)
        self.core.raft.compact = self.function("compact memory")
        scheduler.fail = self.function("exit")
        applier = SimpleNamespace(applied_index=50, restore=self.coroutine("restore"))
        self.snapshots = Snapshots(self.core, applier)
        self.snapshots._received = SimpleNamespace(
            size=2,
            write=self.function("write", 6),
            install=self.function("install"),
            discard_others=self.function("discard"),
        )

    def _adopt(self, _, metadata):
        self.disk.snapshot = metadata
        return metadata

    def _taken(self, metadata, _):
        self.state.snapshot = metadata

    def add_follower(self, **fields):
        """By default, the follower responds, and needs entry 21 next."""
        progress = self.state.progress["n2"] = Progress(31, trio.current_time())
        defaults = {"mode": Mode.REPLICATE, "match_index": 20, "acknowledged_id": 1}
        for name, value in (defaults | fields).items():
            setattr(progress, name, value)
        return progress

    async def grow(self, factor):
        """Set the size of the log to a multiple of its limit, and let the node notice."""
        await trio.sleep(0.01)
        self.disk.used_bytes = factor * self.core.settings.snapshot_log_bytes
        self.core.progressed.unpark_all()
        await trio.sleep(0.25)


@pytest.fixture
async def node():
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler)


async def test_the_log_is_compacted_only_after_the_snapshot_is_durable_and_in_use(node):
    for _ in range(2):
        await node.snapshots.take()
        await trio.sleep(2)
        assert node.calls == [
            ("copy", PATH),
            ("adopt", PATH, NEW),
            ("taken", NEW, 40),
            ("compact disk", 40),
        ]


@pytest.mark.parametrize(
    ("step", "error", "names"),
    [
        ("copy", OSError(ENOSPC, "no space"), ["copy", "remove"]),
        ("copy", StateLost(EIO, "cannot sync"), ["copy", "exit"]),
        ("adopt", FULL, ["copy", "adopt", "remove"]),
        ("adopt", FAILED, ["copy", "adopt", "exit"]),
    ],
)
async def test_a_failed_snapshot_keeps_the_log(node, step, error, names):
    node.errors[step] = [error]
    with pytest.raises(SnapshotFailed):
        await node.snapshots.take()
    assert node.names == names


@pytest.mark.parametrize("leaders_index", [50, 55])
async def test_a_snapshot_that_the_leaders_has_overtaken_is_removed(node, leaders_index):
    node.state.snapshot = replace(NEW, last_included_index=leaders_index)
    await node.snapshots.take()
    assert node.names == ["copy", "remove"]


async def test_a_diverged_state_is_neither_copied_nor_sent(node):
    node.core.health.distrust_state("diverged")
    with pytest.raises(SnapshotFailed, match="diverged"):
        await node.snapshots.take()
    assert await node.snapshots.fill("n2", CHUNK) is None
    assert not node.calls


async def test_only_the_current_snapshot_and_later_entries_can_be_described(node):
    descriptions = [node.snapshots.describe(index) for index in (9, 10, 50, 51, 61)]
    assert descriptions == [None, OLD, NEW, None, None]


@pytest.mark.parametrize(
    ("follower", "compacted"),
    [
        ({}, 20),
        ({"mode": Mode.PROBE}, 30),
        ({"mode": Mode.SNAPSHOT}, 40),
        ({"match_index": 10}, 10),
        ({"match_index": 9}, 40),
        ({"acknowledged_id": 0}, 40),
        ({"answers": False}, 20),
        ({"last_contact": -10}, 20),
        ({"answers": False, "last_contact": -10}, 40),
    ],
)
async def test_the_log_keeps_what_a_responsive_follower_needs(node, follower, compacted):
    node.add_follower(**follower)
    await node.snapshots.take()
    assert node.arguments("compact disk") == [(compacted,)]


async def test_a_postponed_compaction_follows_when_the_follower_has_caught_up(node):
    for _ in range(2):
        node.disk.snapshot = node.state.snapshot = OLD
        progress = node.add_follower()
        await node.snapshots.take()
        node.calls.clear()
        progress.match_index = 49
        await trio.sleep(2.5)
        assert not node.calls
        progress.match_index = 50
        await trio.sleep(2.5)
        assert node.calls == [("compact memory", 40), ("compact disk", 40)]


@pytest.mark.parametrize("ahead", ["disk", "state"])
async def test_a_compaction_ends_at_the_older_of_two_snapshots(node, ahead):
    getattr(node, ahead).snapshot = NEW
    await node.snapshots.compact(30)
    assert node.calls == [("compact memory", 10), ("compact disk", 10)]


async def test_a_snapshot_is_taken_whenever_the_log_has_grown_by_its_limit(node, nursery):
    nursery.start_soon(node.snapshots.run)
    await node.grow(1)
    assert not node.calls
    await node.grow(1.5)
    assert node.names == ["copy", "adopt", "taken", "compact disk"]
    node.calls.clear()
    await node.grow(2.5)
    assert not node.calls
    await node.grow(3)
    assert node.calls == [("compact memory", 40), ("compact disk", 40)]


@pytest.mark.parametrize("mode", [Mode.REPLICATE, Mode.SNAPSHOT])
async def test_a_follower_postpones_a_snapshot_only_within_a_bound(node, nursery, mode):
    node.add_follower(mode=mode)
    nursery.start_soon(node.snapshots.run)
    await node.grow(8)
    assert not node.calls
    node.disk.used_bytes += 1
    await trio.sleep(0.25)
    assert node.arguments("compact disk") == [(40,)]


async def test_a_short_disk_keeps_no_log_and_retries_after_a_pause(node, nursery):
    node.add_follower()
    node.disk.is_short = True
    node.errors["adopt"] = [FULL]
    nursery.start_soon(node.snapshots.run)
    for _ in range(2):
        await node.grow(0)
    assert node.names == ["copy", "adopt", "remove"]
    await trio.sleep(RETRY_INTERVAL)
    await node.grow(0)
    assert node.arguments("compact disk") == [(50,)]


@pytest.mark.parametrize(
    ("step", "error", "names"),
    [
        ("verify", ValueError("no database"), ["verify"]),
        ("verify", OSError(EIO, "unreadable"), ["verify"]),
        ("verify", NotSupported("newer"), ["verify", "exit"]),
        ("adopt", FULL, ["verify", "adopt"]),
        ("adopt", FAILED, ["verify", "adopt", "exit"]),
    ],
)
async def test_a_leaders_snapshot_is_verified_before_it_is_adopted(node, step, error, names):
    node.errors[step] = [error]
    with pytest.raises(SnapshotFailed):
        await node.snapshots.adopt(PATH, NEW)
    assert node.names == names


async def test_chunks_come_only_from_the_requested_snapshot(node):
    for offset in (0, 4):
        request = replace(CHUNK, offset=offset)
        assert await node.snapshots.fill("n2", request) == replace(request, data=b"data")
    assert await node.snapshots.fill("n2", replace(CHUNK, last_included_index=9)) is None
    node.core.health.damage[node.disk.snapshot_file] = "corrupt"
    assert await node.snapshots.fill("n2", CHUNK) is None
    assert node.calls == [("read", 0, 4), ("read", 4, 2)]
    assert not node.core.health.copied_to


async def test_a_leader_survives_a_corrupt_or_deleted_snapshot_but_not_a_failed_disk(node):
    node.errors["read"] = [DirectoryDamaged(PATH, ""), StorageFailed("read", PATH, ENOENT), FAILED]
    for _ in range(2):
        assert await node.snapshots.fill("n2", CHUNK) is None
    with pytest.raises(StorageFailed):
        await node.snapshots.fill("n2", CHUNK)


@pytest.mark.parametrize("error", [SnapshotRejected("corrupt"), FULL, OSError(EIO, "")])
async def test_a_chunk_that_cannot_be_stored_is_requested_again_after_a_pause(node, error):
    node.errors["write"] = [error]
    assert await node.snapshots.write_chunk(CHUNK) == 2
    assert trio.current_time() > 0
    assert await node.snapshots.write_chunk(CHUNK) == 6
    assert node.calls == [("write", OLD, 0, b"")] * 2


async def test_a_received_snapshot_is_kept_until_it_has_replaced_the_log_and_then_the_state(node):
    node.snapshots.expect(OLD)
    node.state.snapshot_to_install = NEW
    node.errors["restore"] = [FULL]
    with pytest.raises(DiskFull):
        await node.snapshots.install(OLD)
    await node.snapshots.discard_others()
    await node.snapshots.install(OLD)
    node.state.snapshot_to_install = None
    await node.snapshots.discard_others()
    attempt = [("install", OLD), ("restore", Path("newest"), 10)]
    assert node.calls == [*attempt, ("discard", [OLD, NEW]), *attempt, ("discard", [])]


async def test_a_postponed_compaction_waits_for_the_slowest_follower(node):
    node.state.progress["n3"] = node.add_follower(match_index=55)
    slow = node.add_follower()
    await node.snapshots.take()
    node.calls.clear()
    await trio.sleep(2.5)
    assert not node.calls
    slow.match_index = 50
    await trio.sleep(2.5)
    assert node.arguments("compact disk") == [(40,)]
