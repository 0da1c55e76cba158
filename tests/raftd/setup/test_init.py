"""`raftd init` writes valid configurations from names and addresses, and nothing else."""

from __future__ import annotations

import os
import pty
import re
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftctl.commands.cluster.init import _EXAMPLES as RAFTCTL_EXAMPLES
from raftd.cli import cli
from raftd.config import places
from raftd.config.config import load
from raftd.setup.init import _EXAMPLES as RAFTD_EXAMPLES
from tests.raftd.setup.trial import install_trial

THREE = ("node1=192.0.2.11", "node2=192.0.2.12", "node3=192.0.2.13")
LOCAL = ("--trust-network", "node1=localhost", "node2=localhost", "node3=localhost")


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where `raftd init` writes unless it is told otherwise, also if root runs the tests."""
    home = tmp_path / "home"
    monkeypatch.setattr(places, "configuration_directory", lambda: home / "raftd")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home))
    monkeypatch.setenv("XDG_DATA_HOME", str(home / "data"))
    return home


def init(*words: str) -> Result:
    return CliRunner().invoke(cli, ["init", *words], prog_name="raftd", catch_exceptions=False)


def test_init_writes_a_configuration_for_each_host(tmp_path: Path) -> None:
    done = init("--trust-network", "--cluster", "ä", "--directory", str(tmp_path), *THREE)
    assert done.exit_code == 0, done.stderr
    for number in (1, 2, 3):
        config = load(tmp_path / f"node{number}.toml")
        assert config.name == f"node{number}"
        assert config.members == {f"node{n}": f"tcp://192.0.2.1{n}:7001" for n in (1, 2, 3)}
        assert (config.allow_plaintext, config.cluster) == (True, "ä")
        assert f"scp {tmp_path}/node{number}.toml root@192.0.2.1{number}:" in done.stdout
    assert "3 nodes: the cluster survives the failure of 1" in done.stdout
    assert "systemctl enable --now raftd@NAME" in done.stdout


def test_nodes_on_one_host_get_different_ports(tmp_path: Path) -> None:
    done = init("--directory", str(tmp_path), *LOCAL, "node4=localhost:9000", "node5=::1")
    assert done.exit_code == 0, done.stderr
    config = load(tmp_path / "node4.toml")
    assert list(config.members.values()) == [
        *(f"tcp://localhost:{port}" for port in (7001, 7002, 7003, 9000)),
        "tcp://[::1]:7001",
    ]
    text = (tmp_path / "node4.toml").read_text()
    assert "# Anyone who reaches port 7001 or 7002 or 7003 or 9000 can read and change" in text
    assert config.allow_plaintext


def test_with_tls_plaintext_is_not_allowed(tmp_path: Path) -> None:
    done = init("--tls", "--directory", str(tmp_path), *THREE)
    assert done.exit_code == 0, done.stderr
    config = load(tmp_path / "node2.toml")
    assert config.members["node1"] == "tls+tcp://192.0.2.11:7001"
    assert not config.allow_plaintext
    assert config.tls is not None
    assert config.tls.key_file == tmp_path / "tls/node2.key"
    assert f"raftd certificates --directory {tmp_path}/tls node1 node2 node3" in done.stdout
    done = init("--directory", str(tmp_path / "b"), "node1=tls+tcp://192.0.2.11:7100")
    assert done.exit_code == 0, done.stderr
    assert load(tmp_path / "b/node1.toml").listen == "tls+tcp://192.0.2.11:7100"


def test_an_ipv6_address_is_written_as_scp_wants_it(tmp_path: Path) -> None:
    done = init("--tls", "--directory", str(tmp_path), "node1=2001:db8::1", "node2=::2")
    assert f"  scp {tmp_path}/node1.toml root@[2001:db8::1]:/etc/raftd/\n" in done.stdout


def test_the_examples_work_without_a_terminal(tmp_path: Path) -> None:
    examples = re.findall(r"init (--tls .*=.*)", RAFTD_EXAMPLES + RAFTCTL_EXAMPLES)
    assert len(examples) == 2
    for number, example in enumerate(examples):
        done = init("--directory", str(tmp_path / str(number)), *example.split())
        assert done.exit_code == 0, (example, done.stderr)


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (("--tls", "--trust-network", *THREE), "choose one of --tls (encrypt) and --trust-network"),
        (("--trust-network", "node1=tls+tcp://[::1]:1"), "all these addresses are encrypted"),
        ((), "list the nodes, as in node1=192.0.2.1"),
        (THREE, "can read and change all data: choose --tokens or --tls, or --trust-network"),
        (("node1",), "'node1' is not a valid node; use NAME=ADDRESS"),
        (("node1=",), "'node1=' is not a valid node"),
        (("no de=::1",), "is not a valid name"),
        (("node1=a:b",), "the port is not a number"),
        (("node1=a:99999",), "the port is not a number"),
        (("node1=0.0.0.0",), "is a wildcard address"),
        (("node1=-",), "use tcp://HOST:PORT"),
        (("node1=::1", "node1=::1"), "node1 is given twice"),
        (("node1=::1", "node2=[::1]:7001"), "tcp://[::1]:7001 is given twice"),
        (("--trust-network", "node1=192.0.2.11"), "none of these addresses belongs to this host"),
    ],
)
def test_wrong_arguments_are_refused_and_nothing_is_written(
    home: Path, words: tuple[str, ...], told: str
) -> None:
    done = init(*words)
    assert (done.exit_code, told in done.stderr) == (64, True), done.stderr
    assert "Traceback" not in done.stderr
    assert not home.exists()


def test_an_existing_file_is_replaced_only_with_force(tmp_path: Path) -> None:
    file = tmp_path / "node1.toml"
    file.write_text("# mine\n")
    words = ("--trust-network", "--directory", str(tmp_path), "node1=localhost")
    done = init(*words)
    assert (done.exit_code, "use --force to replace it" in done.stderr) == (64, True)
    assert file.read_text() == "# mine\n"
    assert init("--force", *words).exit_code == 0
    assert load(file).members == {"node1": "tcp://localhost:7001"}
    assert (tmp_path / "node1.toml.old").read_text() == "# mine\n"
    assert "is up to date" in init(*words).stdout
    assert sorted(path.name for path in tmp_path.iterdir()) == ["node1.toml", "node1.toml.old"]


def test_the_packages_own_file_is_replaced(tmp_path: Path) -> None:
    install_trial(tmp_path)
    assert init("--directory", str(tmp_path), *LOCAL).exit_code == 0
    assert not list(tmp_path.glob("*.old"))


def test_a_directory_without_write_permission_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    done = init("--directory", str(tmp_path / "file" / "x"), *LOCAL)
    assert (done.exit_code, "cannot" in done.stderr) == (64, True), done.stderr


@pytest.mark.system
@pytest.mark.parametrize(("answer", "scheme"), [("", "tls+tcp"), ("n", "tcp")])
def test_init_on_a_terminal_asks_for_everything(tmp_path: Path, answer: str, scheme: str) -> None:
    answers = f"2\n\n192.0.2.11\ndb\n192.0.2.12\n{answer}\n"
    controller, terminal = pty.openpty()
    os.write(controller, answers.encode())
    done = subprocess.run(
        [sys.executable, "-m", "raftd", "init", "--directory", str(tmp_path)],
        capture_output=True,
        text=True,
        stdin=terminal,
        check=False,
    )
    os.close(terminal)
    os.close(controller)
    assert done.returncode == 0, done.stderr
    config = load(tmp_path / "db.toml")
    assert config.members == {
        "node1": f"{scheme}://192.0.2.11:7001",
        "db": f"{scheme}://192.0.2.12:7001",
    }
    assert config.allow_plaintext is (scheme == "tcp")
    assert "Encrypt with TLS? [Y/n]" in done.stderr
    assert "2 nodes tolerate no more failures than 1" in done.stderr


@pytest.mark.system
def test_raftctl_init_runs_raftd_init(tmp_path: Path) -> None:
    raftctl = Path(sys.executable).with_name("raftctl")
    if not raftctl.exists():
        pytest.skip("raftctl is not installed beside this Python")
    done = subprocess.run(
        [raftctl, "init", "--tls", "--directory", tmp_path, "node1=localhost"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert load(tmp_path / "node1.toml").members == {"node1": "tls+tcp://localhost:7001"}
