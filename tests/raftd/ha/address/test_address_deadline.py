"""The address process enforces the lease, with real agents and lease files in virtual time."""

from __future__ import annotations

import math
import os
import random
from unittest.mock import Mock

import pytest

from raftd.ha.address import deadline
from raftd.ha.address.maintainer import AddressMaintainer
from raftd.ha.base.margins import Margins
from raftd.ha.local.files import Files, SavedLease
from raftd.ha.local.settings import Settings
from raftd.ha.systemd.unit_set import SetUnit
from tests.raftd.ha.address.address_host import PLACE, Host
from tests.raftd.ha.agent.elections import UNIT, Process, make_world
from tests.raftd.ha.agent.elections_host import ADDRESS, FakeFiles
from tests.raftd.ha.agent.steps import hold, resume

__all__ = ["make_world"]

NAME = "192.0.2.10/24"
SET = [SetUnit(UNIT, "elected"), SetUnit(ADDRESS, "address")]
SHORT = Margins(2.4, 0)


def real_files(top, name=UNIT):
    (top / "run/raftd-elect").mkdir(parents=True, exist_ok=True)
    return Files(name, str(top))


def deadline_in(top, name=NAME):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(deadline, "DIRECTORY", f"{top}/run/raftd-elect")
        return deadline.deadline(name)


# ---- the files


@pytest.fixture
def files(tmp_path):
    files = real_files(tmp_path)
    assert deadline_in(tmp_path) == math.inf
    files.save(SET, {})
    files.update_members(SET)
    files.save_lease(SavedLease(7, 100, SHORT), permits=True)
    return files


def test_the_deadline_is_half_a_tick_before_the_lease_expires(files, tmp_path):
    assert deadline_in(tmp_path) == pytest.approx(99.92)
    assert (tmp_path / f"run/raftd-elect/{UNIT}.lease").stat().st_mode & 0o777 == 0o644
    files.save_lease(SavedLease(7, 200, Margins(60)), permits=False)
    assert deadline_in(tmp_path) == pytest.approx(199.5)
    files.save_lease(SavedLease(7, None, SHORT), permits=False)
    assert deadline_in(tmp_path) == math.inf


def test_maintenance_mode_has_no_deadline_even_before_it_is_saved_to_disk(files, tmp_path):
    files.mark_held(is_held=True)
    assert deadline_in(tmp_path) == math.inf
    files.save_hold(9)
    successor = real_files(tmp_path)
    assert successor.recover_hold() == 9
    successor.save_lease(SavedLease(7, 110, SHORT), permits=True)
    assert deadline_in(tmp_path) == math.inf
    successor.mark_held(is_held=False)
    assert deadline_in(tmp_path) == pytest.approx(109.92)
    assert successor.permits()


def test_the_end_of_maintenance_mode_is_synced_again_only_after_a_failed_sync(files, monkeypatch):
    files.save_hold(9)
    monkeypatch.setattr("os.fsync", fsync := Mock(side_effect=[OSError("bad sector"), None]))
    with pytest.raises(OSError, match="bad sector"):
        files.save_hold(None)
    files.save_hold(None)
    files.save_hold(None)
    assert fsync.call_count == 2


