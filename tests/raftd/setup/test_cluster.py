"""`raftd cluster`: which configurations it writes, and how a cluster keeps its size."""

from __future__ import annotations

import errno
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftd.cli import cli
from raftd.config.config import Config, load
from raftd.exit_status import ExitStatus
from raftd.setup.supervisor import Child

Runs = list[list[Child]]


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> Runs:
    """Record the processes instead of starting them."""
    runs: Runs = []

    def supervise(children: Sequence[Child]) -> int:
        runs.append(list(children))
        return 1

    monkeypatch.setattr(sys.modules["raftd.setup.cluster"], "supervise", supervise)
    return runs


def cluster(directory: Path, *options: str) -> Result:
    return CliRunner().invoke(cli, ["cluster", "--data-dir", str(directory), *options])


def configs(directory: Path) -> list[Config]:
    return [load(file) for file in sorted(directory.glob("node*/raftd.toml"))]


def refused(result: Result) -> str:
    assert result.exit_code in {ExitStatus.USAGE, ExitStatus.CONFIGURATION}
    assert result.exception is None or isinstance(result.exception, SystemExit)
    return " ".join(result.stderr.split())


@pytest.fixture
def directory() -> Iterator[Path]:
    """Not pytest's own: a socket's path has at most 107 bytes."""
    with tempfile.TemporaryDirectory(prefix="raftd-test-") as name:
        yield Path(name) / "deep" / 'a "quoted" näme'


def test_each_node_has_its_own_directory_and_sockets(directory: Path, runs: Runs) -> None:
    assert cluster(directory).exit_code == 1, "the exit status of the supervisor"
    (children,) = runs
    for number, (config, child) in enumerate(zip(configs(directory), children, strict=True), 1):
        own = directory / f"node{number}"
        assert (config.name, config.data_dir) == (f"node{number}", own)
        assert config.socket == own / "raftd.sock"
        assert config.listen == f"ipc://{own}/peer.sock"
        assert list(config.members) == ["node1", "node2", "node3"]
        assert config.warnings == ()
        assert own.stat().st_mode & 0o777 == 0o700
        assert child.name == config.name
        assert child.command == (
            *(sys.executable, "-P", "-m", "raftd", "run", "--config", str(own / "raftd.toml")),
        )
        assert child.about == f"socket {config.socket}"


def test_timeouts_and_log_levels_hold_for_one_start(tmp_path: Path, runs: Runs) -> None:
    options = ["--election-timeout-ms", "300", "600", "--heartbeat-interval-ms", "30"]
    cluster(tmp_path, "--nodes", "1", *options, "--log", "debug")
    (config,) = configs(tmp_path)
    assert config.election_timeout_ms == (300, 600)
    assert (config.heartbeat_interval_ms, config.log) == (30, "debug")
    cluster(tmp_path, "--nodes", "1")
    (config,) = configs(tmp_path)
    assert config.election_timeout_ms == (1000, 2000)
    assert len(runs) == 2


def test_a_cluster_with_data_keeps_its_nodes(tmp_path: Path, runs: Runs) -> None:
    cluster(tmp_path, "--nodes", "5")
    (tmp_path / "node1" / "wal").mkdir()
    cluster(tmp_path)
    cluster(tmp_path, "--nodes", "5")
    assert [len(children) for children in runs] == [5, 5, 5]
    assert "with 5 nodes; omit --nodes, or choose another --data-dir" in (
        refused(cluster(tmp_path, "--nodes", "3"))
    )
    assert len(runs) == 3


def test_a_cluster_without_data_may_change_its_size(tmp_path: Path, runs: Runs) -> None:
    cluster(tmp_path)
    for socket in ("raftd.sock", "peer.sock"):
        (tmp_path / "node1" / socket).touch()
    cluster(tmp_path, "--nodes", "5")
    assert [len(children) for children in runs] == [3, 5]


def test_data_without_a_configuration_is_refused(tmp_path: Path, runs: Runs) -> None:
    (tmp_path / "node1" / "wal").mkdir(parents=True)
    assert "node1/raftd.toml: cannot be read (No such file" in refused(cluster(tmp_path))
    assert runs == []


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--nodes", "0"], "0 is not in the range 1<=x<=9"),
        (["--nodes", "10"], "10 is not in the range 1<=x<=9"),
        (["--log", "loud"], "node1/raftd.toml: log: 'loud' is not a log level"),
        (["--heartbeat-interval-ms", "5000"], "heartbeat_interval_ms: 5000 must be below"),
        (["--election-timeout-ms", "9", "8"], "election_timeout_ms: 9 is out of range"),
    ],
)
def test_wrong_options_are_refused(
    tmp_path: Path, runs: Runs, options: list[str], expected: str
) -> None:
    assert expected in refused(cluster(tmp_path, *options))
    assert runs == []


