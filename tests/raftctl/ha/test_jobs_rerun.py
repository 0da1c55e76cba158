"""`raftctl jobs --rerun` permits one extra run, which never cancels the next regular run."""

import json
import os
from pathlib import Path

import pytest

from raftctl import child
from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.programs import ProgramFailed
from tests.raftctl.ha.job_store import HOUR_MS, NO_QUORUM, OTHER_RUN, Service, clock, store

__all__ = ["clock", "store"]

NIGHTLY = ("once", "backup", "--every", "20h")
RERUN = ("jobs", "backup", "--rerun")
EXTRA_RUN = OTHER_RUN | {"extra": True, "period_began_ms": 0}
"""The record of an extra run that another host has claimed."""


@pytest.fixture
def starts(raftctl, store, monkeypatch):
    """A function that starts the nightly job, and returns whether its command ran."""
    executed = []

    def run(command):
        executed.append(command)
        return int(command[1])

    def start(*options, status=0):
        executed.clear()
        done = raftctl(*NIGHTLY, *options, "--", "exit", str(status))
        assert done.code == (status if executed else 0), done.err
        return bool(executed)

    monkeypatch.setattr(child, "run", run)
    return start


@pytest.fixture
def permit_file(fake_node):
    return Path(f"{fake_node.path}.rerun-backup")


def shown(raftctl):
    return json.loads(raftctl("jobs", "-o", "json").text)


@pytest.mark.parametrize("hours", [7, 21, 48])
def test_a_repeated_run_does_not_cancel_the_next_night(raftctl, store, starts, hours):
    """The job fails at 02:00, and is repeated at 09:00, at 23:00 or on the weekend."""
    starts(status=1)
    store.clock.ms += hours * HOUR_MS
    assert raftctl(*RERUN).code == 0
    assert starts()
    assert (shown(raftctl)["extra"], shown(raftctl)["result"]) == (True, "success")
    store.clock.ms += max(24 - hours, 1) * HOUR_MS
    assert [starts(), starts()] == [True, False]
    assert "extra" not in shown(raftctl)


@pytest.mark.parametrize("period", ["20h", "6d"])
def test_a_test_before_the_first_run_does_not_cancel_that_run(raftctl, store, starts, period):
    assert "No run of backup is recorded yet" in raftctl(*RERUN).text
    assert starts()
    assert raftctl("jobs", columns=100).text.split()[-1] == "now"
    store.clock.ms += 11 * HOUR_MS
    assert [starts("--every", period), starts("--every", period)] == [True, False]


def test_an_extra_run_keeps_the_schedule_even_with_other_options(raftctl, store, starts):
    starts("--overdue", "4d")
    before = shown(raftctl)
    assert before["due_ms"] == store.clock.ms + 20 * HOUR_MS
    store.clock.ms += HOUR_MS
    raftctl(*RERUN)
    assert starts("--every", "1min")
    for field in ("due_ms", "every_ms", "overdue_ms"):
        assert shown(raftctl)[field] == before[field]


def test_a_permit_allows_one_run_even_if_it_cannot_be_removed(raftctl, starts, permit_file):
    starts()
    raftctl(*RERUN)
    permit = permit_file.read_bytes()
    assert starts()
    assert not permit_file.exists()
    permit_file.write_bytes(permit)
    assert not starts()


@pytest.mark.parametrize(("age_ms", "runs"), [(599_999, True), (600_000, False), (-1, False)])
def test_a_permit_expires(raftctl, store, starts, age_ms, runs):
    starts()
    granted = json.loads(raftctl(*RERUN, "-o", "json").text)
    assert granted["until_ms"] == store.clock.ms + 600_000
    assert "`raftctl once backup --every 20h -- COMMAND`" in granted["next_step"]
    store.clock.ms += age_ms
    assert starts() == runs


def test_a_concurrent_claim_of_another_host_ends_the_permit(raftctl, store, starts):
    starts()
    raftctl(*RERUN)
    store.lose_next_race()
    assert not starts()


def test_the_slower_of_two_hosts_with_permits_begins_no_period(raftctl, store, starts):
    raftctl(*RERUN)
    store.put(json.dumps(EXTRA_RUN))
    assert not starts()
    assert starts(), "without a permit, a start is a regular one"


