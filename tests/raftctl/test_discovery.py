"""How raftctl chooses the daemon."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftd.client import discovery
from raftd.ha.systemd import services
from tests.raftctl.conftest import Raftctl
from tests.support import canned
from tests.support.fake_daemon import FakeDaemon


class Host:
    """Nodes on a host, each of them a fake daemon that knows its name."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory = directory
        self._stack = stack

    def start(self, place: str, name: str) -> FakeDaemon:
        """`place` is system, or run/raftd for a user's own node."""
        path = self.directory / place / name / "raftd.sock"
        answers = {"GetVersion": canned.version(node=f"{place}:{name}")}
        return self._stack.enter_context(FakeDaemon(path, answers))


@pytest.fixture
def host(tmp_path: Path, surroundings: None) -> Iterator[Host]:
    with ExitStack() as stack:
        yield Host(tmp_path, stack)


def _asked(raftctl: Raftctl, *words: str) -> str:
    result = raftctl(*words, "version")
    assert result.code == 0, result.err
    return result.text.split()[-1]


@pytest.mark.system
@pytest.mark.parametrize("place", ["system", "run/raftd"])
def test_the_only_node_on_the_host_is_used(host: Host, raftctl: Raftctl, place: str) -> None:
    host.start(place, "node1")
    (host.directory / "system" / "empty").mkdir(parents=True)
    assert _asked(raftctl) == f"{place}:node1"


@pytest.mark.system
def test_without_a_node_the_message_names_raftd_init(host: Host, raftctl: Raftctl) -> None:
    result = raftctl("status")
    assert result.code == 3
    assert result.err == (
        "raftctl: No raftd node is running on this host; set one up with `raftd init` or"
        " `raftd join`, or specify another socket with --socket or "
        "RAFTD_SOCKET\n"
    )


def _program(host: Host, name: str, script: str) -> None:
    path = host.directory / "bin" / name
    path.unlink()
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def _units(host: Host, **states: str) -> None:
    """Set what systemctl reports for each unit."""
    blocks = [
        f"Id=raftd@{name}.service\nActiveState={state.split()[0]}\nSubState={state.split()[1]}\n"
        for name, state in states.items()
    ]
    (host.directory / "units").write_text("\n".join(blocks))
    _program(host, "systemctl", f'test "$1" = show && cat {host.directory}/units')


@pytest.mark.system
@pytest.mark.parametrize(
    ("state", "sentence"),
    [
        ("failed failed", "has failed: run `journalctl -u raftd@node2` for details"),
        ("activating auto-restart", "has failed: run `journalctl -u raftd@node2` for details"),
        ("activating start", "is starting: run `journalctl -u raftd@node2` to see its progress"),
        ("inactive dead", "is stopped: run `systemctl start raftd@node2` to start it"),
    ],
)
def test_the_state_of_the_unit_explains_why_a_node_does_not_run(
    host: Host, raftctl: Raftctl, state: str, sentence: str
) -> None:
    _program(host, "journalctl", 'echo "$*" | grep -q raftd@node2.service && echo "port taken\x1b"')
    _units(host, node1="inactive dead", node2=state)
    result = raftctl("--node", "node2", "status")
    words = "Last log line: port taken\\x1b\n" if "failed" in sentence else ""
    assert result.code == 3
    assert result.err == (
        f"raftctl: node2 is not running on this host: raftd@node2 {sentence}\n{words}"
    )


