"""The parts of `raftctl elect`: what it checks first, `Host`, and `Queue`. test_election.py has the
rest."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.local import files, settings
from raftd.ha.local.host import Host
from raftd.ha.systemd.unit import Unit, full_name, read, service_for
from raftd.workloads.keys import DRAINED, MOVES, place_of
from raftd.workloads.status import QueueStatus
from tests.raftctl.conftest import Raftctl
from tests.support.fake_daemon import FakeDaemon
from tests.support.key_store import KeyStore
from tests.support.paths import REPOSITORY

APP = (
    "Id=app.service\nLoadState=loaded\nUnitFileState=disabled\n"
    "ActiveState=inactive\nJob=\nRequires=\n"
)


@pytest.fixture
def systemctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """What is written into this file is run as systemctl."""
    file = tmp_path / "elect" / "systemctl"
    file.parent.mkdir()
    file.touch(mode=0o755)
    monkeypatch.setenv("PATH", f"{file.parent}:{os.environ['PATH']}")
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    monkeypatch.setattr(settings, "DIRECTORY", str(tmp_path))
    return file


@pytest.fixture
def host(systemctl: Path) -> Iterator[Host]:
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    yield Host()
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


@pytest.mark.system
@pytest.mark.parametrize(
    "shown, code, sentence",
    [
        (APP, 2, "only systemd can start the agent: run `systemctl enable --now raftd-elect@app`"),
        (APP.replace("loaded", "not-found"), 5, "there is no app.service on this host"),
        (APP.replace("loaded", "masked"), 6, "app.service cannot be started, because it is masked"),
        (APP.replace("disabled", "enabled"), 6, "`systemctl disable app.service`"),
        (f"{APP}Type=oneshot\n", 6, "`raftctl once --install app.service --every TIME`"),
        (APP.replace("app", "main"), 6, "app.service is an alias of main.service: use raftd-"),
        ("", 1, "systemd does not respond"),
    ],
)
def test_a_unit_that_cannot_be_elected_is_refused(
    raftctl: Raftctl,
    systemctl: Path,
    monkeypatch: pytest.MonkeyPatch,
    shown: str,
    code: int,
    sentence: str,
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    systemctl.write_text(f"#!/bin/sh\necho '{shown}'\n")
    result = raftctl("elect", "app")
    assert (result.code, sentence in result.err) == (code, True), result.err


def test_a_template_unit_cannot_be_elected(
    raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    result = raftctl("elect", "app@")
    assert (result.code, "app@.service is a template" in result.err) == (2, True)


def test_only_root_can_run_an_agent(raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert raftctl("elect", "app").code == 7


@pytest.mark.parametrize(
    "word, name, service",
    [
        ("app", "app.service", "raftd-elect@app"),
        ("app.service", "app.service", "raftd-elect@app"),
        (
            "raftd-address@192.0.2.10-24",
            "raftd-address@192.0.2.10-24.service",
            "raftd-elect@raftd-address@192.0.2.10-24",
        ),
    ],
)
def test_the_suffix_of_a_service_may_be_left_out(word: str, name: str, service: str) -> None:
    assert full_name(word) == name
    assert service_for(name) == service


def test_the_state_of_units_is_read_from_what_systemctl_shows() -> None:
    restarted, running = read(
        "ActiveState=inactive\nJob=4711\n\n"
        "ActiveState=active\nJob=\nWants=b.service raftd-address@1.service\n"
        "Requires=raftd-address@1.service sysinit.target\n"
    )
    assert not restarted.has_ended
    assert (running.is_active, running.pulls) == (
        True,
        ("b.service", "raftd-address@1.service", "sysinit.target"),
    )
    assert restarted.how_stopped(was_active=True) == "has ended"
    assert restarted.how_stopped(was_active=False) == "could not start"
    assert Unit(result="signal").how_stopped(was_active=True) == "has failed (signal)"
    (nothing,) = read("")
    assert not nothing.has_ended, "systemd did not answer, so it may run"


@pytest.mark.system
def test_the_output_of_systemctl_is_collected_during_pauses(host: Host, systemctl: Path) -> None:
    systemctl.write_text("#!/bin/sh\necho $*\n")
    command = host.start_systemctl("show", "app")
    while not command.has_exited():
        host.pause(1)
    assert command.close() == "show app\n"


@pytest.mark.system
def test_closing_a_hanging_systemctl_terminates_it(host: Host, systemctl: Path) -> None:
    systemctl.write_text("#!/bin/sh\nexec sleep 60\n")
    command = host.start_systemctl("stop", "app")
    assert not command.has_exited()
    command.close()
    assert command.has_exited()


@pytest.mark.system
def test_a_missing_systemctl_has_no_output_and_is_logged_once(
    host: Host, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    for _ in range(3):
        command = host.start_systemctl("show", "app")
        while not command.has_exited():
            host.pause(0.01)
        assert command.close() == ""
    while not host.join_threads():
        pass
    assert capfd.readouterr().out == "systemctl: No such file or directory\n"


def test_sigterm_interrupts_a_pause(host: Host) -> None:
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)  # pytest may have other threads
    host.pause(60)
    assert host.must_exit


@pytest.mark.system
def test_a_unit_without_a_known_control_group_is_killed_by_systemd(
    host: Host, systemctl: Path, tmp_path: Path
) -> None:
    systemctl.write_text(f"#!/bin/sh\necho $* >{tmp_path}/asked\n")
    host.kill("app.service", "")
    while not (tmp_path / "asked").exists() or not (tmp_path / "asked").read_text():
        host.pause(0.1)
    assert (tmp_path / "asked").read_text() == "kill --kill-whom=all --signal=KILL app.service\n"


@pytest.mark.system
@pytest.mark.parametrize(
    ("result", "job", "is_stopped"),
    [
        ("success", "echo 4711", False),
        ("signal", "echo", False),
        ("signal", "echo 4711", True),
        ("signal", "exit 1", True),
    ],
)
def test_a_unit_is_stopped_if_raftctl_was_killed_and_perhaps_does_not_start_again(
    systemctl: Path, monkeypatch: pytest.MonkeyPatch, result: str, job: str, is_stopped: bool
) -> None:
    """`job` is how systemctl answers whether somebody stops raftd-elect@app."""
    text = (REPOSITORY / "debian/raftd@.raftd-elect.service").read_text()
    (line,) = re.findall(r"^ExecStopPost=(.*--stop.*)", text, re.MULTILINE)
    command = shlex.split(line.replace("%i", "app").replace("%n", "raftd-elect@app.service"))
    systemctl.write_text(f"#!/bin/sh\n{job}\n")
    raftctl = systemctl.with_name("raftctl")
    raftctl.write_text("#!/bin/sh\necho $*\n")
    raftctl.chmod(0o755)
    monkeypatch.setenv("SERVICE_RESULT", result)
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True)
    assert done.stdout == "elect --stop app\n" * is_stopped


# ---- Queue


@pytest.fixture
def store(daemon: FakeDaemon) -> KeyStore:
    """node1 has the lock with lease 1, and node2 waits with lease 2."""
    store = KeyStore(daemon)
    for lease in (1, 2):
        store.set(place_of("app.service", lease), QueueStatus.WAITS)
    return store


@pytest.fixture
def queue(store: KeyStore) -> Iterator[Queue]:
    queue = Queue("app.service", None, None)
    yield queue
    queue.close()


class Held(QueuePlace):
    _lock_request = None

    def __init__(self) -> None:
        self.state = QueueStatus.WAITS

    @property
    def lease(self) -> int:
        return 1


@pytest.mark.parametrize(
    "move_request, drained, expected",
    [
        (None, [], None),
        (None, ["node1"], ("node2", "its node is drained")),
        (None, ["node2"], None),
        ("node2", [], ("node2", "an administrator has moved it")),
        ("node1", [], None),
        ("node3", [], None),
    ],
)
def test_the_holder_finds_its_successor_in_the_store(store, queue, move_request, drained, expected):
    store.set(f"{MOVES}app.service", move_request)
    for node in drained:
        store.set(DRAINED + node, "")
    placement = queue.placement(Held(), uses_preferences=False)
    assert placement.successor(1, QueueStatus.WAITS, is_last_resort=False) == expected


def test_a_new_state_is_written_once(store: KeyStore, queue: Queue) -> None:
    before = store.revision
    queue.publish_status(Held(), QueueStatus.WAITS)
    assert store.revision == before
    queue.publish_status(Held(), QueueStatus.RUNS)
    place = store.item(place_of("app.service", 1))
    assert (place.value.decode(), place.lease, store.revision) == (QueueStatus.RUNS, 1, before + 1)
