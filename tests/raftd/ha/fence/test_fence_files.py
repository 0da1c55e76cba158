"""What agents and the watchdog daemon learn about each other through their files."""

import math
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftd.ha.fence.device import Device
from raftd.ha.fence.drivers import UnusableWatchdog
from raftd.ha.fence.feeder import WatchdogFeeder
from raftd.ha.fence.files import READY, STOPPING, FenceFiles, WatchdogFiles

NOW = 100


@pytest.fixture(autouse=True)
def locked(monkeypatch):
    """The files that a daemon has locked. A real lockf(3) lock is invisible to its own process."""
    inodes = set()

    def lockf(file, command, _length):
        inode = os.fstat(file).st_ino
        if inode in inodes:
            raise BlockingIOError
        if command == os.F_TLOCK:
            inodes.add(inode)

    monkeypatch.setattr(os, "lockf", lockf)
    return inodes


@pytest.fixture
def agent(top):
    return FenceFiles("app.service", str(top))


@pytest.fixture
def files(top):
    return WatchdogFiles(str(top))


@pytest.fixture
def feeder(top, fifo, files):
    return WatchdogFeeder(Device("dog", str(top)), files, lambda: NOW)


def test_a_stopping_daemon_is_no_longer_ready_when_it_reads_the_deadlines(agent, files, feeder):
    """An agent writes its deadline, and then checks that the daemon is ready. If both happened
    directly after the daemon's read, the set would run with a disarmed watchdog."""
    feeder.turn(must_end=False)
    assert agent.has_watchdog_daemon()
    read_deadlines = files.deadlines

    def read_before_the_agent_arms():
        deadlines = read_deadlines()
        agent.save_fence(NOW + 30)
        assert not agent.has_watchdog_daemon()
        return deadlines

    files.deadlines = read_before_the_agent_arms
    assert not feeder.turn(must_end=True)


def test_a_stopping_daemon_keeps_feeding_for_a_fenced_set_but_accepts_no_other(agent, feeder, fifo):
    agent.save_fence(NOW + 30)
    for _ in range(2):
        assert feeder.turn(must_end=True)
        assert agent.watchdog_daemon_is_stopping()
        assert not agent.has_watchdog_daemon()
    assert fifo.read() == b".."


def test_a_daemon_is_ready_only_after_its_first_feed(top, agent, files):
    feeder = WatchdogFeeder(Device("missing", str(top)), files, lambda: NOW)
    with pytest.raises(UnusableWatchdog):
        feeder.turn(must_end=False)
    assert not agent.has_watchdog_daemon()


def test_a_new_daemon_is_not_ready_while_any_set_is_late(top, agent, feeder, fifo):
    agent.save_fence(NOW + 30)
    late = FenceFiles("late.service", str(top))
    late.save_fence(NOW + 7.9)
    assert feeder.turn(must_end=False)
    assert not agent.has_watchdog_daemon()
    assert not fifo.read()
    late.save_fence(NOW + 10)
    assert feeder.turn(must_end=False)
    assert agent.has_watchdog_daemon()
    assert fifo.read() == b"."


def test_the_time_for_reading_the_deadlines_counts_against_them(top, agent, files, fifo):
    clock = Mock(return_value=NOW)
    read_deadlines = files.deadlines

    def read_slowly():
        clock.return_value += 4
        return read_deadlines()

    files.deadlines = read_slowly
    agent.save_fence(NOW + 11)
    WatchdogFeeder(Device("dog", str(top)), files, clock).turn(must_end=False)
    assert not fifo.read()


def test_only_the_state_of_the_one_running_daemon_counts(top, agent, files, locked):
    files.publish_state(STOPPING)
    files.publish_state(READY)
    with pytest.raises(BlockingIOError):
        WatchdogFiles(str(top))
    assert agent.has_watchdog_daemon()
    assert not agent.watchdog_daemon_is_stopping()
    locked.clear()  # the daemon is killed
    assert not agent.has_watchdog_daemon()
    WatchdogFiles(str(top))
    assert not agent.has_watchdog_daemon()


@pytest.mark.parametrize(
    "reads, until", [((b"99999", b"199999"), 99.999), ((b"9", b"5"), 0.005), ((b"", b""), math.inf)]
)
def test_the_earlier_of_two_reads_of_a_deadline_counts(agent, files, monkeypatch, reads, until):
    agent.save_fence(NOW)
    monkeypatch.setattr(os, "pread", Mock(side_effect=reads))
    assert files.deadlines() == {"app.service": until}


def test_the_record_of_a_reset_is_synced_with_its_directory(top, files, monkeypatch):
    saved = top / "etc/raftd/elected"
    (saved / "stopped.service.reset").write_text("1\n")
    (saved / "app.service.reset").write_text("1\n")
    synced = []

    def fsync(file):
        contents = {path.name: path.read_text() for path in saved.iterdir()}
        assert contents == {"app.service.reset": "1700000000000\n"}
        synced.append(Path(f"/proc/self/fd/{file}").readlink().name)

    monkeypatch.setattr(os, "fsync", fsync)
    monkeypatch.setattr("raftd.ha.fence.files.time", Mock(time=lambda: 1_700_000_000))
    descriptors = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    files.record_reset(["app.service"], ["app.service", "stopped.service"])
    assert synced == ["app.service.reset", "elected"]
    assert len(os.listdir("/proc/self/fd")) <= descriptors  # noqa: PTH208


def test_only_the_first_agent_after_a_boot_reports_a_reset(top, agent):
    assert agent.reset_ms() == 0
    (top / "etc/raftd/elected/app.service.reset").write_text("1700000000000\n")
    assert agent.reset_ms() == 1_700_000_000_000
    (top / "run/raftd-elect/app.service").touch()
    assert agent.reset_ms() == 0
