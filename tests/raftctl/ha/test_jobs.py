"""`raftctl jobs`: the last runs of jobs, their results, and which jobs are overdue."""

from __future__ import annotations

import json
import time
from typing import Any

import pytest

from raftd.ha.base.exit_codes import ExitCode
from tests.raftctl.conftest import Golden, Raftctl
from tests.raftd.client.answers import base64, event, item
from tests.support import canned
from tests.support.fake_daemon import FakeDaemon, Parameters

HOUR_MS = 3_600_000
KEY = "raftd/jobs/"


def run(job: str, hours_ago: float, result: str | None = None, **other: Any) -> dict[str, Any]:
    """The newest event of a job that runs every 20 hours and takes one and a half."""
    started_ms = canned.NOW_MS - round(hours_ago * HOUR_MS)
    record = {"run": f"{job} {hours_ago}", "every_ms": 20 * HOUR_MS}
    found = event(7, KEY + job, json.dumps(record)) | {"time_ms": started_ms, **other}
    if result is not None:
        ended = json.dumps(record | {"started_ms": started_ms, "result": result})
        found |= {"value": base64(ended), "time_ms": started_ms + round(1.5 * HOUR_MS)}
    return found


JOBS = {
    "backup": [run("backup", 3, "success"), run("backup", 3), run("backup", 27, "status 3")],
    "clean": [run("clean", 2, "status 3", node="node2")],
    "index": [run("index", 0.1)],
    "lost": [run("lost", 21)],
    "report": [run("report", 51, "success")],
    "gone": [event(9, KEY + "gone", None), run("gone", 1, "success")],
}


@pytest.fixture(autouse=True)
def answers(daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time_ns", lambda: canned.NOW_MS * 1_000_000)

    def history(asked: Parameters) -> Parameters:
        events = next((JOBS[job] for job in JOBS if asked["key"] == base64(KEY + job)), [])
        return {"events": events[: asked["limit"]], "more": False, "trimmed": 0}

    items = [item(KEY + job) for job in JOBS if job != "gone"]
    daemon.answers.update(History=history, Range={"items": items, "more": False})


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
    raftctl: Raftctl, daemon: FakeDaemon
) -> None:
    daemon.answers["Range"] = {"items": [], "more": False}
    assert raftctl("jobs").text == "no job has run\n"
    assert raftctl("jobs", "-o", "json").text == ""
    unknown = raftctl("jobs", "x")
    assert unknown.code == ExitCode.NOT_FOUND
    assert (
        unknown.err == 'raftctl: no run of "x" is recorded: run `raftctl jobs` to list all jobs\n'
    )


def test_a_service_name_stands_for_a_recorded_job_unless_a_job_has_that_name(
    raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert raftctl("jobs", "backup.service").text == raftctl("jobs", "backup").text
    monkeypatch.setitem(JOBS, "backup.service", [run("backup.service", 3, "status 9")])
    assert "status 9" in raftctl("jobs", "backup.service").text
