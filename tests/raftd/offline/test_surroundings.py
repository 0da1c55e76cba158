"""The commands report a home or working directory that they cannot use, without a traceback."""

from __future__ import annotations

import os
from pathlib import Path

import platformdirs
import pytest

from tests.raftd.offline.node import configuration, raftd


@pytest.fixture(params=["unreadable", "missing"])
def _no_home(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Root can read every directory, so a loop of links takes the place of a denied permission."""
    loop = tmp_path / "home"
    loop.symlink_to(loop)

    def find(name: str) -> Path:
        if request.param == "missing":
            raise RuntimeError("could not determine the home directory")
        return loop / name

    monkeypatch.setattr(os, "geteuid", lambda: 64_999)
    monkeypatch.setattr(platformdirs, "user_config_path", find)
    monkeypatch.setattr(platformdirs, "user_data_path", find)


@pytest.mark.usefixtures("_no_home")
@pytest.mark.parametrize("command", ["run", "restore backup", "restore backup --tokens"])
def test_a_command_that_needs_the_home_directory_says_so(command: str) -> None:
    result = raftd(*command.split())
    assert result.exit_code == 64
    assert "HOME" in result.stderr


@pytest.mark.usefixtures("_no_home")
def test_a_restore_with_its_own_paths_needs_no_home(directory: Path, tmp_path: Path) -> None:
    raftd("recover", directory, "--to", tmp_path / "backup")
    result = raftd("restore", tmp_path / "backup", "--config", configuration(tmp_path, "n1"))
    assert result.exit_code == 0


@pytest.mark.parametrize(
    "command", ["inspect data", "check-config a.toml", "certificates a --directory tls"]
)
def test_a_deleted_working_directory_is_reported(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: str
) -> None:
    gone = tmp_path / "gone"
    gone.mkdir()
    monkeypatch.chdir(gone)
    gone.rmdir()
    result = raftd(*command.split())
    assert result.exit_code == 64
    assert "the working directory was deleted" in result.stderr
