"""The fence keeper with real files, and a FIFO as its watchdog. test_election_faults.py has its
rule under delays."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time

import pytest

from raftctl.fence.device import TIMEOUT_S, Device, Unfit
from raftctl.fence.files import FenceFiles, KeeperFiles
from raftctl.fence.keeper import TURN_S, Keeper
from raftctl.margins import FENCE_S
from raftd.client.leases import boot_time
from tests.system.waiting import wait_until


@pytest.fixture
def top(tmp_path):
    for each in ("dev", "run/raftd-elect", "etc/raftd/elected", "sys/dev/char/1:3"):
        (tmp_path / each).mkdir(parents=True)
    return tmp_path


@pytest.fixture
def fifo(top):
    os.mkfifo(top / "dev/dog")
    with os.fdopen(os.open(top / "dev/dog", os.O_RDWR | os.O_NONBLOCK), "rb", 0) as file:
        yield file


def test_the_agent_kills_when_the_keeper_stops_feeding():
    assert FENCE_S == 2 * TIMEOUT_S


def test_a_new_keeper_does_not_even_open_the_device_while_a_set_is_late(top, fifo):
    agent, device = FenceFiles("app.service", str(top)), Device("dog", str(top))
    keeper = Keeper(device, KeeperFiles(str(top)), lambda: 100)
    agent.save_fence(109.9)
    assert keeper.turn(must_end=True)
    assert (device.path, keeper.late) == ("", {"app.service"})
    agent.save_fence(110)
    assert (keeper.turn(must_end=True), fifo.read()) == (True, b".")
    agent.save_fence(None)
    assert (keeper.turn(must_end=True), fifo.read()) == (False, b".V")


@pytest.mark.parametrize("nowayout, words", [("1", "never be disarmed"), ("", "is not in /sys")])
def test_an_unfit_device_is_refused_before_it_is_opened(top, nowayout, words):
    (top / "dev/dog").symlink_to(os.devnull)
    (top / "sys/dev/char/1:3/nowayout").write_text(nowayout)
    with pytest.raises(Unfit, match=words):
        Device("dog", str(top)).feed()


@pytest.mark.system
def test_the_process_notes_a_near_reset_and_outlasts_the_fenced_sets(top, fifo):
    agent, note = FenceFiles("app.service", str(top)), top / "etc/raftd/elected/app.service.reset"
    program = f"from raftctl.fence.main import main; exit(main(['dog'], {str(top)!r}))"
    command = [sys.executable, "-c", program]
    with subprocess.Popen(command) as keeper:
        try:
            wait_until(agent.has_keeper, "the keeper")
            assert subprocess.run(command, check=False).returncode == 6
            agent.save_fence(boot_time())
            wait_until(agent.reset_ms, "the note")
            agent.save_fence(boot_time() + 1000)
            wait_until(lambda: not note.exists(), "the end of the note")
            keeper.terminate()
            wait_until(agent.keeper_is_stopping, "its word")
            assert b"V" not in fifo.read()
            agent.save_fence(None)
            assert (keeper.wait(), fifo.read()[-1:], agent.has_keeper()) == (0, b"V", False)
        finally:
            keeper.kill()


@pytest.mark.system
def test_a_freeze_is_not_taken_for_a_request_to_stop(top, fifo):
    program = f"from raftctl.fence.main import main; exit(main(['dog'], {str(top)!r}))"

    def is_fed():
        assert keeper.poll() is None, "the watchdog daemon has exited"
        return b"." in (fifo.read() or b"")

    with subprocess.Popen([sys.executable, "-c", program]) as keeper:
        try:
            for _ in range(3):
                for _ in range(3):
                    wait_until(is_fed, "the watchdog is fed")
                keeper.send_signal(signal.SIGSTOP)
                time.sleep(2 * TURN_S)
                keeper.send_signal(signal.SIGCONT)
            keeper.terminate()
            assert keeper.wait() == 0
        finally:
            keeper.kill()