def test_an_unreadable_lease_does_not_suspend_the_deadline(files, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("os.open", Mock(side_effect=PermissionError))
        with pytest.raises(PermissionError):
            deadline_in(tmp_path)


def test_a_read_during_a_write_is_repeated_and_the_file_is_closed(files, tmp_path, monkeypatch):
    reads = [b"7 199999 2400 0\n", b"7 109999 2400 0\n", *[b"7 100080 2400 0\n"] * 2]
    monkeypatch.setattr(deadline, "os", recording := Mock(wraps=os, O_RDONLY=os.O_RDONLY))
    recording.pread.side_effect = reads
    assert deadline_in(tmp_path) == 100
    recording.close.assert_called_once()


@pytest.mark.parametrize("line", ["", "7 100 2400\n", "7 - 2400 0\n", "7 100 - 0\n", "7 1 2400 0"])
def test_an_incomplete_line_has_no_deadline(files, tmp_path, line):
    (path,) = tmp_path.glob("run/*/*.deadline")
    path.write_text(line)
    assert deadline_in(tmp_path) == math.inf


def test_only_the_set_that_has_an_address_gives_it_a_deadline(files, tmp_path):
    refused = real_files(tmp_path, ADDRESS)
    refused.save_lease(SavedLease(0, None, SHORT), permits=False)
    refused.update_members([])
    refused.retire()
    assert deadline_in(tmp_path) == pytest.approx(99.92)
    files.update_members(
        [SET[0], SetUnit(r"raftd-address@192.0.2.11-24-br\x2d0.service", "address")]
    )
    files.save_lease(SavedLease(7, 101, SHORT), permits=True)
    assert deadline_in(tmp_path) == math.inf
    assert deadline_in(tmp_path, "192.0.2.11/24/br-0") == pytest.approx(100.92)
    files.retire()
    assert not list(tmp_path.glob("run/*/*.deadline"))


# ---- with agents


class BothFiles(FakeFiles):
    """Also writes the real files that the address's process reads."""

    def __init__(self, machine, top):
        super().__init__(machine)
        self._real = real_files(top)
        self._real.update_members(SET)

    def save_lease(self, memory, **options):
        super().save_lease(memory, **options)
        self._real.save_lease(memory, **options)

    def mark_held(self, *, is_held):
        self._real.mark_held(is_held=is_held)


class AddressProcess(Host):
    """Runs an AddressMaintainer while the machine's address unit is active."""

    def __init__(self, machine, top):
        super().__init__()
        self.machine, self._top = machine, top
        machine.files = BothFiles(machine, top)
        self.process = Process(machine.world, self._run)

    def time_left(self):
        return deadline_in(self._top) - self.now

    def _run(self):
        machine, process = self.machine, self.process
        while True:
            self.has_address = False
            process.sleep(1e6, lambda: machine.has_address)
            self.maintainer = AddressMaintainer(
                lambda: PLACE, self, self, self.warnings.append, self.time_left
            )
            while machine.has_address:
                self.now = machine.world.now
                assert not self.has_address or self.now < self.expires
                due = self.maintainer.turn(self.now, has_events=False)
                process.sleep(due - self.now, lambda: not machine.has_address)


@pytest.fixture
def two(make_world, tmp_path, monkeypatch):
    """node1 has the address. The run fails if two interfaces ever have it."""
    monkeypatch.setattr("os.fsync", lambda _: None)
    world = make_world("node1", "node2", election_s=0.4)
    world.addresses = {}
    world.running = lambda: [name for name, each in world.addresses.items() if each.has_address]
    for name, machine in world.machines.items():
        machine.settings, machine.needs_address = Settings(SHORT), True
        machine.delay = lambda: 0.0  # systemd's watchdog does not replace a frozen agent
        world.addresses[name] = AddressProcess(machine, tmp_path / name)
        machine.elect()
        world.run(1)
    assert world.running() == ["node1"]
    return world


def freeze(machine, seconds):
    machine.process.wakes_at, machine.process.is_ready = machine.world.now + seconds, bool


def test_the_address_of_a_frozen_agent_is_gone_before_another_host_gets_it(two):
    freeze(two["node1"], 6)
    two["node1"].cut()
    two.run(5)
    assert two.running() == ["node2"]
    two["node1"].heal()
    two.run(3)
    assert two.states() == {"node2": "runs", "node1": "waits"}


@pytest.mark.long
def test_the_address_returns_without_a_failure_if_the_resumed_agent_still_has_the_lock(two):
    freeze(two["node1"], 4)
    two.run(3.9)
    assert two.running() == []
    two.run(0.4)
    assert two.running() == ["node1"]
    assert (two["node1"].starts, two.states()["node1"]) == (1, "runs")


@pytest.mark.long
def test_an_address_outlasts_its_agent_only_in_maintenance_mode(two):
    hold(two, "node1")
    two.run(2)
    two["node1"].kill_elect(restart=False)
    two.run(4)
    two["node1"].elect()
    resume(two)
    two.run(2)
    assert two.addresses["node1"].warnings == []
    two["node1"].kill_elect(restart=False)
    two.run(5)
    assert two.running() == ["node2"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_under_random_faults_an_address_is_never_on_two_hosts_and_comes_back(two, seed):
    chance = random.Random(seed)
    for _ in range(12):
        machine = two[chance.choice([*two.running() * 3, *two.machines])]
        seconds = chance.uniform(0, 6)
        fault = chance.choice(["freeze", "freeze", "kill", "reload"])
        if fault == "freeze":
            freeze(machine, seconds)
        elif fault == "kill":
            machine.kill_elect(restart=False)
        else:
            machine.reload_elect()
        if chance.random() < 0.6:
            machine.cut()
        two.run(seconds)
        machine.heal()
        machine.elect()
        two.run(chance.uniform(0.1, 3))
    two.run(10)
    assert len(two.running()) == 1
    assert sorted(two.states().values()) == ["runs", "waits"]