def test_a_path_that_is_too_long_for_sockets_is_refused(tmp_path: Path, runs: Runs) -> None:
    message = refused(cluster(tmp_path / ("d" * 100)))
    assert "too long for the nodes' sockets" in message
    assert "but the limit for a socket path is 107; choose a shorter one" in message
    assert runs == []
    assert list(tmp_path.iterdir()) == [], "and nothing is created"


def test_a_directory_of_somebody_else_is_refused(
    tmp_path: Path, runs: Runs, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster(tmp_path)

    def not_yours(path: Path) -> None:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    monkeypatch.setattr(Path, "iterdir", not_yours)
    assert f"cannot read {tmp_path}/node1: Permission denied; run this as the user who created" in (
        refused(cluster(tmp_path))
    )
    assert len(runs) == 1


@pytest.mark.parametrize("which", ["", "node1"])
def test_a_directory_that_others_may_write_to_is_refused(
    tmp_path: Path, runs: Runs, which: str
) -> None:
    """Others could create a link where a configuration will be written."""
    directory = tmp_path / "demo"
    cluster(directory)
    (tmp_path / "mine").write_text("mine")
    (directory / "node1" / "raftd.toml.new").symlink_to(tmp_path / "mine")
    place = directory / which
    place.chmod(0o777)
    assert f"other users can write to {place}; run: chmod go-w {place}, or choose another" in (
        refused(cluster(directory))
    )
    assert (tmp_path / "mine").read_text() == "mine"
    assert len(runs) == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="to give a directory away takes root")
@pytest.mark.parametrize("which", ["", "node1"])
def test_a_directory_that_belongs_to_another_user_is_refused(
    tmp_path: Path, runs: Runs, which: str
) -> None:
    cluster(tmp_path / "demo")
    place = tmp_path / "demo" / which
    os.chown(place, 64_999, -1)
    assert f"{place} belongs to another user; choose another --data-dir" in (
        refused(cluster(tmp_path / "demo"))
    )
    assert len(runs) == 1


def test_a_new_directory_is_for_its_owner_only(tmp_path: Path, runs: Runs) -> None:
    umask = os.umask(0)
    try:
        cluster(tmp_path / "new")
        cluster(tmp_path / "new")
    finally:
        os.umask(umask)
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o700
    assert len(runs) == 2


def test_a_path_that_cannot_be_a_directory_is_refused(tmp_path: Path, runs: Runs) -> None:
    (tmp_path / "file").touch()
    assert "is a file" in refused(cluster(tmp_path / "file"))
    assert "cannot write to" in refused(cluster(tmp_path / "file" / "below"))
    assert "unprintable characters" in refused(cluster(tmp_path / "a\nb"))
    assert runs == []


@pytest.mark.system
def test_ports_have_tls_and_stay_those_of_the_first_start(directory, runs):
    cluster(directory, "--nodes", "2", "--base-port", "7301", "--heartbeat-interval-ms", "0.2s")
    assert configs(directory)[0].heartbeat_interval_ms == 200
    (directory / "node1" / "data").touch()
    assert "omit --base-port" in refused(cluster(directory, "--base-port", "7400"))
    assert "is not a log level" in refused(cluster(directory, "--log", "loud"))
    cluster(directory)
    assert len(runs) == 2
    assert [each.listen for each in configs(directory)] == [
        f"tls+tcp://127.0.0.1:{port}" for port in (7301, 7302)
    ]
    assert "leaves no room for 3" in refused(cluster(directory / "other", "--base-port", "65534"))


def test_a_plaintext_cluster_of_the_first_release_needs_consent_once(directory, runs):
    (directory / "node1").mkdir(mode=0o700, parents=True)
    (directory / "node1" / "data").touch()
    members = '[members]\nnode1 = "tcp://127.0.0.1:7001"\nnode2 = "tcp://127.0.0.1:7002"\n'
    (directory / "node1" / "raftd.toml").write_text(f'name = "node1"\n{members}')
    assert "--allow-plaintext" in refused(cluster(directory))
    cluster(directory, "--allow-plaintext")
    cluster(directory, "--base-port", "7001")
    assert len(runs) == 2
    assert configs(directory)[1].listen == "tcp://127.0.0.1:7002"
