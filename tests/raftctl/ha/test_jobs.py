"""`raftctl jobs`: the last runs of jobs, their results, and which jobs are overdue."""

from __future__ import annotations

import json
import time

import pytest

from raftd.ha.base.exit_codes import ExitCode
from tests.raftctl.conftest import Golden, Raftctl
from tests.support import canned
from tests.support.fake_daemon import InProcessDaemon
from tests.support.key_store import KeyStore

HOUR_MS = 3_600_000
KEY = "raftd/jobs/"


def run(
    store: KeyStore, job: str, hours_ago: float, result: str | None = None, node: str = ""
) -> None:
    """Record a run of a job that runs every 20 hours and takes one and a half."""
    started_ms = canned.NOW_MS - round(hours_ago * HOUR_MS)
    record = {"run": f"{job} {hours_ago}", "every_ms": 20 * HOUR_MS}
    store.set(KEY + job, json.dumps(record), node=node, time_ms=started_ms)
    if result is not None:
        ended = json.dumps(record | {"started_ms": started_ms, "result": result})
        store.set(KEY + job, ended, node=node, time_ms=started_ms + round(1.5 * HOUR_MS))


@pytest.fixture(autouse=True)
def store(fake_node: InProcessDaemon, monkeypatch: pytest.MonkeyPatch) -> KeyStore:
    monkeypatch.setattr(time, "time_ns", lambda: canned.NOW_MS * 1_000_000)
    store = KeyStore(fake_node)
    run(store, "backup", 27, "status 3")
    run(store, "backup", 3, "success")
    run(store, "clean", 2, "status 3", node="node2")
    run(store, "index", 0.1)
    run(store, "lost", 21)
    run(store, "report", 51, "success")
    run(store, "gone", 1, "success")
    store.set(KEY + "gone", None)
    return store


def test_the_table_shows_the_last_run_of_each_job_and_overdue_jobs(
    raftctl: Raftctl, golden: Golden
) -> None:
    golden.check("jobs", raftctl("jobs", columns=110).text, columns=110)


def test_a_job_name_lists_the_last_runs_of_that_job(raftctl: Raftctl, golden: Golden) -> None:
    golden.check("jobs_backup", raftctl("jobs", "backup").text)
    assert raftctl("jobs", "backup", "-n", "1").text.count("backup") == 1


def test_json_reports_which_jobs_are_overdue(raftctl: Raftctl) -> None:
    found = [json.loads(line) for line in raftctl("jobs", "-o", "json").text.splitlines()]
    assert [each["job"] for each in found if each["overdue"]] == ["report"]
    assert ["result" in each for each in found] == [True, True, False, False, True]


def test_a_job_whose_key_was_deleted_still_has_its_history(raftctl: Raftctl) -> None:
    assert "success" in raftctl("jobs", "gone").text


def test_an_empty_list_of_jobs_is_no_error_but_an_unknown_job_is(
    raftctl: Raftctl, store: KeyStore
) -> None:
    for key in store.values():
        store.set(key, None)
    assert raftctl("jobs").text == "no job has run\n"
    assert raftctl("jobs", "-o", "json").text == ""
    unknown = raftctl("jobs", "x")
    assert unknown.code == ExitCode.NOT_FOUND
    assert (
        unknown.err == 'raftctl: no run of "x" is recorded: run `raftctl jobs` to list all jobs\n'
    )


def test_a_service_name_stands_for_a_recorded_job_unless_a_job_has_that_name(
    raftctl: Raftctl, store: KeyStore
) -> None:
    assert raftctl("jobs", "backup.service").text == raftctl("jobs", "backup").text
    run(store, "backup.service", 3, "status 9")
    assert "status 9" in raftctl("jobs", "backup.service").text
