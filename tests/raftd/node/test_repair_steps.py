"""A repair deletes corrupt files only as its last step, and only if all others have succeeded."""

from errno import EIO, ENOSPC
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.errors import NoQuorum
from raftd.node.applying.snapshots import SnapshotFailed
from raftd.node.integrity.repair import NotRepaired, Repair
from raftd.storage.errors import DiskFull
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler


def fault(name):
    return SimpleNamespace(
        file=Path(name), is_in_snapshot=name.endswith(".snap"), is_in_small_file="." not in name
    )


SEGMENT, SNAPSHOT = fault("1.wal"), fault("5.snap")
STEPS = ["verify", "retire", "compare", "name", "keep", "write", "wait", "wait", "take", "compact"]


class Node(Steps):
    """Its snapshot ends at the applied entry 5, and its corrupt segment at entry 8."""

    def __init__(self, scheduler):
        super().__init__()
        aside = SimpleNamespace(keep=self.function("keep"))
        self.disk = SimpleNamespace(
            snapshot=SimpleNamespace(last_included_index=5),
            snapshot_file=SNAPSHOT.file,
            segments=lambda: [SimpleNamespace(file="1.wal"), SimpleNamespace(file="9.wal")],
            retire_segments=self.function("retire", 8),
            set_aside=self.function("name", aside),
            replaceable_files=list,
            rewrite_small_files=self.function("rewrite"),
        )
        machine = SimpleNamespace(find_corruption=self.function("verify"))
        given = core(scheduler, disk=self.disk, machine=machine)
        self.health = given.health
        self.applier = SimpleNamespace(applied_index=5, when_applied=self.coroutine("wait"))
        snapshots = SimpleNamespace(
            take=self.coroutine("take", self._take), compact=self.coroutine("compact")
        )
        write = self.coroutine("write")
        writes = SimpleNamespace(propose=lambda *_, **__: write())
        self.comparison = SimpleNamespace(run=self.coroutine("compare", False))
        self.repair = Repair(given, self.applier, snapshots, writes, self.comparison)

    def _take(self):
        self.disk.snapshot.last_included_index = 8


@pytest.fixture
async def node():
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler)


async def test_unconfirmed_files_are_kept_before_a_new_snapshot_replaces_them(node):
    await node.repair.replace([SEGMENT, SNAPSHOT])
    assert node.names == STEPS
    assert node.arguments("wait") + node.arguments("compact") == [(6,), (8,), (8,)]
    await node.repair.replace([SEGMENT])
    assert (node.names.count("name"), node.names.count("keep")) == (1, 2)


@pytest.mark.parametrize(("damage", "applied_index"), [(SEGMENT, 5), (SNAPSHOT, 6)])
async def test_a_confirmed_state_needs_no_kept_files_and_no_write(node, damage, applied_index):
    node.comparison.run = node.coroutine("compare", True)
    node.applier.applied_index = applied_index
    await node.repair.replace([damage])
    assert node.names == ["verify", "retire", "compare", "wait", "take", "compact"]


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("verify", OSError(EIO, "unreadable")),
        ("retire", DiskFull("write", Path("/nonexistent/wal"), ENOSPC)),
        ("keep", OSError(ENOSPC, "no space")),
        ("write", NoQuorum("no leader")),
        ("take", SnapshotFailed("no space")),
    ],
)
async def test_a_repair_ends_at_its_first_failed_step(node, step, error):
    node.errors[step] = [error]
    with pytest.raises(NotRepaired):
        await node.repair.replace([SEGMENT, SNAPSHOT])
    assert node.names == STEPS[: STEPS.index(step) + 1]


async def test_nothing_is_replaced_after_a_dispute(node):
    node.comparison.run = node.coroutine("compare", lambda: node.health.doubt_state(["n2"]))
    with pytest.raises(NotRepaired, match="diverged"):
        await node.repair.replace([SEGMENT])
    assert node.names == STEPS[:3]


async def test_files_that_are_no_longer_in_use_need_no_repair(node):
    gone = [fault("0.wal"), fault("2.snap")]
    await node.repair.replace(gone)
    assert not node.calls
    node.health.doubt_state([])
    await node.repair.replace(gone)
    assert node.names == STEPS[:3]


async def test_only_small_files_are_written_again_and_a_full_disk_fails_the_repair(node):
    await node.repair.rewrite_small_files([SEGMENT, SNAPSHOT])
    node.errors["rewrite"] = [DiskFull("write", Path("/nonexistent/peers"), ENOSPC)]
    with pytest.raises(NotRepaired):
        await node.repair.rewrite_small_files([SEGMENT, fault("peers")])
    assert node.calls == [("rewrite", {Path("peers")})]
