"""When known damage is forgotten, and when its repair is attempted."""

from errno import EIO
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from raftd.errors import Refused
from raftd.node.integrity import monitor
from raftd.node.integrity.repair import NotRepaired
from raftd.raft.state import Role
from raftd.storage.damage import Damage
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.raft.lone import in_role
from tests.raftd.scheduler.virtual import VirtualScheduler


class Verification:
    """Checks the files "a" and "b", one in each step."""

    segment_count = snapshot_index = total_bytes = done_bytes = 0

    def __init__(self, node):
        self._node = node
        self._files = ["a", "b"]
        self.damage = []
        self.close = node.function("verified")

    def step(self):
        file = self._files.pop(0)
        if self._node.errors[file]:
            raise self._node.errors[file].pop()
        if file in self._node.corrupt:
            self.damage.append(Damage(Path(file), "corrupt"))
        return bool(self._files)


class Node(Steps):
    def __init__(self, scheduler):
        super().__init__()
        self.corrupt = set()
        self.is_repairable = True
        self.disk = SimpleNamespace(verification=lambda: Verification(self))
        given = core(scheduler, state=in_role(Role.FOLLOWER)["n1"].state, disk=self.disk)
        self.health = given.health
        repair = SimpleNamespace(
            rewrite_small_files=self.coroutine("rewrite"),
            replace=self.coroutine("replace", self._replace),
            aside=None,
        )
        recorder = SimpleNamespace(repaired=self.function("repaired"))
        self.integrity = monitor.Integrity(given, repair, recorder)

    def _replace(self, damage):
        if self.is_repairable:
            self.corrupt -= {fault.file.name for fault in damage}

    def read(self, file):
        self.corrupt.add(file)
        self.disk.on_damage(Damage(Path(file), "corrupt"))

    async def verify(self):
        return await self.integrity.verify(self.coroutine("progress"))


@pytest.fixture
async def node():
    async with VirtualScheduler().open() as scheduler:
        node = Node(scheduler)
        scheduler.in_task(node.integrity.run)
        yield node


async def test_damage_that_a_read_finds_is_repaired_together_with_all_other_damage(node):
    node.corrupt.add("b")
    node.read("a")
    await trio.sleep(1)
    assert node.names == ["verified", "rewrite", "replace", "verified", "repaired"]
    assert (node.corrupt, node.health.damage) == (set(), {})


async def test_damage_that_a_verification_finds_again_stays_reported(node):
    node.corrupt.add("a")
    node.is_repairable = False
    report = await node.verify()
    assert (report.repaired, list(node.health.damage)) == (False, [Path("a")])
    assert "corrupt again" in report.why_not_repaired
    node.corrupt.clear()
    assert not (await node.verify()).repaired
    assert (node.health.damage, node.health.unrepaired) == ({}, None)


async def test_a_failed_verification_forgets_nothing_and_starts_a_complete_repair(node):
    node.corrupt = {"a", "b"}
    node.errors["b"] = [OSError(EIO, "unreadable")]
    with pytest.raises(Refused, match="unreadable"):
        await node.verify()
    await trio.sleep(1)
    assert (node.names.count("replace"), node.corrupt) == (1, set())


@pytest.mark.parametrize("error", [NotRepaired("no quorum"), OSError(EIO, "no quorum")])
async def test_a_failed_repair_is_repeated_after_growing_pauses_or_on_request(node, error):
    node.errors["replace"] = [error] * 3
    node.read("a")
    await trio.sleep(0.5)
    for seconds, attempts in ((3, 1), (1, 2), (7, 2), (1, 3)):
        await trio.sleep(seconds)
        assert node.names.count("replace") == attempts
    assert "no quorum" in node.health.unrepaired
    node.integrity.retry_repair()
    assert node.health.unrepaired is None
    await trio.sleep(1)
    assert node.names[-1] == "repaired"


async def test_an_unconfirmed_state_is_compared_again_without_any_damage(node):
    node.health.doubt_state([])
    node.errors["replace"] = [NotRepaired("disputed")]
    node.integrity.retry_repair()
    await trio.sleep(5)
    assert node.names == ["rewrite", "replace"] * 2
    assert node.health.unrepaired is None


async def test_routine_verifications_continue_after_an_error(node):
    node.errors["a"] = [OSError(EIO, "unreadable")]
    await trio.sleep(1.5 * monitor.INTERVAL_S)
    assert node.names == ["verified"]
    node.corrupt.add("b")
    await trio.sleep(monitor.INTERVAL_S)
    assert node.names[-1] == "repaired"


async def test_damage_that_a_read_finds_is_reported_even_if_no_verification_succeeds(node):
    node.errors["a"] = [OSError(EIO, "unreadable")] * 5
    node.read("a")
    await trio.sleep(0.1)
    assert list(node.health.damage) == [Path("a")]
