"""The watchdog daemon with real files, and a FIFO as its watchdog. test_fence_timing.py tests its
timing under delays, and tests/hosts/fence tests real drivers."""

from __future__ import annotations

import errno
import fcntl
import math
import os
import signal
import struct
import subprocess
import sys
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftd.client.leases import boot_time
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.margins import FENCE_S
from raftd.ha.fence.device import TIMEOUT_S, Device
from raftd.ha.fence.drivers import IPMI, UnusableWatchdog, find, load
from raftd.ha.fence.feeder import GRACE_S, TURN_S, WatchdogFeeder
from raftd.ha.fence.files import FenceFiles, WatchdogFiles
from tests.support.paths import REPOSITORY
from tests.support.processes import locked_kib
from tests.support.waiting import wait_until


def test_the_agent_kills_a_set_at_the_time_when_the_daemon_considers_it_late():
    assert FENCE_S == GRACE_S + TIMEOUT_S


def test_a_new_daemon_does_not_even_open_the_device_while_a_set_is_late(top, fifo):
    agent, device = FenceFiles("app.service", str(top)), Device("dog", str(top))
    feeder = WatchdogFeeder(device, WatchdogFiles(str(top)), lambda: 100)
    agent.save_fence(107.9)
    assert feeder.turn(must_end=True)
    assert (device.path, feeder.late) == ("", {"app.service"})
    agent.save_fence(110)
    assert (feeder.turn(must_end=True), fifo.read()) == (True, b".")
    agent.save_fence(None)
    assert (feeder.turn(must_end=True), fifo.read()) == (False, b".V")


def test_an_unreadable_deadline_stops_the_feeding(top, fifo):
    feeder = WatchdogFeeder(Device("dog", str(top)), WatchdogFiles(str(top)), lambda: 100)
    (top / "run/raftd-elect/app.service.fence").write_text("corrupt")
    with pytest.raises(ValueError, match="corrupt"):
        feeder.turn(must_end=False)
    assert not fifo.read()


def test_the_agent_clears_the_record_of_a_reset_only_while_its_set_is_not_fenced(top):
    agent = FenceFiles("app.service", str(top))
    record = top / "etc/raftd/elected/app.service.reset"
    record.write_text("1700000000000\n")
    agent.save_fence(100)
    agent.clear_reset()
    assert record.exists()
    agent.save_fence(None)
    agent.clear_reset()
    assert not record.exists()


@pytest.mark.parametrize("nowayout, words", [("1", "never be disarmed"), ("", "is not in /sys")])
def test_an_unsuitable_device_is_refused_before_it_is_opened(top, nowayout, words):
    (top / "dev/dog").symlink_to(os.devnull)
    (top / "sys/dev/char/1:3/nowayout").write_text(nowayout)
    with pytest.raises(UnusableWatchdog, match=words):
        Device("dog", str(top)).feed()


@pytest.fixture
def driver(top, monkeypatch):
    """/dev/dog looks like a real watchdog. Its driver rejects timeouts below `least_s`, and rounds
    the others up to a multiple of `step_s`."""
    (top / "dev/dog").symlink_to(os.devnull)
    (top / "sys/dev/char/1:3/nowayout").write_text("0\n")
    driver = SimpleNamespace(least_s=1, step_s=1, timeout_s=30, options=0x8180, name=b"iTCO_wdt")

    def ioctl(_file, request, argument):
        if request & 0xFF == 0:  # WDIOC_GETSUPPORT
            return struct.pack("II32s", driver.options, 0, driver.name)
        if request & 0xFF == 6:  # WDIOC_SETTIMEOUT
            (seconds,) = struct.unpack("i", argument)
            if seconds < driver.least_s:
                raise OSError(errno.EINVAL, "Invalid argument")
            driver.timeout_s = math.ceil(seconds / driver.step_s) * driver.step_s
        return struct.pack("i", driver.timeout_s)

    monkeypatch.setattr(fcntl, "ioctl", ioctl)
    return driver


