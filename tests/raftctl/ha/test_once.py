"""`raftctl once`: a job runs on one host per period, and no error looks like a skipped run.

The daemon is fake, but keeps the key of a job with its history. Time is virtual.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.jobs import drop_in
from tests.raftctl.conftest import Raftctl
from tests.raftctl.ha.job_store import CLAIM, HOUR_MS, NO_QUORUM, UNKNOWN, JobStore, clock, store
from tests.raftd.client.answers import event
from tests.support import canned
from tests.support.fake_daemon import Error, InProcessDaemon, Parameters, Raw

__all__ = ["clock", "store"]


def test_only_the_first_host_runs_the_job(raftctl: Raftctl, store: JobStore) -> None:
    assert raftctl(*CLAIM) == (0, b"", "")
    other = raftctl(*CLAIM)
    assert other.code == ExitCode.NOT_DUE
    assert other.err == "raftctl: backup is not due: node2 ran it at 2025-11-23T15:25:24Z\n"
    assert len(store.changes) == 1


def test_a_job_is_due_again_when_its_period_is_over_by_the_leaders_clock(
    raftctl: Raftctl, store: JobStore
) -> None:
    raftctl(*CLAIM)
    store.ahead_ms = -5000
    store.clock.ms += HOUR_MS * 9 // 10 + 4999
    assert raftctl(*CLAIM).code == ExitCode.NOT_DUE
    store.clock.ms += 1
    assert raftctl(*CLAIM).code == 0


def test_early_runs_do_not_add_up(raftctl: Raftctl, store: JobStore) -> None:
    minutes = []
    for minute in range(0, 300, 3):
        store.clock.ms = canned.NOW_MS + minute * 60_000
        if raftctl(*CLAIM).code == 0:
            minutes.append(minute)
    assert minutes == [0, 54, 114, 174, 234, 294]


def test_the_period_counts_from_the_start_of_a_run_and_not_from_its_end(
    raftctl: Raftctl, store: JobStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("INVOCATION_ID", "abc")
    raftctl(*CLAIM)
    store.clock.ms += HOUR_MS // 2
    raftctl(*CLAIM, "--ended")
    store.clock.ms += HOUR_MS // 2
    assert len(store.changes) == 2
    assert raftctl(*CLAIM).code == 0


@pytest.mark.parametrize("has_run", [False, True])
def test_only_one_of_two_concurrent_claims_succeeds(
    raftctl: Raftctl, store: JobStore, fake_node: InProcessDaemon, has_run: bool
) -> None:
    """The other host claims the run after this host has read the job's key."""
    if has_run:
        raftctl(*CLAIM)
        store.clock.ms += HOUR_MS

    def history(asked: Parameters) -> Parameters:
        fake_node.answers["History"] = store.answers["History"]
        seen = store.answers["History"](asked)
        store.put('{"run": "other", "every_ms": 3600000}')
        return seen

    fake_node.answers["History"] = history
    assert raftctl(*CLAIM).code == ExitCode.NOT_DUE
    assert len(store.changes) == 1 + has_run


@pytest.mark.parametrize("is_done", [True, False])
def test_a_claim_whose_response_was_lost_counts_once(
    raftctl: Raftctl, store: JobStore, fake_node: InProcessDaemon, is_done: bool
) -> None:
    def lossy(asked: Parameters) -> Error:
        fake_node.answers["Txn"] = store.answers["Txn"]
        if is_done:
            store.answers["Txn"](asked)
        return UNKNOWN

    fake_node.answers["Txn"] = lossy
    assert raftctl(*CLAIM).code == 0
    assert len(store.changes) == 1
    assert raftctl(*CLAIM).code == ExitCode.NOT_DUE


def test_an_election_only_delays_a_claim(
    raftctl: Raftctl, store: JobStore, fake_node: InProcessDaemon
) -> None:
    def history(asked: Parameters) -> Parameters | Error:
        is_over = store.clock.ms >= canned.NOW_MS + 20_000
        return store.answers["History"](asked) if is_over else NO_QUORUM

    fake_node.answers["History"] = history
    assert raftctl(*CLAIM).code == 0


