"""What happens to the first configuration of a new installation, and to edited configurations."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftd.cli import cli
from raftd.config import places
from raftd.setup.new_file import is_trial, with_members
from tests.raftd.setup.trial import install_trial


@pytest.fixture
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """/etc/raftd on a host with a new installation. The data directories are in `data` next
    to it."""
    directory = tmp_path / "etc"
    directory.mkdir()
    monkeypatch.setattr(places, "configuration_directory", lambda: directory)
    monkeypatch.setenv("STATE_DIRECTORY", str(tmp_path / "data"))
    install_trial(directory)
    return directory


def init_node2() -> Result:
    """Run `raftd init` on the second of two hosts."""
    command = ["init", "--trust-network", "node1=192.0.2.1", "node2=127.0.0.1"]
    result = CliRunner().invoke(cli, command)
    assert result.exit_code == 0, result.output
    return result


def test_init_removes_the_trial_configuration_of_another_node(etc: Path) -> None:
    assert f"{etc}/node1.toml  removed" in init_node2().stdout
    assert [file.name for file in etc.iterdir()] == ["node2.toml"]


def test_init_keeps_a_configuration_that_somebody_has_changed(etc: Path) -> None:
    file = etc / "node1.toml"
    file.write_text(file.read_text().replace("A comment", "Another comment"))
    assert not is_trial(file)
    assert "remove" not in init_node2().output
    assert file.exists()


def test_init_keeps_the_trial_configuration_of_a_node_with_data(etc: Path, tmp_path: Path) -> None:
    data = tmp_path / "data" / "node1"
    (data / "wal").mkdir(parents=True)
    assert f"disable --now raftd@node1`, which keeps its data in {data}\n" in init_node2().stderr
    assert is_trial(etc / "node1.toml")


def test_new_members_leave_the_other_settings_alone() -> None:
    text = """\
# One.
join = "0123456789abcdef0123456789abcdef:7"  # Gone.
priority = 2
[members]  # Gone.
# Two.
"node.1" = "tcp://192.0.2.1:7001"
node2 = "tcp://192.0.2.2:7001"
[limits]
# Three.
connections = 7
"""
    changed = with_members(text, {"a": "tcp://192.0.2.3:1", "b.c": "tcp://192.0.2.4:1"})
    assert tomllib.loads(changed) == {
        "priority": 2,
        "limits": {"connections": 7},
        "members": {"a": "tcp://192.0.2.3:1", "b.c": "tcp://192.0.2.4:1"},
    }
    for word in ("One", "Two", "Three"):
        assert f"# {word}.\n" in changed
    assert "Gone" not in changed
    assert with_members(changed, tomllib.loads(changed)["members"]) == changed