@pytest.mark.parametrize("least_s, shortest_s", [(1, 3), (3, 3), (4, 4), (5, 5)])
def test_the_timeout_is_shortened_as_far_as_the_driver_allows(top, driver, least_s, shortest_s):
    driver.least_s = least_s
    agent = FenceFiles("app.service", str(top))
    feeder = WatchdogFeeder(Device("dog", str(top)), WatchdogFiles(str(top)), lambda: 100)
    for until, timeout_s in ((111, shortest_s), (112, 5), (111, shortest_s), (None, 5)):
        agent.save_fence(until)
        feeder.turn(must_end=False)
        assert driver.timeout_s == timeout_s


@pytest.fixture
def operations(driver, monkeypatch):
    """What the daemon does to the device: each write with the timeout in effect, and "close"."""
    operations = []
    recording = SimpleNamespace(**vars(os))
    recording.write = lambda _file, data: operations.append((data, driver.timeout_s))

    def close(file):
        operations.append("close")
        os.close(file)

    recording.close = close
    monkeypatch.setattr("raftd.ha.fence.device.os", recording)
    return operations


def test_each_feed_has_its_own_timeout_and_a_disarmed_device_can_be_used_again(top, operations):
    device = Device("dog", str(top))
    for timeout_s in (5, 3, 1, 5):
        device.feed(timeout_s)
    device.disarm()
    assert operations == [(b".", 5), (b".", 3), (b".", 3), (b".", 5), (b"V", 5), "close"]
    device.feed()
    device.disarm()
    assert operations[6:] == [(b".", 5), (b"V", 5), "close"]


def test_a_timeout_that_the_driver_rounds_up_does_not_count_as_shorter(top, driver):
    driver.step_s = 5
    device = Device("dog", str(top))
    device.feed()
    assert device.shortest_s == 5


@pytest.mark.parametrize(
    "traits, words",
    [
        ({"least_s": 30}, "rejects a timeout of 5 s"),
        ({"step_s": 2}, "has a timeout of 6 s"),
        ({"options": 0x8080}, "does not support magic close"),
        ({"options": 0x8080, "name": b"IPMI"}, "does not support magic close"),
    ],
)
def test_an_unsuitable_driver_is_refused_and_disarmed(top, driver, operations, traits, words):
    vars(driver).update(traits)
    with pytest.raises(UnusableWatchdog, match=words):
        Device("dog", str(top)).feed()
    assert operations == [(b"V", driver.timeout_s), "close"]


def test_the_ipmi_driver_need_not_advertise_magic_close(top, driver, operations, monkeypatch):
    monkeypatch.setattr("raftd.ha.fence.device.find", lambda *_: (f"{top}/dev/dog", True))
    driver.options = 0x8080
    driver.name = b"IPMI"
    Device(IPMI, str(top)).feed()
    assert operations == [(b".", 5)]


@pytest.mark.parametrize(
    "number, words", [(errno.EBUSY, "another program uses it"), (errno.EACCES, "no access")]
)
def test_a_device_that_cannot_be_opened_is_refused(top, operations, monkeypatch, number, words):
    failure = OSError(number, "no access")
    monkeypatch.setattr("raftd.ha.fence.device.os.open", Mock(side_effect=failure))
    with pytest.raises(UnusableWatchdog, match=words):
        Device("dog", str(top)).feed()
    assert operations == []


def test_only_a_real_watchdog_lets_the_daemon_reset_the_host(top, driver):
    os.mkfifo(top / "dev/stand-in")
    for name in ("stand-in", "missing", "softdog", IPMI):
        Device(name, str(top)).reset_host()
    assert not (top / "proc/sysrq-trigger").exists()
    Device("dog", str(top)).reset_host()
    assert (top / "proc/sysrq-trigger").read_text() == "b"


