"""A fixture that isolates raftctl and raftd.ha from the machine that runs the tests."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd.client import discovery


@pytest.fixture(autouse=True)
def surroundings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """No daemon and no unit of this machine is found, and time, colour and language are always the
    same."""
    runtime = tmp_path / "run"
    runtime.mkdir(mode=0o700)
    monkeypatch.setattr(discovery, "SYSTEM_DIRECTORY", str(tmp_path / "system"))
    monkeypatch.setattr("raftctl.diagnosis.stopped_node.SYSTEM_DIRECTORY", tmp_path / "etc")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(runtime))
    (tmp_path / "bin").mkdir()
    for program in ("systemctl", "journalctl"):
        (tmp_path / "bin" / program).symlink_to("/bin/true")
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("TZ", "UTC")
    for name in ("RAFTD_SOCKET", "NO_COLOR", "RAFTCTL_DEBUG"):
        monkeypatch.delenv(name, raising=False)
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()
