"""`raftctl once` records the result of its own run, and never changes the run of another host.

The commands of these jobs are fake. test_once.py and test_retry.py also run real ones.
"""

import json
import os

import pytest

from raftctl import child
from raftd import job_host
from raftd.boot_id import compact_boot_id
from raftd.ha.base.exit_codes import ExitCode
from tests.raftctl.ha.job_store import CLAIM, HOUR_MS, NO_QUORUM, OTHER_RUN, clock, store

__all__ = ["clock", "store"]

NO_SUCH_PID = 2**22 + 1
"""Linux never assigns a process ID above 2**22."""


@pytest.fixture
def executed(monkeypatch):
    """The exit statuses of the commands that have run. The only command is `exit STATUS`."""
    statuses = []

    def run(command):
        statuses.append(int(command[1]))
        return statuses[-1]

    monkeypatch.setattr(child, "run", run)
    return statuses


def test_the_command_runs_once_per_period_even_if_it_fails(raftctl, store, executed):
    assert raftctl(*CLAIM, "--", "exit", "3").code == 3
    assert store.record()["result"] == "status 3"
    skipped = raftctl(*CLAIM, "--", "exit", "4")
    assert (skipped.code, executed) == (0, [3])
    assert "that run failed (status 3)" in skipped.err


def test_the_command_does_not_run_without_a_quorum(raftctl, fake_node, store, executed):
    fake_node.answers["Txn"] = NO_QUORUM
    assert (raftctl(*CLAIM, "--", "exit", "0").code, executed) == (ExitCode.CANNOT_TELL, [])


def test_a_successful_run_is_not_retried(raftctl, store, executed):
    for _ in range(2):
        assert raftctl(*CLAIM, "--retry", "2", "--", "exit", "0") == (0, b"", "")
    assert executed == [0]


def test_retries_are_limited_and_do_not_delay_the_next_period(raftctl, store, executed):
    for status in "1234":
        raftctl(*CLAIM, "--retry", "2", "--", "exit", status)
        store.clock.ms += HOUR_MS // 4
    assert executed == [1, 2, 3]
    raftctl(*CLAIM, "--", "exit", "5")
    assert executed == [1, 2, 3, 5]


@pytest.mark.parametrize("is_alive", [True, False])
def test_a_run_on_this_host_is_retried_only_if_its_process_has_exited(raftctl, store, is_alive):
    namespace = job_host.identify("").partition(":")[0]
    pid = os.getpid() if is_alive else NO_SUCH_PID
    store.put(json.dumps(OTHER_RUN | {"boot": compact_boot_id(), "process": f"{namespace}:{pid}"}))
    assert raftctl(*CLAIM, "--retry", "1").code == (ExitCode.NOT_DUE if is_alive else 0)


@pytest.fixture
def overlong_run(raftctl, store, monkeypatch):
    """A service on this host is still running the job when the next run is due."""
    monkeypatch.setenv("INVOCATION_ID", "abc")
    monkeypatch.setenv("SERVICE_RESULT", "success")
    assert raftctl(*CLAIM).code == 0
    store.clock.ms += HOUR_MS


def test_a_late_result_does_not_end_the_next_run(raftctl, store, overlong_run):
    store.put(json.dumps(OTHER_RUN))
    assert raftctl(*CLAIM, "--ended").code == 0
    assert store.record() == OTHER_RUN


def test_a_result_does_not_overwrite_a_concurrent_claim(raftctl, store, overlong_run):
    store.lose_next_race()
    assert raftctl(*CLAIM, "--ended").code == 0
    assert store.record() == OTHER_RUN


def test_a_recorded_result_is_final(raftctl, store, overlong_run, monkeypatch):
    raftctl(*CLAIM, "--ended")
    monkeypatch.setenv("SERVICE_RESULT", "timeout")
    raftctl(*CLAIM, "--ended")
    assert store.record()["result"] == "success"


def test_a_result_is_recorded_through_a_node_that_has_not_applied_the_claim(
    raftctl, store, request
):
    store.fall_behind()
    request.getfixturevalue("overlong_run")
    assert raftctl(*CLAIM, "--ended").code == 0
    assert store.record()["result"] == "success"
