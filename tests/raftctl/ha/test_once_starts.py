"""Manual starts, overlapping runs and drained hosts."""

import json
import os

import pytest

from raftd import job_host
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.jobs import own_service
from tests.raftctl.ha.job_store import CLAIM, HOUR_MS, OTHER_RUN, Service, clock, store

__all__ = ["clock", "store"]

TRACKED_RUN = OTHER_RUN | {"tracked": True}


@pytest.fixture
def service(monkeypatch):
    return Service(monkeypatch)


@pytest.fixture
def starts(raftctl, store, service, monkeypatch):
    """A function that starts the service, lets its run end, and returns the claim's exit status."""

    def start(result="success", **cause):
        service.begin(**cause)
        done = raftctl(*CLAIM)
        monkeypatch.setenv("SERVICE_RESULT", result)
        assert raftctl(*CLAIM, "--ended") == (0, b"", "")
        return done.code

    return start


def test_a_manual_start_runs_the_job_and_cancels_nothing(store, starts):
    for _ in range(2):
        store.clock.ms += HOUR_MS * 95 // 100
        assert [starts(), starts()] == [0, 0]
        store.clock.ms += HOUR_MS * 5 // 100
        assert [starts(by_timer=True), starts(by_timer=True)] == [0, ExitCode.NOT_DUE]


def test_a_restart_of_a_manual_start_begins_no_period(starts):
    assert starts("timeout") == 0
    assert starts(restarts=1) == ExitCode.NOT_DUE
    assert starts(by_timer=True) == 0


def test_a_start_without_an_active_timer_keeps_the_period(service, starts):
    service.timer["SubState"] = "dead"
    assert [starts(), starts()] == [0, ExitCode.NOT_DUE]


@pytest.mark.parametrize(
    ("get_main_pid", "age_ms", "is_manual"),
    [
        (os.getpid, HOUR_MS, True),
        (os.getppid, 1000, True),
        (os.getppid, HOUR_MS, False),
        (lambda: 0, 0, False),
    ],
    ids=["command", "script", "loop", "anacron"],
)
def test_only_the_services_own_command_can_be_started_manually(
    store, service, starts, monkeypatch, get_main_pid, age_ms, is_manual
):
    monkeypatch.setattr(own_service, "time", store.clock)
    began_us = (store.clock.ms - age_ms) * 1000
    service.properties |= {"SubState": "start", "MainPID": get_main_pid()}
    service.properties["InactiveExitTimestampMonotonic"] = began_us
    assert [starts(), starts()] == [0, 0 if is_manual else ExitCode.NOT_DUE]


def test_no_run_starts_while_the_last_one_is_running(raftctl, store, service):
    store.put(json.dumps(TRACKED_RUN))
    store.clock.ms += 100 * HOUR_MS
    service.begin(by_timer=True)
    scheduled = raftctl(*CLAIM)
    assert scheduled.code == ExitCode.NOT_DUE
    assert "is skipped: the last run has been running on node2" in scheduled.err
    by_cron = raftctl(*CLAIM, "--", "false")
    assert (by_cron.code, by_cron.err) == (0, scheduled.err)
    assert "OVERDUE: still running" in raftctl("jobs", columns=120).text
    assert store.record() == TRACKED_RUN


@pytest.mark.parametrize("record", [TRACKED_RUN, OTHER_RUN], ids=["tracked", "untracked"])
def test_a_manual_start_fails_while_the_last_run_is_running(raftctl, store, service, record):
    store.put(json.dumps(record))
    service.begin()
    manual = raftctl(*CLAIM)
    assert (manual.code, store.record()) == (ExitCode.CANNOT_TELL, record)
    assert "`raftctl jobs backup --rerun --force`" in manual.err


@pytest.mark.parametrize("by_timer", [False, True])
def test_an_untracked_run_blocks_for_one_period_at_most(store, starts, by_timer):
    store.put(json.dumps(OTHER_RUN))
    store.clock.ms += HOUR_MS
    assert starts(by_timer=by_timer) == 0


@pytest.mark.parametrize(
    ("settings", "is_tracked"),
    [
        ({"ExecStopPost": "{ argv[]=raftctl once backup --every 1h --ended ; }"}, True),
        ({"ExecStopPost": "{ argv[]=raftctl once a --ended ; }", "RemainAfterExit": "yes"}, False),
        ({}, False),
    ],
)
def test_a_run_is_tracked_only_if_its_service_records_the_result(
    raftctl, store, service, monkeypatch, tmp_path, settings, is_tracked
):
    monkeypatch.setattr(job_host, "_INVOCATIONS", tmp_path)
    (tmp_path / "invocation:backup.service").symlink_to(service.begin(by_timer=True))
    service.properties |= settings
    assert raftctl(*CLAIM).code == 0
    assert store.record().get("tracked", False) == is_tracked


@pytest.mark.parametrize("by_timer", [False, True])
def test_force_overrides_a_running_run(raftctl, store, starts, by_timer):
    store.put(json.dumps(TRACKED_RUN))
    store.clock.ms += 5 * HOUR_MS
    assert raftctl("jobs", "backup", "--rerun").code == ExitCode.REFUSED
    assert raftctl("jobs", "backup", "--force").code == ExitCode.USAGE
    assert "may still be running on node2" in raftctl("jobs", "backup", "--rerun", "--force").text
    assert starts(by_timer=by_timer) == 0
    _, first = map(json.loads, raftctl("jobs", "backup", "-o", "json").text.splitlines())
    assert (first["lost"], "result" in first) == ("an administrator has overridden it", False)


def test_force_does_not_overwrite_a_concurrent_claim(raftctl, store):
    store.put(json.dumps(TRACKED_RUN | {"run": "first"}))
    store.lose_next_race()
    assert raftctl("jobs", "backup", "--rerun", "--force").code == ExitCode.COMPARE_FAILED
    assert store.record() == OTHER_RUN


def test_a_lost_run_can_still_record_its_result(raftctl, store, service, monkeypatch):
    service.begin(by_timer=True)
    raftctl(*CLAIM)
    raftctl("jobs", "backup", "--rerun", "--force")
    monkeypatch.setenv("SERVICE_RESULT", "success")
    raftctl(*CLAIM, "--ended")
    assert (store.record()["result"], "lost" in store.record()) == ("success", False)


@pytest.mark.parametrize(
    ("every", "by_timer", "waited_ms"),
    [("1h", True, 30_000), ("50s", True, 5000), ("1h", False, 0)],
)
def test_a_drained_host_waits_before_a_scheduled_run(
    raftctl, fake_node, store, service, every, by_timer, waited_ms
):
    status = store.status({})
    status["status"] |= {"node": "node2"}
    status["status"]["members"][0]["drained"] = True
    fake_node.answers["GetStatus"] = status
    began_ms = store.clock.ms
    service.begin(by_timer=by_timer)
    assert raftctl("once", "backup", "--every", every).code == 0
    assert store.clock.ms - began_ms == waited_ms
    assert store.record()["period_began_ms"] == (began_ms if by_timer else 0)