def test_an_unused_permit_cancels_no_regular_run_after_the_extra_run(raftctl, starts, permit_file):
    raftctl(*RERUN)
    permit = permit_file.read_bytes()
    assert starts()
    permit_file.write_bytes(permit)
    assert starts()
    assert "extra" not in shown(raftctl)


def test_a_timer_makes_the_regular_run_despite_a_permit(raftctl, starts, monkeypatch):
    raftctl(*RERUN)
    service = Service(monkeypatch)
    service.begin(by_timer=True)
    assert starts()
    assert "extra" not in shown(raftctl)


def test_a_permit_survives_a_start_without_a_quorum(raftctl, fake_node, store, starts):
    starts()
    raftctl(*RERUN)
    fake_node.answers["Txn"] = NO_QUORUM
    assert raftctl(*NIGHTLY).code == ExitCode.CANNOT_TELL
    fake_node.answers["Txn"] = store.answers["Txn"]
    assert starts()


def test_a_start_waits_for_a_node_whose_socket_does_not_exist_yet(
    raftctl, fake_node, store, monkeypatch
):
    away = fake_node.path.rename(fake_node.path.with_name("away"))
    monkeypatch.setattr("raftd.ha.systemd.services.finding", lambda _: None)
    monkeypatch.setattr(store.clock, "sleep", lambda _: away.rename(fake_node.path))
    assert raftctl(*NIGHTLY).code == 0


def test_an_extra_run_neither_uses_nor_renews_retries(raftctl, starts):
    assert [starts("--retry", "2", status=1) for _ in range(2)] == [True, True]
    raftctl(*RERUN)
    assert [starts("--retry", "2", status=1) for _ in range(3)] == [True, True, False]


@pytest.fixture
def service_starts(starts, monkeypatch):
    """Like `starts`, but in a service for which systemd reports NRestarts=`restarts`."""
    service = Service(monkeypatch, has_timer=False)

    def start(*options, restarts, status):
        service.begin(restarts=restarts)
        return starts(*options, status=status)

    return start


@pytest.mark.parametrize("retries", [0, 2])
def test_restarts_after_a_failed_test_begin_no_period(raftctl, store, service_starts, retries):
    option = ("--retry", str(retries))
    raftctl(*RERUN)
    ran = []
    for restarts in range(4):
        ran.append(service_starts(*option, restarts=restarts, status=1))
        store.clock.ms += HOUR_MS
    assert sum(ran) == 1 + retries
    assert shown(raftctl)["due_ms"] <= store.clock.ms


def test_a_restart_of_a_later_regular_start_is_regular(raftctl, fake_node, store, service_starts):
    raftctl(*RERUN)
    service_starts(restarts=0, status=1)
    fake_node.answers["Txn"] = NO_QUORUM
    with pytest.raises(AssertionError, match="no quorum"):
        service_starts(restarts=0, status=0)
    fake_node.answers["Txn"] = store.answers["Txn"]
    assert service_starts(restarts=1, status=0)


@pytest.mark.parametrize("has_drop_in", [False, True])
def test_only_a_service_with_a_drop_in_fails_if_systemd_cannot_be_asked(
    raftctl, store, monkeypatch, tmp_path, has_drop_in
):
    def fail(*_, **__):
        raise ProgramFailed("systemctl failed")

    if has_drop_in:
        (tmp_path / "backup.service.d").mkdir()
        (tmp_path / "backup.service.d/once.conf").write_text("raftctl once backup --every 20h")
    Service(monkeypatch).begin()
    monkeypatch.setattr(programs, "run", fail)
    assert raftctl(*NIGHTLY).code == (ExitCode.CANNOT_TELL if has_drop_in else 0)


def test_no_permit_is_granted_during_a_run(raftctl, store, permit_file):
    store.put(json.dumps(OTHER_RUN))
    done = raftctl(*RERUN)
    assert (done.code, permit_file.exists()) == (ExitCode.REFUSED, False)
    assert "the last run began on node2" in done.err


def test_a_lost_run_can_be_repeated(raftctl, store, starts):
    store.put(json.dumps(OTHER_RUN), node="removed")
    assert "first check that it has stopped on removed" in raftctl(*RERUN).text
    assert starts()
    assert "lost: it was repeated" in raftctl("jobs", "backup").text


