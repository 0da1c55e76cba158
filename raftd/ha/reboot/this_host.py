"""The operating system interface of `raftctl reboot` and `raftctl restart`."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure

CHECKS = Path("/etc/raftd/healthy.d")
TIMER = "raftd-reboot.timer"
_NEEDS_REBOOT = Path("/run/reboot-required")
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_LOCK = Path("/run/raftd-reboot.lock")
_PACKAGES = Path("/var/lib/dpkg/lock-frontend")
_LOGIND = ("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager")
_NOT_OURS = (".dpkg-old", ".dpkg-dist", ".dpkg-new", ".dpkg-tmp", "~")


class RebootHost:
    def __init__(self) -> None:
        self._files: dict[Path, int] = {}
        """Open lock files. Each lock lasts until its file is closed or raftctl exits."""

    def time(self) -> float:
        return time.time()

    def monotonic(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def boot_id(self) -> str:
        return _BOOT_ID.read_text().strip()

    def needs_reboot(self) -> bool:
        return _NEEDS_REBOOT.exists()

    def try_lock(self) -> bool:
        """Take this host's reboot lock. Return False if another reboot or restart holds it."""
        try:
            fcntl.flock(self._open(_LOCK), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def is_installing(self) -> bool:
        """Return whether apt or dpkg is running. If not, block them until `allow_installing`."""
        if not _PACKAGES.exists():
            return False
        try:
            fcntl.lockf(self._open(_PACKAGES), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
        return False

    def allow_installing(self) -> None:
        if _PACKAGES in self._files:
            os.close(self._files.pop(_PACKAGES))

    def inhibitors(self) -> str:
        """Return logind's inhibitor locks as JSON, or an empty string if there is no logind."""
        return _output("busctl", "--json=short", "call", *_LOGIND, "ListInhibitors")

    def busy_services(self) -> str:
        """Return `systemctl show` output for services that are starting, running or stopping."""
        states, names = "activating,running,deactivating", "Id,InvocationID,ExecCondition"
        return _output("systemctl", "show", f"--state={states}", f"--property={names}", "*.service")

    def _open(self, path: Path) -> int:
        if path not in self._files:
            self._files[path] = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
        return self._files[path]

    def is_timer_enabled(self) -> bool:
        """Return whether the timer that releases the turn after a reboot is enabled."""
        return _run("systemctl", "--quiet", "is-enabled", TIMER) == 0

    def failing_check(self) -> str | None:
        """Run the programs in `CHECKS` in alphabetical order, and describe the first failure."""
        files = sorted(CHECKS.iterdir()) if CHECKS.is_dir() else []
        for file in files:
            if file.name.startswith(".") or file.name.endswith(_NOT_OURS) or file.is_dir():
                continue
            if not os.access(file, os.X_OK):
                return f"{file} is not executable"
            if status := _run(str(file)):
                return f"{file} exited with status {status}"
        return None

    def restart(self, unit: str) -> None:
        """Restart a systemd unit, and wait until it has started. Raises Failure."""
        if _run("systemctl", "restart", "--", unit) != 0:
            raise Failure(f"{unit} failed to restart: run `journalctl -e -u {unit}` for details")

    def is_stopping(self) -> bool:
        """Return whether a shutdown has begun, or is being delayed by systemd-inhibit(1)."""
        return _is_preparing() or _is_shutting_down()

    def reboot(self) -> None:
        """Reboot this host. Raises Failure.

        This returns only when the shutdown has begun, so that dpkg cannot start while a service
        delays the shutdown."""
        if _run("systemctl", "reboot") > 0:  # a negative status means that the shutdown killed it
            raise Failure("`systemctl reboot` failed", ExitCode.FAILED)
        for number in (signal.SIGHUP, signal.SIGTERM):  # expected during the shutdown
            signal.signal(number, signal.SIG_IGN)
        while _is_preparing() and not _is_shutting_down():
            self.sleep(0.2)


def _is_preparing() -> bool:
    return _output("busctl", "get-property", *_LOGIND, "PreparingForShutdown") == "b true"


def _is_shutting_down() -> bool:
    return _output("systemctl", "is-system-running") == "stopping"


def _run(*command: str) -> int:
    """Run a command and return its exit status.

    Its output goes to standard error, because raftctl may be printing JSON."""
    try:
        return subprocess.run(  # noqa: S603 - our own words, or an administrator's program
            command, stdin=subprocess.DEVNULL, stdout=2, check=False
        ).returncode
    except OSError as error:
        print(f"raftctl: cannot run {command[0]}: {error.strerror}", file=sys.stderr)
        return ExitCode.CANNOT_RUN


def _output(*command: str) -> str:
    try:
        done = subprocess.run(  # noqa: S603 - our own words
            command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", check=False
        )
    except OSError:
        return ""
    return done.stdout.strip()
