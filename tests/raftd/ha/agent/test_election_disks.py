"""The agent with a replicated disk, in virtual time."""

import pytest

from raftd.ha.local.admission import validate_set
from raftd.ha.systemd.unit_set import discover, other_locks
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_host import FakeCommand, FakeFiles
from tests.raftd.ha.agent.steps import findings, move_request, status, three
from tests.raftd.ha.unit_graph import APP, graph

__all__ = ["make_world", "three"]
DISK = "raftd-disk@shop.service"
FACTS = (f"{APP} pulls a.mount", f"a.mount pulls {DISK}", f"a.mount requires {DISK}")


@pytest.mark.parametrize("other", ["b.service is active", "multi-user.target pulls b.service"])
def test_a_disk_stays_in_the_set_although_another_unit_uses_it(other):
    members = discover(graph(*FACTS, "b.service pulls a.mount", other), APP)
    assert [each.name for each in members] == [APP, "a.mount", DISK]
    assert other_locks(members) == (DISK,)


def test_two_sets_cannot_share_a_disk():
    units = graph(*FACTS, "b.service pulls a.mount")
    verdict = validate_set(units, APP, {"b.service": discover(units, "b.service")})
    assert f"both need {DISK}" in str(verdict.refusal)


def require(monkeypatch, unit):
    show = FakeCommand._show
    more = {UNIT: f"\nRequires={unit}", unit: "\nFragmentPath=/x\nWants=\nPartOf="}
    monkeypatch.setattr(FakeCommand, "_show", lambda self, n: show(self, n) + more.get(n, ""))


def test_the_set_runs_only_on_a_current_copy(three, monkeypatch):
    states = {}
    require(monkeypatch, DISK)
    monkeypatch.setattr(
        FakeFiles, "disk", lambda f, _: (states.get(f._machine.name, "current"),) * 2
    )
    world = three()
    states.update(node2="stale", node3="stale")
    world.run(3)
    move_request(world, "node2")
    world.run(3)
    assert (world.running(), status(world, "node2")) == (["node1"], QueueStatus.CANNOT_START)
    states.update(node1="failed", node3="current")
    world.run(6)
    assert world.running() == ["node3"]
    world["node3"].stop_elect()
    world.run(6)
    assert world.running() == []
    states.clear()
    world.run(6)
    assert {status(world, "node1"), status(world, "node2")} == {QueueStatus.RUNS, QueueStatus.WAITS}


@pytest.mark.long
def test_drbd_without_raftd_is_reported(three, monkeypatch):
    require(monkeypatch, "dev-drbd0.device")
    world = three()
    world.run(3)
    assert "does not manage" in findings(world)["replica-setup"].cause


@pytest.mark.long
def test_a_standby_is_not_eligible_while_it_lacks_a_device(three, monkeypatch):
    lacking = set()
    require(monkeypatch, "dev-sdz9.device")
    monkeypatch.setattr(FakeFiles, "lacks_device", lambda files, _: files._machine.name in lacking)
    world = three()
    lacking.add("node2")
    world.run(6)
    assert status(world, "node2") is QueueStatus.CANNOT_START
    assert "the device /dev/sdz9 is missing" in findings(world)["standby-broken"].cause
    lacking.clear()
    world.run(6)
    assert status(world, "node2") is QueueStatus.WAITS
    assert "standby-broken" not in findings(world)
