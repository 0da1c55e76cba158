"""The saver waits for space, reports a stalled disk, and never retries a failed write."""

from contextlib import asynccontextmanager
from errno import EIO, ENOSPC
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftd.node.health import STALLED
from raftd.node.saver import RETRY_INTERVAL, SPARE_RETRY_INTERVAL, Saver
from raftd.raft.persistent import HardState
from raftd.raft.state import Role
from raftd.raft.update import Update
from raftd.storage.errors import DiskFull, StorageFailed
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler

FULL = DiskFull("write", Path("/nonexistent/wal"), ENOSPC)
FAILED = StorageFailed("fsync", Path("/nonexistent/wal"), EIO)


class Node(Steps):
    def __init__(self, scheduler):
        super().__init__()
        self.save_s = 0
        scheduler.run = self._work
        self.disk = SimpleNamespace(
            save=self.function("write"), prepare_spare=self.function("spare"), spare_wanted=False
        )
        given = core(scheduler, state=SimpleNamespace(role=Role.FOLLOWER), disk=self.disk)
        self.health = given.health
        self.saver = Saver(given, SimpleNamespace(install=self.coroutine("install")))

    async def _work(self, function, *arguments):
        await trio.sleep(self.save_s)
        return function(*arguments)

    async def save(self, snapshot=None):
        update = Update((), HardState(2), snapshot, (), (), 0, (), (), (), 0.0, (), 0)
        self.saver.save(update, self.function("saved"))
        await wait_all_tasks_blocked()


@asynccontextmanager
async def saving():
    async with VirtualScheduler().open() as scheduler:
        yield Node(scheduler)


@pytest.mark.parametrize(
    ("step", "snapshot", "names"),
    [
        ("write", None, ["write", "write", "write", "saved"]),
        ("install", "snapshot", ["write", "install", "install", "install", "saved"]),
    ],
)
async def test_an_update_counts_as_saved_only_when_the_disk_has_had_space(step, snapshot, names):
    async with saving() as node:
        node.errors[step] = [FULL, FULL]
        await node.save(snapshot)
        await node.save()
        assert node.health.problem.startswith("disk full")
        assert "saved" not in node.names
        await trio.sleep(3 * RETRY_INTERVAL)
        assert node.names[: len(names)] == names
        assert node.names[len(names) :] == ["write", "saved"]
        assert (node.health.problem, node.health.save_began, node.saver.is_idle) == (
            None,
            None,
            True,
        )


async def test_a_full_disk_is_no_longer_reported_after_the_write_has_succeeded():
    async with saving() as node:
        node.errors["write"] = [FULL, FULL]
        await node.save()
        await trio.sleep(3 * RETRY_INTERVAL)
        assert (node.health.problem, node.health.save_began) == (None, None)


@pytest.mark.parametrize("errors", [[FAILED], [FULL, FAILED]])
async def test_a_failed_write_is_neither_retried_nor_confirmed(errors):
    with pytest.RaisesGroup(StorageFailed, flatten_subgroups=True):
        async with saving() as node:
            node.errors["write"] += errors
            await node.save()
            await trio.sleep(3 * RETRY_INTERVAL)
    assert node.names == ["write"] * len(errors)


async def test_a_slow_write_is_a_problem_only_while_it_lasts():
    async with saving() as node:
        await node.save()
        await trio.sleep(2)
        assert node.health.problem is None
        node.save_s = 3
        await node.save()
        await trio.sleep(2)
        assert (node.health.problem, node.health.is_stalled) == (STALLED, True)
        await trio.sleep(2)
        assert (node.health.problem, node.health.is_stalled) == (None, False)


async def test_a_spare_segment_without_space_is_prepared_again_after_a_pause():
    async with saving() as node:
        node.disk.spare_wanted = True
        node.errors["spare"] = [FULL]
        for _ in range(2):
            await node.save()
        assert node.names.count("spare") == 1
        await trio.sleep(SPARE_RETRY_INTERVAL + 1)
        await node.save()
        assert node.names.count("spare") == 2