@pytest.mark.system
def test_a_node_that_is_set_up_but_was_never_started_is_named(
    host: Host, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    """systemd tells nothing about such a unit unless it is named."""
    monkeypatch.setattr(services, "_DIRECTORY", str(host.directory))
    (host.directory / "node7.toml").touch()
    shown = "Id=raftd@node7.service\nActiveState=inactive\nSubState=dead"
    _program(host, "systemctl", f'case "$*" in *--all*raftd@node7.service*) echo "{shown}";; esac')
    assert "raftd@node7 is stopped: run `systemctl start raftd@node7`" in raftctl("status").err


@pytest.mark.system
def test_an_enabled_node_is_suggested_before_a_disabled_one(host: Host, raftctl: Raftctl) -> None:
    _units(host, node1="inactive dead", node2="inactive dead")
    with (host.directory / "units").open("a") as units:
        units.write("UnitFileState=enabled\n")
    assert "`systemctl start raftd@node2`" in raftctl("status").err


@pytest.mark.system
def test_a_unit_that_has_failed_is_told_first(host: Host, raftctl: Raftctl) -> None:
    _units(host, node1="inactive dead", node2="failed failed")
    result = raftctl("status")
    assert result.err == (
        "raftctl: No raftd node is running on this host: raftd@node2 has failed: "
        "run `journalctl -u raftd@node2` for details\n"
    )


@pytest.mark.system
def test_a_systemctl_that_hangs_or_is_missing_delays_nothing(
    host: Host, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "TIMEOUT_S", 0.01)
    _program(host, "systemctl", "exec sleep 1000")
    monkeypatch.setattr(services, "_BOOTED", "/")
    assert "cannot query systemd: `systemctl show` did not finish" in raftctl("status").err
    monkeypatch.setattr(services, "_BOOTED", "/nonexistent")
    monkeypatch.setenv("PATH", "/nonexistent")
    assert "set one up with `raftd init`" in raftctl("status").err


@pytest.mark.system
def test_one_of_several_nodes_has_to_be_named(host: Host, raftctl: Raftctl) -> None:
    host.start("system", "node2")
    host.start("system", "node1")
    host.start("run/raftd", "mine")
    result = raftctl("status")
    assert result.code == 2
    assert result.err == (
        "raftctl: several nodes are running; select one: --node node1 or --node node2 or "
        "--node mine\n"
    )
    assert _asked(raftctl, "--node", "node2") == "system:node2"
    assert _asked(raftctl, "--node", "mine") == "run/raftd:mine"


def test_nodes_with_the_same_name_are_told_apart_by_their_sockets(
    host: Host, raftctl: Raftctl
) -> None:
    system, own = host.start("system", "node1"), host.start("run/raftd", "node1")
    ways = f"--socket {system.path} or --socket {own.path}"
    result = raftctl("status")
    assert (result.code, result.err) == (
        2,
        f"raftctl: several nodes are running; select one: {ways}\n",
    )
    result = raftctl("--node", "node1", "status")
    assert (result.code, result.err) == (
        2,
        f"raftctl: there are two nodes named node1; select one: {ways}\n",
    )


@pytest.mark.system
def test_the_socket_option_wins_over_node_option_and_environment(
    host: Host, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.start("system", "node1")
    host.start("system", "node2")
    far = host.start("far", "node3")
    monkeypatch.setenv("RAFTD_SOCKET", str(far.path))
    assert _asked(raftctl) == "far:node3"
    assert _asked(raftctl, "--node", "node1") == "system:node1"
    assert _asked(raftctl, "--socket", str(far.path), "--node", "node1") == "far:node3"


@pytest.mark.system
def test_the_last_node_option_wins(host: Host, raftctl: Raftctl) -> None:
    host.start("system", "node1")
    host.start("system", "node2")
    result = raftctl("--node", "node1", "version", "--node", "node2")
    assert result.text.split()[-1] == "system:node2"


@pytest.mark.system
def test_a_node_that_does_not_run_is_reported_with_those_that_do(
    host: Host, raftctl: Raftctl
) -> None:
    host.start("system", "node1")
    result = raftctl("--node", "node9", "status")
    assert result.code == 3
    assert result.err == "raftctl: node9 is not running on this host; running here: node1\n"


@pytest.mark.parametrize("name", ["", ".", "..", "../system/node1", "a/b", "x" * 64, "\x1b"])
def test_an_invalid_node_name_is_a_usage_error(host: Host, raftctl: Raftctl, name: str) -> None:
    result = raftctl("--node", name, "status")
    assert result.code == 2
    assert "a node name must be 1 to 63 letters, digits, '.', '_' or '-'" in result.err
    assert "\x1b" not in result.err


@pytest.mark.system
def test_nodes_with_an_inaccessible_socket_are_ignored(
    host: Host, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    secret = host.start("system", "node1").path
    host.start("run/raftd", "mine")
    monkeypatch.setattr(os, "access", lambda path, _mode, **_: Path(path) != secret)
    assert _asked(raftctl) == "run/raftd:mine"


@pytest.mark.system
def test_nodes_of_the_system_are_found_without_a_runtime_directory(
    host: Host, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("XDG_RUNTIME_DIR")
    host.start("system", "node1")
    assert discovery.nodes() == ["node1"]
    assert raftctl("version").err == ""
