"""No agent starts a service without the disk that it uses elsewhere, in virtual time."""

import random
from contextlib import suppress
from types import SimpleNamespace

import pytest

from raftd.errors import CallFailed, NoQuorum
from raftd.ha.agent.queue import Queue
from raftd.workloads import disks as records
from raftd.workloads import keys
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, Machine, make_world
from tests.raftd.ha.agent.elections_faults import assert_recovers, usual_faults
from tests.raftd.ha.agent.elections_host import FakeCommand, FakeFiles
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    CHECK,
    findings,
    hold,
    move_request,
    resume,
    seeds,
    status,
    three,
)
from tests.raftd.ha.disk_host import KEY, RECORD

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]
DISK, ENTRY = records.unit_of("shop"), f"{keys.disks_of(UNIT)}shop"


@pytest.fixture(autouse=True)
def disk(monkeypatch):
    """The unit requires the disk on `hosts`. While it `is_needed`, any other start fails a test."""
    disk = SimpleNamespace(hosts={"node1"}, mounted=set(), is_needed=False)
    show, ask = FakeCommand._show, Machine.ask

    def shown(command, name):
        node = command._machine.name
        if name == DISK:
            state = "active" if node in disk.mounted else "inactive"
            return f"Id={DISK}\nLoadState=loaded\nFragmentPath=/x\nActiveState={state}"
        return show(command, name) + f"\nRequires={DISK}" * (name == UNIT and node in disk.hosts)

    def asked(machine, word, *names):
        if word == "start" and machine.name in disk.hosts:
            disk.mounted.add(machine.name)
            disk.is_needed = True
        elif word == "start":
            assert not disk.is_needed, f"{machine.name} starts without the disk"
        elif word == "stop" and DISK in names:
            disk.mounted.discard(machine.name)
        ask(machine, word, *names)

    monkeypatch.setattr(FakeCommand, "_show", shown)
    monkeypatch.setattr(Machine, "ask", asked)
    monkeypatch.setattr(FakeFiles, "disk", lambda *_: ("current", ""))
    return disk


def edit(disk, machine, *, reloads=True):
    """Add or remove the dependency."""
    disk.hosts ^= {machine.name}
    machine.files.reloads += reloads


@pytest.mark.parametrize("remedy", ["edit", "separate"])
def test_the_service_stays_down_until_an_administrator_acts(three, disk, remedy):
    world = three()
    world.put(ENTRY, "an unknown value")
    move_request(world, "node2")
    world.run(3)
    assert (world.running(), world["node1"].starts) == (["node1"], 1)
    world["node1"].power_off()
    world.run(25)
    assert f"`raftctl disks separate shop {UNIT}`" in findings(world)["service-down"].cause
    if remedy == "edit":
        edit(disk, world["node3"])
    else:
        disk.is_needed = False
        world.put(ENTRY, None)
    world.run(7)
    assert world.running()


def test_a_host_without_the_disk_is_no_last_resort(three):
    world = three(check=CHECK._replace(standby=True, required=False))
    world["node2"].check_status = world["node3"].check_status = 1
    world.run(10)
    world["node1"].stop_elect()
    world.run(10)
    assert not world.running()


def test_a_holder_that_loses_the_dependency_continues_and_later_releases_the_disk(three, disk):
    world = three()
    edit(disk, world["node1"])
    world.run(3)
    world["node1"].reload_elect()
    world.run(5)
    assert status(world, "node1") is QueueStatus.RUNS
    world["node1"].end("signal")
    world.run(8)
    assert (status(world, "node1"), disk.mounted) == (QueueStatus.CANNOT_START, set())


def test_an_edit_without_a_reload_is_noticed_before_the_start(three, disk):
    disk.hosts.add("node2")
    world = three()
    edit(disk, world["node2"], reloads=False)
    world["node1"].stop_elect()
    world.run(5)
    assert status(world, "node2") is QueueStatus.CANNOT_START


@pytest.mark.parametrize("is_partly_running", [False, True])
def test_the_end_of_maintenance_mode_starts_and_stops_nothing(three, disk, is_partly_running):
    world = three()
    world.put(KEY, records.encode(RECORD))
    hold(world, "node1")
    world.run(3)
    world["node1"].has_address, disk.mounted = False, set()
    if not is_partly_running:
        world["node1"].stop()
    edit(disk, world["node1"])
    world.run(3)
    assert "is on node1, but its data is on the disk shop" in about_setup(world)
    resume(world)
    world.run(8)
    assert world.running() == ["node1"] * is_partly_running


@pytest.mark.parametrize("method", ["page", "write"])
def test_nothing_starts_until_the_entry_is_read_and_written(make_world, monkeypatch, method):
    world, call = make_world("node1"), getattr(Queue, method)

    def fail(queue, *words, **options):
        if keys.DISK_USERS in str(words):
            raise NoQuorum("no quorum")
        return call(queue, *words, **options)

    monkeypatch.setattr(Queue, method, fail)
    world["node1"].elect()
    world.run(10)
    assert not world["node1"].files.permits()
    monkeypatch.setattr(Queue, method, call)
    world.run(1)
    assert (world.running(), world.get(ENTRY)) == (["node1"], b"at start")


def about_setup(world):
    found = world.do(world.nodes.findings)
    return "".join(f.cause for f in found if (f.code, f.subject) == ("replica-setup", UNIT))


@pytest.mark.parametrize("seed", seeds(3, quick=1))
def test_no_host_starts_without_the_disk_whatever_happens(three, disk, seed):
    chance, world = random.Random(seed), three()
    for _ in range(60 if seed else 20):
        machine = world[chance.choice([*NODES, *world.running()])]
        if chance.random() < 0.3:
            edit(disk, machine, reloads=machine.name not in disk.hosts or chance.random() < 0.5)
        with suppress(CallFailed):
            chance.choice(usual_faults(world, machine, chance))()
        world.run(chance.choice((0.5, 3, 25)) * chance.random())
    for each in sorted({*NODES} - disk.hosts):
        edit(disk, world[each])
    assert_recovers(world)