@pytest.mark.parametrize(("every", "limit_s"), [("100s", 10), ("1h", 30)])
def test_a_job_waits_for_a_quorum_for_a_tenth_of_its_period_up_to_30_seconds(
    raftctl: Raftctl, store: JobStore, fake_node: InProcessDaemon, every: str, limit_s: int
) -> None:
    fake_node.answers["History"] = NO_QUORUM
    assert raftctl("once", "backup", "--every", every).code == ExitCode.CANNOT_TELL
    waited_s = (store.clock.ms - canned.NOW_MS) / 1000
    assert limit_s - 1 < waited_s <= limit_s


@pytest.mark.parametrize("ahead_ms", [HOUR_MS // 10 + 1, -HOUR_MS // 10 - 1])
def test_a_claim_fails_if_the_clocks_differ_by_more_than_a_tenth_of_the_period(
    raftctl: Raftctl, store: JobStore, ahead_ms: int
) -> None:
    raftctl(*CLAIM)
    store.ahead_ms = ahead_ms
    store.clock.ms += 10 * HOUR_MS
    result = raftctl(*CLAIM)
    assert result.code == ExitCode.CANNOT_TELL
    assert "the clocks of this host and of node2 differ by 6 min, more than" in result.err


@pytest.mark.parametrize(
    ("others", "code"),
    [
        ((0, 0), 0),
        ((0, 10 * HOUR_MS), 0),
        ((-10 * HOUR_MS, -10 * HOUR_MS), ExitCode.CANNOT_TELL),
        ((10 * HOUR_MS,), ExitCode.CANNOT_TELL),
        ((), 0),
    ],
)
def test_the_leaders_clock_counts_only_if_most_others_agree(
    raftctl: Raftctl, store: JobStore, others: tuple[int, ...], code: int
) -> None:
    """This host itself leads, and its clock was set to the wrong day."""
    store.others_ahead_ms = others
    result = raftctl(*CLAIM)
    assert (result.code, "the clock of the leader node2" in result.err) == (code, code > 0)


@pytest.mark.parametrize("error_ms", [-24 * HOUR_MS, HOUR_MS // 5, 24 * HOUR_MS])
@pytest.mark.parametrize("is_noticed", [True, False])
def test_a_leader_with_a_wrong_clock_neither_stops_nor_repeats_a_job(
    raftctl, store, fake_node, monkeypatch, error_ms, is_noticed
):
    """The wrong clock goes unnoticed if its node becomes the leader just before the claim."""
    monkeypatch.setenv("INVOCATION_ID", "abc")
    store.others_ahead_ms = (0, 0)
    if not is_noticed:
        fake_node.answers["GetStatus"] = store.status({})
    store.ahead_ms = error_ms
    assert raftctl(*CLAIM).code == 0
    fake_node.answers["GetStatus"] = store.status
    store.clock.ms += HOUR_MS * 9 // 10 - 1
    for words in ((), ("--ended",)):
        raftctl(*CLAIM, *words)
        for store.ahead_ms in (0, error_ms):
            assert raftctl(*CLAIM).code == ExitCode.NOT_DUE
    store.clock.ms += 1
    assert raftctl(*CLAIM).code == 0


def test_a_run_in_the_future_fails_the_job_until_its_key_is_deleted(
    raftctl: Raftctl, store: JobStore
) -> None:
    raftctl(*CLAIM)
    store.clock.ms -= 10 * HOUR_MS
    result = raftctl(*CLAIM)
    assert result.code == ExitCode.CANNOT_TELL
    assert "`raftctl kv delete raftd/jobs/backup`" in result.err
    store.put(None)
    assert raftctl(*CLAIM).code == 0


@pytest.mark.parametrize(
    ("method", "answer"),
    [
        ("History", NO_QUORUM),
        ("History", Error("io.raftd.KV.Busy", {"reason": "much to do"})),
        ("History", Error("org.varlink.service.PermissionDenied")),
        ("History", Raw(b"")),
        ("History", Raw(b"rubbish\0")),
        ("History", {"events": 3}),
        ("History", {}),
        ("History", {"events": [event(7, "raftd/jobs/backup", "rubbish")]}),
        ("History", {"events": [event(7, "raftd/jobs/backup", "3")]}),
        ("Txn", UNKNOWN),
        ("Txn", Error("io.raftd.KV.NotPermitted", {"reason": "only root"})),
        ("Txn", {}),
        ("Txn", Raw(b"")),
    ],
)
def test_every_error_or_invalid_response_exits_with_status_255(
    raftctl: Raftctl, store: JobStore, fake_node: InProcessDaemon, method: str, answer: Any
) -> None:
    fake_node.answers[method] = answer
    result = raftctl(*CLAIM)
    assert (result.code, result.out) == (ExitCode.CANNOT_TELL, b"")
    assert result.err.startswith("raftctl: ")


def test_a_claim_without_a_leader_exits_with_status_255(raftctl: Raftctl, store: JobStore) -> None:
    raftctl(*CLAIM)
    store.ahead_ms = None
    assert raftctl(*CLAIM).code == ExitCode.CANNOT_TELL


@pytest.mark.parametrize(
    "words",
    [
        ("backup",),
        ("--every", "1h"),
        ("backup", "--every", "soon"),
        ("backup", "--evry", "1h"),
        ("a/b", "--every", "1h"),
        ("--every", "1h", "--", "backup"),
        ("--install", "backup@", "--every", "1h"),
        pytest.param(("--node", "node7", "backup", "--every", "1h"), marks=pytest.mark.system),
        ("--socket", "/none", "backup", "--every", "1h"),
        ("--timeout", "x", "backup", "--every", "1h"),
    ],
)
def test_a_wrong_command_line_exits_with_status_255(
    raftctl: Raftctl, store: JobStore, words: tuple[str, ...]
) -> None:
    result = raftctl("once", *words)
    assert (result.code, store.changes) == (ExitCode.CANNOT_TELL, ())
    assert result.err.startswith("raftctl: ")


@pytest.mark.system
def test_in_a_crontab_one_host_runs_the_command_and_the_others_are_quiet(
    raftctl: Raftctl, store: JobStore
) -> None:
    assert raftctl(*CLAIM, "--", "true").code == 0
    assert raftctl(*CLAIM, "--", "sh", "-c", "exit 5") == (0, b"", "")
    (run,) = map(json.loads, raftctl("jobs", "backup", "-o", "json").text.splitlines())
    assert (run["node"], run["result"]) == ("node2", "success")


def test_a_claim_without_a_command_reports_on_a_terminal_that_the_job_counts_as_run(
    raftctl: Raftctl, store: JobStore
) -> None:
    """In scripts and crontabs, the claim prints nothing."""
    assert raftctl(*CLAIM, terminal=True).text == (
        "backup is due and is now recorded as run: run it now\n"
    )


@pytest.mark.system
def test_a_command_that_does_not_exist_is_a_failed_run(raftctl: Raftctl, store: JobStore) -> None:
    result = raftctl(*CLAIM, "--", "/no/such/command")
    assert result.code == ExitCode.NO_COMMAND
    (run,) = map(json.loads, raftctl("jobs", "backup", "-o", "json").text.splitlines())
    assert run["result"] == "cannot run /no/such/command: No such file or directory"


@pytest.mark.system
def test_the_commands_exit_status_is_returned_even_if_it_cannot_be_recorded(
    raftctl: Raftctl, store: JobStore, fake_node: InProcessDaemon
) -> None:
    def once(asked: Parameters) -> Parameters:
        fake_node.answers["Txn"] = NO_QUORUM
        return store.answers["Txn"](asked)

    fake_node.answers["Txn"] = once
    result = raftctl(*CLAIM, "--", "sh", "-c", "exit 4")
    assert result.code == 4
    assert result.err.startswith("raftctl: cannot record the result of the job: no quorum")


@pytest.mark.parametrize(
    ("said", "result"),
    [
        (("success", "exited", "0"), "success"),
        (("exit-code", "exited", "3"), "status 3"),
        (("signal", "killed", "KILL"), "signal KILL"),
        (("timeout", "killed", "TERM"), "timeout"),
        (("exit-code", "", ""), "exit-code"),
    ],
)
def test_the_result_of_a_service_is_recorded_once_from_systemds_variables(
    raftctl: Raftctl,
    store: JobStore,
    monkeypatch: pytest.MonkeyPatch,
    said: tuple[str, str, str],
    result: str,
) -> None:
    monkeypatch.setenv("INVOCATION_ID", "abc")
    raftctl(*CLAIM)
    names = ("SERVICE_RESULT", "EXIT_CODE", "EXIT_STATUS")
    for name, value in zip(names, said, strict=True):
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("INVOCATION_ID", "ab")
    assert raftctl(*CLAIM, "--ended").code == 0
    assert len(store.changes) == 1, "that was the end of another start, which was skipped"
    monkeypatch.setenv("INVOCATION_ID", "abc")
    for _ in range(2):
        assert raftctl(*CLAIM, "--ended").code == 0
    assert len(store.changes) == 2
    (run,) = map(json.loads, raftctl("jobs", "backup", "-o", "json").text.splitlines())
    assert run["result"] == result
    assert run["started_ms"] == store.changes[1].time_ms


@pytest.mark.parametrize("word", ["backup", "backup.service"])
def test_install_writes_the_drop_in_and_uninstall_removes_it(
    raftctl: Raftctl,
    fake_node: InProcessDaemon,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    word: str,
) -> None:
    """The suffix .service may be left out, as for systemctl."""
    monkeypatch.setattr(drop_in, "_PATH", f"{tmp_path}/{{}}.d/once.conf")
    monkeypatch.setattr(programs, "run", lambda *_, **__: "LoadState=loaded")
    file = tmp_path / "backup.service.d" / "once.conf"
    assert raftctl("once", "--install", word, "--every", "20h").code == 0
    assert "raftctl once backup --every 20h ||" in file.read_text()
    assert "|| exit $$(($$? == 123 ? 123 : 255))" in file.read_text()
    assert raftctl("once", "--uninstall", word).code == 0
    assert not file.exists()
    assert raftctl("once", "--uninstall", word).code == ExitCode.NOT_FOUND


@pytest.mark.parametrize("state, code", [("not-found", 5), ("masked", 6)])
def test_a_service_that_cannot_start_is_not_installed(
    raftctl: Raftctl,
    fake_node: InProcessDaemon,
    monkeypatch: pytest.MonkeyPatch,
    state: str,
    code: int,
) -> None:
    monkeypatch.setattr(programs, "run", lambda *_, **__: f"LoadState={state}")
    assert raftctl("once", "--install", "backup", "--every", "20h").code == code


@pytest.mark.parametrize(
    "words",
    [
        ("once", "--every", "6d", "backup", "--", "echo", "-o", "json", "--", "-h"),
        ("once", "--every", "6d", "backup", "echo", "-o", "json", "--", "-h"),
        ("once", "backup", "--every", "6d", "echo", "-o", "json", "--", "-h"),
    ],
)
@pytest.mark.system
def test_options_after_the_command_belong_to_it(
    raftctl: Raftctl, store: JobStore, capfd: pytest.CaptureFixture[str], words: tuple[str, ...]
) -> None:
    assert raftctl(*words) == (0, b"", "")
    assert capfd.readouterr().out == "-o json -- -h\n"


_UPGRADED_DURING_THE_CLAIM = """
import sys
from raftctl.cli import main

def remove_modules(event, _):
    if event == "socket.connect":
        for name, module in sys.modules.items():
            if name.startswith("raft"):
                module.__path__ = []

sys.addaudithook(remove_modules)
sys.exit(main(["--timeout", "60", "once", "backup", "--every", "20h", "--", "echo", "it ran"]))
"""


def test_an_upgrade_during_the_claim_loses_no_run(daemon, clock):
    JobStore(daemon, clock)
    clock.ms = time.time_ns() // 1_000_000
    environment = os.environ | {"RAFTD_SOCKET": str(daemon.path)}
    command = [sys.executable, "-c", _UPGRADED_DURING_THE_CLAIM]
    assert subprocess.check_output(command, env=environment, text=True) == "it ran\n"
