"""`raftctl once --uninstall` lets the job's record expire, but never before its period is over."""

import json

import pytest

from raftd.ha.base import programs
from raftd.ha.jobs import claims, drop_in
from tests.raftctl.clock import Clock
from tests.raftctl.ha.job_store import CLAIM, HOUR_MS, KEY, NO_QUORUM, OTHER_RUN, JobStore
from tests.support import canned

UNINSTALL = ("once", "--uninstall", "dump")


@pytest.fixture
def store(raftctl, fake_node, monkeypatch, tmp_path):
    store = JobStore(fake_node, Clock())
    monkeypatch.setattr(claims, "time", store.clock)
    monkeypatch.setattr(drop_in, "_PATH", f"{tmp_path}/{{}}.d/once.conf")
    monkeypatch.setattr(programs, "run", lambda *_, **__: "LoadState=loaded")
    monkeypatch.setenv("INVOCATION_ID", "abc")
    monkeypatch.setenv("SERVICE_RESULT", "success")
    assert raftctl(*CLAIM, "--install", "dump").code == 0
    return store


@pytest.mark.parametrize(("age_ms", "left_ms"), [(1000, HOUR_MS - 1000), (3 * HOUR_MS, 0)])
def test_the_record_stays_unchanged_until_the_period_ends(raftctl, store, age_ms, left_ms):
    raftctl(*CLAIM)
    raftctl(*CLAIM, "--ended")
    store.attribute_to("node3")
    before = raftctl("jobs", "backup", "-o", "json")
    store.clock.ms += age_ms
    assert raftctl(*UNINSTALL).err == ""
    lease = store.leases()[store.item(KEY).lease]
    assert left_ms < lease.ttl_ms < left_ms + 10_000
    assert raftctl("jobs", "backup", "-o", "json") == before
    store.clock.ms += left_ms
    assert raftctl(*CLAIM).code == 0
    assert not store.item(KEY).lease, "the next run's record is permanent again"


def test_a_job_that_never_ran_needs_no_record(raftctl, store):
    done = raftctl(*UNINSTALL)
    assert (done.code, done.err, store.changes) == (0, "", ())


@pytest.mark.parametrize("reason", ["no result", "no leader"])
def test_uninstall_warns_if_it_cannot_let_the_record_expire(
    raftctl, fake_node, store, tmp_path, reason
):
    raftctl(*CLAIM)
    if reason == "no leader":
        fake_node.answers["History"] = NO_QUORUM
    done = raftctl(*UNINSTALL)
    assert (done.code, len(store.changes)) == (0, 1)
    assert reason in done.err
    assert "`raftctl kv delete raftd/jobs/backup`" in done.err
    assert not (tmp_path / "dump.service.d").exists()


def test_a_run_that_is_claimed_concurrently_keeps_its_record(raftctl, store):
    raftctl(*CLAIM)
    raftctl(*CLAIM, "--ended")
    store.lose_next_race()
    assert raftctl(*UNINSTALL).code == 0
    assert store.record() == OTHER_RUN


@pytest.mark.parametrize(
    ("state", "file_state", "warns"),
    [("waiting", "disabled", True), ("dead", "enabled", True), ("dead", "disabled", False)],
)
def test_uninstall_warns_if_a_timer_still_starts_the_service(
    raftctl, store, monkeypatch, state, file_state, warns
):
    shown = f"TriggeredBy=dump.path a.timer\nSubState={state}\nUnitFileState={file_state}\n"
    monkeypatch.setattr(programs, "run", lambda *_, **__: shown)
    done = raftctl(*UNINSTALL)
    assert done.code == 0
    assert ("`systemctl disable --now a.timer`" in done.err) == warns


def test_an_installed_job_is_listed_with_its_hosts_until_it_is_uninstalled(
    raftctl, fake_node, store
):
    fake_node.answers["GetStatus"] = {"status": canned.healthy()}
    assert "backup  -      node1  -         has not run yet" in raftctl("jobs").text
    listed = json.loads(raftctl("jobs", "-o", "json").text)
    assert listed == {"job": "backup", "hosts": ["node1"], "overdue": False}
    assert "is set up on node1, and has not run yet" in raftctl("jobs", "backup").err
    raftctl(*UNINSTALL)
    assert raftctl("jobs").text == "no job has run\n"