def test_no_permit_is_granted_without_a_quorum_or_to_other_users(
    raftctl, fake_node, store, permit_file, monkeypatch
):
    fake_node.answers["History"] = NO_QUORUM
    assert raftctl(*RERUN).code == ExitCode.NO_QUORUM
    fake_node.answers["History"] = store.answers["History"]
    other_user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other_user)
    assert raftctl(*RERUN).code == ExitCode.NOT_PERMITTED
    assert not permit_file.exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change the owner of a file")
def test_a_permit_of_another_user_is_ignored(raftctl, starts, permit_file):
    starts()
    raftctl(*RERUN)
    os.chown(permit_file, 61002, -1)
    assert not starts()


@pytest.mark.parametrize("text", [b"", b"soon", b"\xff \xff", b"9" * 5000])
def test_a_corrupt_permit_is_ignored(starts, permit_file, text):
    permit_file.write_bytes(text)
    assert [starts(), starts()] == [True, False]


@pytest.mark.parametrize("words", [(), ("../x",), ("backup", "-n", "1")])
def test_a_wrong_command_line_is_a_usage_error(raftctl, store, words):
    assert raftctl("jobs", "--rerun", *words).code == ExitCode.USAGE


@pytest.mark.parametrize(("options", "hours"), [((), 40), (("--overdue", "3d2h"), 74)])
def test_a_job_is_overdue_after_the_chosen_time(raftctl, store, starts, options, hours):
    starts(*options)
    store.clock.ms += hours * HOUR_MS - 1
    assert (shown(raftctl)["overdue"], "OVERDUE" in raftctl("jobs").text) == (False, False)
    store.clock.ms += 1
    assert (shown(raftctl)["overdue"], "OVERDUE" in raftctl("jobs").text) == (True, True)


def test_overdue_must_exceed_the_period(raftctl, store):
    done = raftctl(*NIGHTLY, "--overdue", "20h")
    assert (done.code, store.changes) == (ExitCode.CANNOT_TELL, ())
    assert "--overdue must be longer than the period of 20h" in done.err


@pytest.mark.parametrize("name", ["dump.service", "dump"])
def test_a_service_name_stands_for_the_job_in_its_drop_in(raftctl, starts, tmp_path, name):
    (tmp_path / "dump.service.d").mkdir()
    (tmp_path / "dump.service.d" / "once.conf").write_text("raftctl once backup --every 20h")
    assert "one extra run of backup " in raftctl("jobs", name, "--rerun").text
    assert starts()
    assert shown(raftctl)["extra"]


@pytest.mark.parametrize(("is_extra", "status"), [(True, 1), (True, 0), (False, 1)])
def test_a_failed_extra_run_says_that_its_permit_is_used_up(raftctl, starts, is_extra, status):
    if is_extra:
        raftctl(*RERUN)
    done = raftctl(*NIGHTLY, "--", "exit", str(status))
    assert ("`raftctl jobs backup --rerun`" in done.err) == (is_extra and status != 0)


def test_a_run_that_the_next_run_has_superseded_is_not_shown_as_running(raftctl, store, starts):
    store.put(json.dumps(EXTRA_RUN))
    assert starts()
    text = raftctl("jobs", "backup", columns=140).text
    assert "running" not in text
    assert "its end is not known: the next run began first" in text
    lines = raftctl("jobs", "backup", "-o", "json").text.splitlines()
    assert [json.loads(line).get("superseded") for line in lines] == [None, True]


def test_a_run_whose_host_has_rebooted_needs_no_check(raftctl, store, monkeypatch):
    store.put(json.dumps(OTHER_RUN | {"boot": "earlier"}))
    monkeypatch.setattr("raftd.ha.jobs.losses.Losses._later_boot", lambda *_: "later")
    text = raftctl(*RERUN).text
    assert "node2 has rebooted" in text
    assert "has stopped" not in text
    assert "To start it on this host, run" in text


def test_the_history_marks_extra_runs_in_an_additional_column(raftctl, starts):
    def last_column():
        return [line.split()[-1] for line in raftctl("jobs", "backup").text.splitlines()]

    starts()
    assert last_column() == ["STATUS", "success"]
    raftctl(*RERUN)
    starts()
    assert last_column() == ["KIND", "extra", "regular"]