@pytest.mark.parametrize(
    "path, text, words",
    [
        (f"sys/module/{IPMI}/parameters/nowayout", "Y", "set nowayout=N"),
        (f"sys/module/{IPMI}/parameters/action", "none", "set action=reset"),
        (f"sys/module/{IPMI}/parameters/pretimeout", "10", "set pretimeout=0"),
        ("sys/class/watchdog/watchdog0/identity", "iTCO_wdt", "belongs to iTCO_wdt"),
    ],
)
def test_an_unsuitable_ipmi_watchdog_is_refused_before_it_is_opened(top, path, text, words):
    def write(path, text):
        (top / path).parent.mkdir(parents=True, exist_ok=True)
        (top / path).write_text(f"{text}\n")

    for name, value in {"nowayout": "N", "action": "power_cycle", "pretimeout": "0"}.items():
        write(f"sys/module/{IPMI}/parameters/{name}", value)
    with pytest.raises(UnusableWatchdog, match="found no BMC"):
        find(IPMI, str(top))
    write("dev/watchdog", "")
    assert find(IPMI, str(top)) == (f"{top}/dev/watchdog", True)
    write(path, text)
    with pytest.raises(UnusableWatchdog, match=words):
        find(IPMI, str(top))


@pytest.mark.system
def test_a_missing_module_is_loaded_and_a_failure_is_explained(top):
    load("watchdog0", str(top))
    with pytest.raises(UnusableWatchdog, match="install the package kmod"):
        load("softdog", str(top))
    (top / "sbin").mkdir()
    (top / "sbin/modprobe").write_text('#!/bin/sh\necho "no module $*" >&2; exit 1\n')
    (top / "sbin/modprobe").chmod(0o755)
    with pytest.raises(UnusableWatchdog, match=r"module softdog: no module softdog$") as raised:
        load("softdog", str(top))
    assert raised.value.code == ExitCode.NOT_FOUND
    (top / "sys/module/softdog").mkdir(parents=True)
    load("softdog", str(top))


@pytest.mark.system
def test_the_daemon_records_an_imminent_reset_and_exits_only_after_the_fenced_sets(
    top, fifo, capfd
):
    agent, note = FenceFiles("app.service", str(top)), top / "etc/raftd/elected/app.service.reset"
    program = (
        "import sys, raftd.ha.fence.main as m, tests.support.late_imports as late;"
        f"late.report_from(m, 'notify'); sys.exit(m.main(['dog'], {str(top)!r}))"
    )
    command = [sys.executable, "-Sc", program]
    with subprocess.Popen(command, cwd=REPOSITORY) as feeder:
        try:
            wait_until(agent.has_watchdog_daemon, "the keeper")
            wait_until(lambda: locked_kib(feeder.pid), "its memory is locked")
            assert subprocess.run(command, cwd=REPOSITORY, check=False).returncode == 6
            agent.save_fence(boot_time())
            wait_until(agent.reset_ms, "the note")
            agent.save_fence(boot_time() + 1000)
            wait_until(lambda: not note.exists(), "the end of the note")
            feeder.terminate()
            wait_until(agent.watchdog_daemon_is_stopping, "its word")
            assert b"V" not in fifo.read()
            agent.save_fence(None)
            assert (feeder.wait(), fifo.read()[-1:], agent.has_watchdog_daemon()) == (
                0,
                b"V",
                False,
            )
            assert "Traceback" not in capfd.readouterr().err
        finally:
            feeder.kill()


@pytest.mark.system
def test_neither_a_freeze_nor_slow_locking_of_memory_ends_the_feeds(top, fifo):
    program = "import time, raftd.memory_lock as m; m.lock_memory = lambda: time.sleep(600); "
    program += f"from raftd.ha.fence.main import main; exit(main(['dog'], {str(top)!r}))"

    def is_fed():
        assert feeder.poll() is None, "the watchdog daemon has exited"
        return b"." in (fifo.read() or b"")

    with subprocess.Popen([sys.executable, "-c", program]) as feeder:
        try:
            for _ in range(3):
                for _ in range(3):
                    wait_until(is_fed, "the watchdog is fed")
                feeder.send_signal(signal.SIGSTOP)
                time.sleep(2 * TURN_S)
                feeder.send_signal(signal.SIGCONT)
            feeder.terminate()
            assert feeder.wait() == 0
        finally:
            feeder.kill()
