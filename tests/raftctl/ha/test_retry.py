"""Runs of a job that fail or are lost, and `raftctl once --retry`."""

import json
import subprocess

import pytest

from raftd import job_host
from raftd.boot_id import compact_boot_id
from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.jobs import drop_in, hosts
from tests.raftctl.ha.job_store import CLAIM, HOUR_MS, clock, store
from tests.support import canned

__all__ = ["clock", "store"]

BOOT = "raftd/boots/node3"
RETRY = (*CLAIM, "--retry", "2")


def runs(raftctl):
    return [*map(json.loads, raftctl("jobs", "backup", "-o", "json").text.splitlines())]


@pytest.mark.system
def test_a_failing_command_is_retried_up_to_the_limit_within_the_same_period(raftctl, store):
    for _ in range(3):
        assert raftctl(*RETRY, "--", "false").code == 1
        store.clock.ms += HOUR_MS // 4
    skipped = raftctl(*RETRY, "--", "false")
    assert skipped.code == 0
    assert "that run failed (status 1). To repeat it, use --retry 3, or run `" in skipped.err
    store.clock.ms += HOUR_MS // 4
    assert raftctl(*RETRY, "--", "false").code == 1
    assert raftctl(*RETRY, "--", "true").code == 0
    assert raftctl(*RETRY, "--", "false") == (0, b"", "")
    assert [run.get("retry", 0) for run in runs(raftctl)] == [1, 0, 2, 1, 0]


@pytest.mark.parametrize(
    ("member", "boot_before", "boot_after", "lost"),
    [
        ({}, "earlier", "same", None),
        ({}, "earlier", None, None),
        ({}, "same", "later", "node3 has rebooted"),
        ({"reachable": False, "last_contact_ms": 14_000}, "same", None, None),
        ({"reachable": False, "last_contact_ms": 15_000}, "same", None, "node3 does not respond"),
        ({"name": "node4"}, "same", None, "node3 is no longer a member"),
    ],
)
def test_a_run_without_a_result_is_retried_only_if_it_is_lost(
    raftctl, store, fake_node, member, boot_before, boot_after, lost
):
    store.set(BOOT, boot_before)
    store.put(json.dumps({"run": "a", "every_ms": HOUR_MS, "boot": "same"}), node="node3")
    if boot_after:
        store.set(BOOT, boot_after)
    status = store.status({})
    status["status"]["members"].append(canned.member("node3", clock_ms=0) | member)
    fake_node.answers["GetStatus"] = status
    assert runs(raftctl)[0].get("lost") == lost
    assert (f"lost: {lost}" in raftctl("jobs", "backup", columns=200).text) == bool(lost)
    skipped = raftctl(*CLAIM)
    assert (skipped.code, "was lost" in skipped.err) == (ExitCode.NOT_DUE, bool(lost))
    assert raftctl(*RETRY).code == (0 if lost else ExitCode.NOT_DUE)
    assert ("lost" in runs(raftctl)[-1]) == bool(lost)


@pytest.mark.system
def test_a_run_is_lost_when_its_process_on_this_host_exits(raftctl, store):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as waits:
        process = job_host.identify(str(waits.pid))
        record = {"run": "a", "every_ms": HOUR_MS, "boot": compact_boot_id(), "process": process}
        store.put(json.dumps(record))
        assert raftctl(*RETRY).code == ExitCode.NOT_DUE
    assert runs(raftctl)[0]["lost"] == "its raftctl process has exited"


def test_the_drop_in_has_the_retries_and_an_absolute_socket(raftctl, monkeypatch, tmp_path):
    monkeypatch.setattr(drop_in, "_PATH", f"{tmp_path}/once.conf")
    monkeypatch.setattr(programs, "run", lambda *_, **__: "LoadState=loaded")
    monkeypatch.setattr(hosts, "register", lambda *_, **__: None)
    monkeypatch.chdir(tmp_path)
    assert raftctl("--socket", "a b", *RETRY, "--install", "backup").code == 0
    command = f"'--socket={tmp_path}/a b' once backup --every 1h --retry 2 ||"
    assert command in (tmp_path / "once.conf").read_text()


@pytest.mark.parametrize("odd", "\n\r\"'\\\udcff", ids=ascii)
def test_a_socket_that_would_break_the_unit_file_is_refused(odd):
    with pytest.raises(Failure, match="into a unit file"):
        drop_in.install("backup.service", [f"--socket=/a{odd}b"], dry_run=False)
