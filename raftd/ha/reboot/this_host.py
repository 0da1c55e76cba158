"""The operating system interface of `raftctl reboot` and `raftctl restart`.

A query that fails raises Postponed: a host whose state is unknown is never assumed to be idle.
"""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from raftd.boot_id import read_boot_id
from raftd.ha.base import programs
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.programs import ProgramFailed
from raftd.ha.local.files import Files
from raftd.ha.systemd import properties
from raftd.ha.systemd import unit as systemd_unit
from raftd.ha.systemd.unit import Unit

CHECKS = Path("/etc/raftd/healthy.d")
TIMER = "raftd-reboot.timer"
_NEEDS_REBOOT = Path("/run/reboot-required")
_LOCK = Path("/run/raftd-reboot.lock")
_PACKAGES = Path("/var/lib/dpkg/lock-frontend")
_LOGIND = ("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager")
_BUSY = "--state=activating,running,deactivating"
_BUS = Path("/run/dbus/system_bus_socket")
_UP = {"initializing", "starting", "running", "degraded", "maintenance"}
_NOT_OURS = (".dpkg-old", ".dpkg-dist", ".dpkg-new", ".dpkg-tmp", "~")


class Postponed(Exception):
    """This host cannot reboot or restart its node yet. This is not an error: try again later."""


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
        return read_boot_id()

    def needs_reboot(self) -> bool:
        return _NEEDS_REBOOT.exists()

    def try_lock(self) -> bool:
        """Take this host's reboot lock. Return False if another reboot or restart holds it."""
        try:
            fcntl.flock(self._open(_LOCK), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def unlock(self) -> None:
        os.close(self._files.pop(_LOCK))

    def block_installing(self) -> bool:
        """Block apt and dpkg until `allow_installing`. Return False if one of them is running."""
        if not _PACKAGES.exists():
            return True
        try:
            fcntl.lockf(self._open(_PACKAGES), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return False
        return True

    def allow_installing(self) -> None:
        if _PACKAGES in self._files:
            os.close(self._files.pop(_PACKAGES))

    def inhibitors(self) -> str | None:
        """Return logind's inhibitor locks as JSON, or None if there is no logind."""
        return _query_logind("--json=short", "call", *_LOGIND, "ListInhibitors")

    def busy_services(self) -> list[properties.Properties]:
        """Return the properties of the services that are starting, running or stopping."""
        names = ("Id", "InvocationID", "ExecCondition")
        with _postponing():
            return properties.show_each(["*.service"], names, _BUSY)

    def units(self, names: Sequence[str]) -> list[Unit]:
        """Return the state of these units. A pattern stands for the loaded units that match it."""
        with _postponing():
            return systemd_unit.matching(names) if names else []

    def elected_units(self) -> set[str]:
        """Return the units of this host's sets."""
        sets = Files("").other_sets().values()
        return {member.name for members in sets for member in members}

    def _open(self, path: Path) -> int:
        if path not in self._files:
            self._files[path] = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
        return self._files[path]

    def is_timer_enabled(self) -> bool:
        """Return whether the timer that releases the turn after a reboot is enabled.

        Raises Failure."""
        try:
            programs.run("systemctl", "is-enabled", TIMER)
        except ProgramFailed as failure:
            if failure.output:
                return False
            message = f"refused: cannot determine whether {TIMER} is enabled: {failure}"
            raise Failure(message, ExitCode.REFUSED) from None
        return True

    def start_obstacle(self, node: str, *, at_boot: bool) -> str | None:
        """Return why the installed version certainly could not start raftd@NODE, or None."""
        unit, file = f"raftd@{node}", f"/etc/raftd/{node}.toml"
        try:
            shown = properties.show(unit, ("ActiveState", "ExecStart", "User", "UnitFileState"))
            runs_as_raftd = shown["ActiveState"] == "active" and shown["User"] == "raftd"
            if not runs_as_raftd or file not in shown["ExecStart"].split():
                return None  # it is not the package's service
            if at_boot and shown["UnitFileState"] in {"disabled", "enabled-runtime"}:
                return f"{unit} is not enabled: run `systemctl enable {unit}`"
            as_node = ("setpriv", "--reuid=raftd", "--regid=raftd", "--init-groups")
            programs.run(*as_node, "/usr/sbin/raftd", "check-config", file)
        except ProgramFailed as failure:
            if failure.status == os.EX_CONFIG:
                return str(failure).removeprefix("setpriv failed: ")
        return None

    def failing_check(self) -> str | None:
        """Run the programs in `CHECKS` in alphabetical order, and describe the first failure."""
        files = sorted(CHECKS.iterdir()) if CHECKS.is_dir() else []
        for file in files:
            if file.name.startswith(".") or file.name.endswith(_NOT_OURS) or file.is_dir():
                continue
            if not os.access(file, os.X_OK):
                return f"{file} is not executable"
            if status := _run_check(file):
                return f"{file} exited with status {status}"
        return None

    def restart(self, unit: str) -> None:
        """Restart a systemd unit, and wait until it has started. Raises Failure."""
        try:
            programs.run("systemctl", "restart", "--", unit, timeout_s=programs.JOB_S)
        except ProgramFailed as failure:
            advice = f"run `journalctl -e -u {unit}` for details"
            raise Failure(f"{unit} failed to restart ({failure}): {advice}") from None

    def is_stopping(self) -> bool:
        """Return whether a shutdown has begun, or is being delayed by systemd-inhibit(1)."""
        return _is_shutting_down() or _is_preparing()

    def reboot(self) -> None:
        """Reboot this host. Raises Failure.

        This returns only when the shutdown has begun, so that dpkg cannot start while a service
        delays the shutdown."""
        try:
            programs.run("systemctl", "reboot", timeout_s=programs.RELOAD_S)
        except ProgramFailed as failure:
            if failure.status is None or failure.status > 0:  # otherwise the shutdown killed it
                raise Failure(f"cannot reboot: {failure}") from None
        for number in (signal.SIGHUP, signal.SIGTERM):  # expected during the shutdown
            signal.signal(number, signal.SIG_IGN)
        with suppress(Postponed):  # The shutdown also stops logind and D-Bus.
            while not _is_shutting_down() and _is_preparing():
                self.sleep(0.2)


def _is_preparing() -> bool:
    value = _query_logind("get-property", *_LOGIND, "PreparingForShutdown")
    if value not in {None, "b true", "b false"}:
        raise Postponed(f"cannot query logind: busctl printed {value!r}")
    return value == "b true"


def _is_shutting_down() -> bool:
    try:
        state, problem = programs.run("systemctl", "is-system-running").strip(), "unknown state"
    except ProgramFailed as failure:  # Only the state "running" has the exit status 0.
        state, problem = failure.output.strip(), str(failure)
    if state not in {"stopping", *_UP}:
        raise Postponed(f"cannot query systemd: {problem}; check `systemctl status`")
    return state == "stopping"


def _query_logind(*words: str) -> str | None:
    """Return the output of busctl, or None if this host has no logind."""
    try:
        return programs.run("busctl", *words).strip()
    except ProgramFailed as failure:
        if _lacks_logind():
            return None
        advice = "check `systemctl status systemd-logind dbus`"
        raise Postponed(f"cannot query logind: {failure}; {advice}") from None


def _lacks_logind() -> bool:
    """Return whether systemd confirms that logind is stopped, and nothing can start it."""
    with _postponing():
        logind = properties.show("systemd-logind.service", ("LoadState", "ActiveState"))
    is_stopped = logind["ActiveState"] in {"inactive", "failed"}
    is_missing = logind["LoadState"] in {"masked", "not-found"}
    return is_stopped and (is_missing or not _BUS.exists())


@contextmanager
def _postponing() -> Iterator[None]:
    """Postpone the reboot if a query of systemd fails."""
    try:
        yield
    except ProgramFailed as failure:
        raise Postponed(f"cannot query systemd: {failure}; check `systemctl status`") from None


def _run_check(program: Path) -> int:
    """Run an administrator's program and return its exit status.

    Its output goes to standard error, because raftctl may be printing JSON."""
    try:
        return subprocess.call([program], stdin=subprocess.DEVNULL, stdout=2)  # noqa: S603
    except OSError as error:
        print(f"raftctl: cannot run {program}: {error.strerror}", file=sys.stderr)
        return ExitCode.CANNOT_RUN
