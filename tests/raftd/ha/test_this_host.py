"""What `raftctl reboot` finds out about its host."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from raftd.ha.reboot import this_host
from raftd.ha.reboot.this_host import RebootHost


@pytest.fixture
def checks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    directory = tmp_path / "healthy.d"
    monkeypatch.setattr(this_host, "CHECKS", directory)
    assert RebootHost().failing_check() is None, "there need be no checks"
    directory.mkdir()
    return directory


def write(file: Path, text: str, mode: int = 0o755) -> None:
    file.write_text(text)
    file.chmod(mode)


@pytest.mark.system
def test_checks_run_in_order_until_one_fails(
    checks: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    for name, status in (("30-third.sh", 0), ("20-second", 3), ("10-first", 0)):
        write(checks / name, f"#!/bin/sh\necho {name}\nexit {status}\n")
    write(checks / "10-first.dpkg-old", "#!/bin/sh\nexit 1\n")
    assert RebootHost().failing_check() == f"{checks}/20-second exited with status 3"
    assert capfd.readouterr() == ("", "10-first\n20-second\n")
    write(checks / "20-second", "#!/bin/sh\n")
    assert RebootHost().failing_check() is None


@pytest.mark.system
@pytest.mark.parametrize(
    ("text", "mode", "problem"),
    [
        ("#!/bin/sh\n", 0o644, "is not executable"),
        ("no program", 0o755, "exited with status 126"),
    ],
)
def test_a_check_that_cannot_run_has_failed(
    checks: Path, text: str, mode: int, problem: str
) -> None:
    write(checks / "web", text, mode)
    assert f"{checks}/web {problem}" in (RebootHost().failing_check() or "")


@pytest.mark.system
@pytest.mark.parametrize(
    ("logind", "systemd", "expected"),
    [("b false", "running", False), ("b true", "running", True), ("", "stopping", True)],
)
def test_a_host_knows_that_it_reboots(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, logind: str, systemd: str, expected: bool
) -> None:
    (tmp_path / "reboot").mkdir()
    for program, answer in (("busctl", logind), ("systemctl", systemd)):
        write(tmp_path / "reboot" / program, f"#!/bin/sh\necho {answer}\n")
    monkeypatch.setenv("PATH", f"{tmp_path}/reboot")
    assert RebootHost().is_stopping() is expected


def test_only_one_raftctl_works_on_a_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(this_host, "_LOCK", tmp_path / "lock")
    first, second = RebootHost(), RebootHost()
    assert [first.try_lock(), first.try_lock(), second.try_lock()] == [True, True, False]
    first.unlock()
    assert second.try_lock()


@pytest.mark.system
def test_apt_is_noticed_and_cannot_begin_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = tmp_path / "lock-frontend"
    monkeypatch.setattr(this_host, "_PACKAGES", lock)
    assert RebootHost().block_installing(), "there is no dpkg"
    lock.touch()
    apt = (
        "import fcntl, sys; file = open(sys.argv[1], 'r+');"
        " fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB); print(flush=True); sys.stdin.read()"
    )
    command = [sys.executable, "-c", apt, str(lock)]
    host = RebootHost()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        assert other.stdout.readline()
        assert not host.block_installing()
        other.communicate(b"")
    assert host.block_installing()
    assert subprocess.run(command, input=b"", capture_output=True, check=False).returncode == 1
    host.allow_installing()
    assert subprocess.run(command, input=b"", capture_output=True, check=False).returncode == 0
