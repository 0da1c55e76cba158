"""`raftd`, `raftd check-config`, and how `raftd run` finds its configuration."""

from __future__ import annotations

import errno
import logging
import os
import pwd
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest
from click.testing import CliRunner

import raftd
import raftd.daemon
from raftd.cli import cli
from raftd.config.config import Config
from raftd.exit_status import MEANINGS, ExitStatus
from raftd.journal import levels

ONE = '[members]\nnode1 = "ipc:///srv/1"\n'


class FakeServer(ModuleType):
    """Replaces raftd.daemon.daemon and records its arguments."""

    def __init__(self) -> None:
        super().__init__("raftd.daemon.daemon")
        self.configs: list[Config] = []

    def run(self, config: Config) -> int:
        self.configs.append(config)
        return 65


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> FakeServer:
    fake = FakeServer()
    monkeypatch.setitem(sys.modules, "raftd.daemon.daemon", fake)
    monkeypatch.setattr(raftd.daemon, "daemon", fake, raising=False)
    return fake


@pytest.fixture(autouse=True)
def quiet(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.delenv("RAFTD_LOG", raising=False)
    yield
    top = logging.getLogger("raftd")
    top.handlers.clear()
    top.propagate = True
    for logger in [top, *(logging.getLogger(f"raftd.{name}") for name in levels.MODULES)]:
        logger.setLevel(logging.NOTSET)


def test_version_prints_the_version() -> None:
    result = CliRunner().invoke(cli, ["--version"])
    assert (result.exit_code, result.output) == (0, f"raftd {raftd.__version__}\n")


def test_help_has_the_exit_statuses() -> None:
    result = CliRunner().invoke(cli, ["--help"])
    for status in ExitStatus:
        assert f" {status}  {MEANINGS[status]}\n" in result.output
    assert max(map(len, result.output.splitlines())) <= 80


def test_systemd_names_the_exit_statuses() -> None:
    """systemd uses the names in sysexits.h, which Python's os module has, too."""
    names = {os.EX_USAGE: "USAGE", os.EX_DATAERR: "DATAERR", os.EX_IOERR: "IOERR"}
    names |= {os.EX_TEMPFAIL: "TEMPFAIL", os.EX_CONFIG: "CONFIG"}
    assert set(ExitStatus) == {0, 1, *names}


def test_a_wrong_command_line_exits_with_status_64() -> None:
    for wrong in (["rum"], ["run", "--confg", "x"], ["inspect"]):
        assert CliRunner().invoke(cli, wrong).exit_code == ExitStatus.USAGE


def test_check_config_prints_all_settings(tmp_path: Path) -> None:
    file = tmp_path / "node1.toml"
    file.write_text('data_dir = "/srv/raftd"\n' + ONE + 'node2 = "ipc:///srv/2"\n')
    result = CliRunner().invoke(cli, ["check-config", str(file)])
    assert result.exit_code == 0
    rows = [line.split(maxsplit=1) for line in result.stdout.splitlines()]
    assert ["member", "node1 at ipc:///srv/1 (this node)"] in rows
    assert ["member", "node2 at ipc:///srv/2"] in rows
    assert ["data_dir", "/srv/raftd"] in rows
    assert ["election_timeout_ms", "1000 to 2000"] in rows
    assert ["limits.entry_bytes", "2097152"] in rows
    assert result.stderr.startswith(f"warning: {file}: members: 2 nodes tolerate")


def test_check_config_prints_only_enabled_ports_and_keeps_its_order(tmp_path: Path) -> None:
    file = tmp_path / "node1.toml"
    ports = '[etcd]\nversion = "3.6.0"\n[metrics]\nlisten = ["127.0.0.1:1", "127.0.0.1:2"]\n'
    file.write_text(f"own_keys = true\n{ONE}[tls]\n[limits]\nlog_tail_bytes = 0\n{ports}")
    result = CliRunner().invoke(cli, ["check-config", str(file)])
    rows = dict(line.split(maxsplit=1) for line in result.stdout.splitlines())
    assert " ".join(key for key in rows if not key.startswith("limits.")) == (
        "file name member listen own_keys data_dir socket socket_group election_timeout_ms"
        " heartbeat_interval_ms check_interval_ms priority log metrics.listen"
    )
    assert rows["own_keys"] == "true"
    assert rows["limits.log_tail_bytes"] == "0"
    assert rows["metrics.listen"] == "http://127.0.0.1:1, http://127.0.0.1:2"


@pytest.mark.parametrize("command", [["check-config"], ["run", "--config"]])
def test_an_invalid_configuration_gives_status_78(
    tmp_path: Path, server: FakeServer, command: list[str]
) -> None:
    file = tmp_path / "node1.toml"
    file.write_text(f"nam = 1\nlog = 2\n{ONE}")
    result = CliRunner().invoke(cli, [*command, str(file)])
    assert (result.exit_code, result.stdout, server.configs) == (78, "", [])
    assert result.stderr.splitlines() == [
        f"error: {file}: nam: unknown setting; did you mean name?",
        f"error: {file}: log: 2 is not a string; put it in quotes",
    ]


@pytest.mark.parametrize("command", [["check-config"], ["run", "--config"]])
def test_configuration_errors_have_their_priority_in_the_journal(
    tmp_path: Path, command: list[str]
) -> None:
    """Each line has a level as in sd-daemon(3), so `journalctl -p err` shows it."""
    file = tmp_path / "node1.toml"
    file.write_text(f"nam = 1\nlog = 2\n{ONE}")
    status = os.fstat(2)
    runner = CliRunner(env={"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"})
    result = runner.invoke(cli, [*command, str(file)])
    assert result.exit_code == 78
    lines = [line.partition(f" {file}: ")[0] for line in result.stderr.splitlines()]
    assert lines == ["<3>error:", "<3>error:"]
    file.write_text(f'{ONE}node2 = "ipc:///srv/2"\n')
    assert runner.invoke(cli, ["check-config", str(file)]).stderr.startswith("<4>warning: ")


@pytest.mark.parametrize("command", [["check-config"], ["run", "--config"]])
def test_an_unreadable_configuration_exits_with_status_78(
    tmp_path: Path, command: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is not reported as a wrong command line."""
    file = tmp_path / "node1.toml"
    file.write_text(ONE)

    def not_yours(path: Path, *_: object) -> None:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    monkeypatch.setattr(os, "access", lambda *_, **__: False)
    monkeypatch.setattr("raftd.toml_file.open", not_yours, raising=False)
    result = CliRunner().invoke(cli, [*command, str(file)])
    assert (result.exit_code, result.stderr) == (
        78,
        f"error: {file}: cannot be read (Permission denied); check the path and its permissions\n",
    )


def test_an_invalid_raftd_log_gives_status_78(tmp_path: Path, server: FakeServer) -> None:
    file = tmp_path / "node1.toml"
    file.write_text(ONE)
    result = CliRunner(env={"RAFTD_LOG": "loud"}).invoke(cli, ["run", "--config", str(file)])
    assert (result.exit_code, server.configs) == (78, [])
    assert result.stderr.startswith("error: RAFTD_LOG: 'loud' is not a log level")


def test_the_status_of_the_server_is_that_of_the_process(
    tmp_path: Path, server: FakeServer
) -> None:
    file = tmp_path / "node1.toml"
    file.write_text(f'log = "state=error"\n{ONE}node2 = "ipc:///srv/2"\n')
    result = CliRunner().invoke(cli, ["run", "--config", str(file)])
    assert result.exit_code == 65
    assert [config.source for config in server.configs] == [file]
    assert logging.getLogger("raftd.state").level == logging.ERROR
    assert "warning daemon: " in result.stderr
    assert "members: 2 nodes tolerate" in result.stderr


def test_run_without_a_file_uses_the_only_configuration(
    tmp_path: Path, server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    own = tmp_path / "raftd"
    result = CliRunner().invoke(cli, ["run"])
    assert (result.exit_code, server.configs) == (64, [])
    assert (
        result.stderr
        == f"error: found no configurations in {own}; specify one with --config FILE\n"
    )
    own.mkdir()
    (own / "node1.toml").write_text(ONE)
    CliRunner().invoke(cli, ["run"])
    assert [config.source for config in server.configs] == [own / "node1.toml"]
    (own / "node2.toml").write_text(ONE)
    result = CliRunner().invoke(cli, ["run"])
    assert f"2 configurations in {own}; specify one" in result.stderr


@pytest.mark.parametrize(
    ("place", "way"),
    [("etc", "`systemctl start raftd@node1`"), ("home", "-- raftd run --config {file}`")],
)
def test_root_cannot_run_the_node_of_another_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str, way: str
) -> None:
    """The owner could not open files that root creates there."""
    from raftd.daemon import daemon as server  # noqa: PLC0415 - other tests replace it

    monkeypatch.setattr(raftd.config.places, "SYSTEM_CONFIGURATION", tmp_path / "etc")
    data, file = tmp_path / "data", tmp_path / place / "node1.toml"
    data.mkdir()
    file.parent.mkdir()
    file.write_text(f'data_dir = "{data}"\nsocket = "{tmp_path}/socket"\n{ONE}')
    if os.geteuid() == 0:
        os.chown(data, 65534, 65534)
    opened: list[Config] = []
    monkeypatch.setattr(server, "_open", opened.append)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    result = CliRunner().invoke(cli, ["run", "--config", str(file)])
    assert (result.exit_code, opened, list(data.iterdir())) == (64, [], [])
    owner = pwd.getpwuid(data.stat().st_uid).pw_name
    assert f"{data} belongs to {owner}, so root must not run this node" in result.stderr
    assert way.format(file=file) in result.stderr
