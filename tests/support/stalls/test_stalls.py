"""Stalls are injected and measured, and only a timeout during a stall repeats a test."""

import subprocess
import sys
from contextlib import suppress
from itertools import islice
from statistics import fmean

import pytest
import trio

from raftd.errors import NoQuorum
from tests.support.daemons.client import CallError
from tests.support.daemons.load import Load
from tests.support.history import Operation, Recorder
from tests.support.paths import REPOSITORY
from tests.support.stalls.__main__ import new_group, schedule
from tests.support.stalls.meter import Meter, RunningClock
from tests.support.stalls.timeouts import is_timeout
from tests.support.waiting import WaitTimeout

TESTS = """
import time, pytest
from collections import Counter
from tests.support.stalls.meter import METER
from tests.support.waiting import WaitTimeout

attempts = Counter()

@pytest.fixture
def attempt(request):
    attempts[request.node.name] += 1
    with open("attempts", "a") as file:
        print(request.node.name, file=file)
    stalls = [] if "without_a_stall" in request.node.name else [2.5]
    METER.stalls = lambda since=0: stalls
    return attempts[request.node.name]

@pytest.fixture
def checked_at_the_end():
    yield
    assert False, "a write was lost"

@pytest.mark.system
class TestRealTime:
    def test_one_timeout(self, attempt):
        if attempt == 1:
            raise WaitTimeout("no leader")

    def test_two_timeouts(self, attempt):
        raise WaitTimeout("no leader")

    def test_timeout_without_a_stall(self, attempt):
        if attempt == 1:
            raise WaitTimeout("no leader")

    def test_lost_write(self, attempt):
        assert attempt > 1, "a write was lost"

    def test_timeout_and_lost_write(self, attempt, checked_at_the_end):
        raise WaitTimeout("no leader")

def test_deterministic_timeout(attempt):
    if attempt == 1:
        raise TimeoutError

def test_unmarked_sleep():
    time.sleep(0)
"""


def raised_during(first, second):
    second.__context__ = first
    return second


def test_a_seed_freezes_for_2_to_3_seconds_about_every_15():
    freezes = [*islice(schedule(7, 15), 1000)]
    assert freezes == [*islice(schedule(7, 15), 1000)] != [*islice(schedule(8, 15), 1000)]
    assert all(2 <= length <= 3 for _, length in freezes)
    assert 14 < fmean(map(sum, freezes)) < 16


def test_the_meter_finds_stalls_and_the_clock_leaves_them_out():
    now = 100.0
    meter = Meter(lambda: now)
    clock = RunningClock(meter)
    for step in (0.25, 2.5, 0.25, 3.0):
        now += step
        clock.current_time()
    assert (meter.stalls(), meter.stalls(since=103)) == ([2.5, 3.0], [3.0])
    assert (clock.current_time(), clock.deadline_to_sleep_time(101.5)) == (100.5, 1.0)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (WaitTimeout("no leader"), True),
        (NoQuorum("no leader"), True),
        (CallError("io.raftd.OutcomeUnknown", {}), True),
        (ExceptionGroup("", [trio.TooSlowError(), TimeoutError()]), True),
        (AssertionError("stale read"), False),
        (KeyError("lost"), False),
        (CallError("io.raftd.KV.NotFound", {}), False),
        (ExceptionGroup("", [trio.TooSlowError(), AssertionError("two holders")]), False),
        (raised_during(AssertionError("lost write"), WaitTimeout("cleanup")), False),
        (raised_during(ExceptionGroup("", [AssertionError()]), TimeoutError()), False),
        (raised_during(pytest.fail.Exception("did not raise"), TimeoutError()), False),
    ],
)
def test_an_error_counts_as_a_timeout_only_if_no_other_failure_is_involved(error, expected):
    assert is_timeout(error) is expected


def test_a_timeout_under_load_does_not_hide_a_stale_read():
    recorder = Recorder()
    recorder.add(Operation(1, 1, 2, "put", "key", "new", None, "ok"))
    with suppress(WaitTimeout), Load([], clients=0, recorder=recorder):
        raise WaitTimeout("no leader")
    recorder.add(Operation(2, 3, 4, "get", "key", None, None, "ok", None))
    with pytest.raises(AssertionError) as raised, Load([], clients=0, recorder=recorder):
        raise WaitTimeout("no leader")
    assert not is_timeout(raised.value)


@pytest.mark.system
@pytest.mark.parametrize("workers", ["0", "1"])
def test_only_a_timeout_during_a_stall_is_repeated_and_listed(tmp_path, workers):
    (tmp_path / "test_it.py").write_text(TESTS)
    plugins = "-p", "tests.support.selection", "-p", "tests.support.stalls.retries"
    output = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "-n", workers, "-rA", "--tb=line"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(REPOSITORY), "COLUMNS": "200"},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    ).stdout

    def listed(word):
        lines = [line.split()[1] for line in output.splitlines() if line.startswith(f"{word} ")]
        return {each.rpartition("::test_")[2] for each in lines}

    attempts = (tmp_path / "attempts").read_text().replace("test_", "").split()
    repeated = {each for each in attempts if attempts.count(each) > 1}
    assert repeated == listed("REPEATED") == {"one_timeout", "two_timeouts"}, output
    assert len(attempts) == 8
    assert listed("FAILED") == {*attempts} - {"one_timeout"}
    assert listed("ERROR") == {"timeout_and_lost_write", "unmarked_sleep"}
    assert "This test sleeps: mark it with @pytest.mark.system." in output


@pytest.mark.system
def test_a_freeze_reaches_a_detached_grandchild_and_is_measured():
    try:
        with new_group():
            pass
    except OSError as error:
        pytest.skip(f"no control group can be created here: {error}")
    program = (
        "from tests.support.stalls.meter import METER;"
        " from tests.support.waiting import wait_until;"
        "METER.start(); wait_until(lambda: max(METER.stalls(), default=0) >= 1.9, 'a stall');"
        "exit(7)"
    )
    command = "--every", "4", "--", "setsid", "--fork", "--wait", sys.executable, "-c", program
    done = subprocess.run([sys.executable, "-m", "tests.support.stalls", *command], check=False)
    assert done.returncode == 7
