"""`Host`: the clock, signals, child processes and control groups. Only `pause` waits.

The main thread keeps the lease's deadline, so it uses only /run, /proc and /sys. All other files,
including those of `settings` and `script`, are read and written through a `Background`.
"""

from __future__ import annotations

import atexit
import os
import signal
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from raftd.client.leases import boot_time
from raftd.ha.address.interface import problem_with, withdraw
from raftd.ha.address.reachability import Prober, controls
from raftd.ha.base.background import Background
from raftd.ha.base.log import Log
from raftd.ha.base.notifier import Notifier
from raftd.ha.base.plain_files import overwrite, remove, text_of
from raftd.ha.base.signals import BlockedSignals
from raftd.ha.local.command import Command, HookCommand, SystemctlCommand
from raftd.ha.local.settings import load
from raftd.ha.local.turns import Turns
from raftd.ha.systemd.local_data import directories
from raftd.ha.systemd.processes import Escaped, Groups, stop_commands, users_of, with_descendants
from raftd.ha.systemd.unit import ADDRESS, unescaped

WATCHDOG_S = 8.0
"""WatchdogSec= of raftd-elect@.service."""
_STOP = {signal.SIGTERM, signal.SIGINT}
_SIGNALS = _STOP | {signal.SIGCHLD, signal.SIGHUP, signal.SIGURG}
_FENCED_NICENESS = -15
_FLUSH_S, _JOIN_S = 1.0, 0.02
_STATUS_LENGTH = 1000
"""systemd ignores a notification of more than 4 KiB."""
_SCRIPT_BYTES = 1 << 16
_SPARED = "/run/raftd-elect/{}.spared"
"""A line for each service in `ExternalWorkloads.spared`: its name, and 1 or 0."""


class Host:
    """The agent's interface to the operating system.

    Signals are handled only in `pause`. SIGTERM and SIGINT set `must_exit`, and SIGHUP sets
    `must_reload`."""

    def __init__(self) -> None:
        self._signals = BlockedSignals(_SIGNALS)
        self.must_exit = self.must_reload = False
        self.turns = Turns()
        self.etc = Background(self.now)
        """Reads and writes unit files and /etc/raftd."""
        self.programs = Background(self.now)
        """Examines the set's programs and other files that may be on any file system."""
        self.proc = Background(self.now)
        """Reads the files in /proc that wait for a lock of another process."""
        self.inspection = Background(self.now)
        """Runs `local_data`, `controls` and `probe`, which must not delay the other threads."""
        self.probe = Prober().test
        self._log = Log(1)
        atexit.register(self._log.join, _FLUSH_S)
        self._fed = 0.0
        """When systemd's watchdog was last fed."""
        self._watchdog_s = 0.0
        self._last_status = self._systemctl_error = ""
        self._notifier = Notifier()
        self._status = self._watchdog = ""
        """The two parts of each notification."""
        self._killers: dict[str, Command] = {}
        """The last `systemctl kill` for each unit whose control group is not accessible."""
        self._groups = Groups()
        self._escaped: dict[str, Escaped] = {}

    now = staticmethod(boot_time)
    monotonic = staticmethod(time.monotonic)
    """systemd's clock. Unlike `now`, it excludes the time during which the host is suspended."""
    users_of = staticmethod(users_of)
    local_data = staticmethod(directories)
    controls = staticmethod(controls)
    settings = staticmethod(load)

    def join_threads(self) -> bool:
        """Wait briefly for the other threads, and return whether they are idle. An exec would wait
        for a thread that cannot be killed."""
        backgrounds = (self.etc, self.programs, self.proc, self.inspection)
        workers = [self._log, *(each.worker for each in backgrounds)]
        return all(each.join(_JOIN_S) for each in workers)

    def request_exit(self) -> None:
        self.must_exit = True

    def raise_priority(self) -> None:
        """Raise the agent's priority, so that even on a busy host it can confirm a stop before the
        watchdog resets the host."""
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, 0, _FENCED_NICENESS)

    def pause(self, seconds: float) -> bool:
        """Sleep, but only until a child exits or a signal arrives. Return True in that case.

        A reply of the node also ends the sleep, but returns False: see `SignallingNetwork`."""
        self.turns.expire(self.now())
        received = self._signals.receive(seconds)
        self.must_exit |= received in _STOP
        self.must_reload |= received == signal.SIGHUP
        return received is not None and received != signal.SIGURG

    def feed(self, watchdog_s: float, *, now: bool = False) -> None:
        """Feed systemd's watchdog, and set its timeout. systemd replaces this process unless it
        calls this method again in time."""
        if now or watchdog_s != self._watchdog_s or self.now() >= self._fed + watchdog_s / 5:
            self._fed, self._watchdog_s = self.now(), watchdog_s
            self._watchdog = f"READY=1\nWATCHDOG_USEC={int(watchdog_s * 1e6)}\nWATCHDOG=1\n"
            self._notifier.send(self._watchdog + self._status)

    def report_status(self, status: str) -> None:
        """Show a status in `systemctl status` and log it, unless it is unchanged."""
        if status != self._last_status:
            self._last_status = status
            self.status(status)
            self.log(status)

    def status(self, line: str) -> None:
        self._status = f"STATUS={line[:_STATUS_LENGTH]}"
        self._notifier.send(self._watchdog + self._status)

    def log(self, line: str) -> None:
        self._log.write(line)

    def debug(self, line: str, topic: str = "") -> None:
        self._log.debug(line, topic)

    def start_systemctl(self, *words: str) -> Command:
        """Start systemctl with these arguments, without waiting for it."""
        return SystemctlCommand(words, self._log_systemctl)

    def _log_systemctl(self, error: str) -> None:
        if error not in {"", self._systemctl_error}:
            self.log(f"systemctl: {error}")
        self._systemctl_error = error

    def fork(self, work: Callable[[], object]) -> Command:
        return Command(work)

    def fork_hook(self, work: Callable[[], object]) -> Command:
        return HookCommand(work)

    def processes(self, group: str) -> list[int]:
        """Return the PIDs in a control group and its descendants."""
        return self._groups.processes(group)

    def escaped(self, unit: str, group: str, named: Sequence[int] = ()) -> list[int]:
        """Return the unit's PIDs outside its control group. Call this regularly, or orphaned
        processes are missed."""
        if unit.endswith(".slice"):  # a slice consists only of its control group
            return []
        if unit not in self._escaped:
            self._escaped[unit] = Escaped(self._groups, self.proc)
        return self._escaped[unit].find(group, named)

    def forget(self, kept: Collection[str]) -> None:
        """Stop tracking the escaped processes of all units except those in `kept`."""
        for unit in self._escaped.keys() - kept:
            self._escaped.pop(unit).close()

    def may_be_populated(self, group: str) -> bool:
        """Return whether a control group has processes, or exists but cannot be read."""
        return self._groups.can_see(group) and self._groups.may_be_populated(group)

    def is_empty(self, unit: str, group: str) -> bool:
        """Return True only if the unit certainly has no processes."""
        return self._groups.can_see(group) and not (
            self._groups.may_be_populated(group) or self.escaped(unit, group)
        )

    def kill(self, unit: str, group: str) -> None:
        """Kill all processes of a unit. If its control group is known, this works even if systemd
        hangs."""
        _signal(self.escaped(unit, group), signal.SIGKILL)
        if self._groups.can_see(group):
            try:
                self._groups.kill(group)
            except OSError:
                _signal(self.processes(group), signal.SIGKILL)
            return
        if unit in self._killers and self._killers[unit].has_exited():
            self._killers.pop(unit).close()
        if unit not in self._killers:
            words = ("kill", "--kill-whom=all", "--signal=KILL", unit)
            self._killers[unit] = self.start_systemctl(*words)

    def link_problem(self, unit: str) -> str:
        """Return why the address of this unit cannot be added now, or an empty string."""
        return problem_with(unescaped(unit.removeprefix(ADDRESS)))

    def kill_except_stop_commands(
        self, unit: str, group: str, own: Collection[int] | None, seconds: float, *, was_empty: bool
    ) -> None:
        """Kill a service's own processes. The next call finds those that they fork meanwhile.

        If the processes cannot be examined within `seconds`, kill those that are known to be its
        `own` with their descendants, or all processes if none are known."""
        if not self._groups.can_see(group):
            self.kill(unit, group)
            return
        pids = {*self.escaped(unit, group), *self.processes(group)}
        try:
            spared = self.proc.attempt(lambda: stop_commands(pids, was_empty=was_empty), seconds)
        except OSError:
            spared = set() if own is None else pids - with_descendants(pids.intersection(own))
        _signal(sorted(pids - spared), signal.SIGKILL)

    def kill_except_groups(self, group: str, kept: Collection[str]) -> None:
        """Kill the processes of a slice, except those in the `kept` control groups."""
        pids = set(self.processes(group))  # first, so that no new process of `kept` is among them
        _signal(sorted(pids.difference(*map(self.processes, kept))), signal.SIGKILL)

    def seal(self, group: str, *, is_sealed: bool) -> None:
        """Keep new containers out of a slice. This ends when systemd removes its control group."""
        if self._groups.can_see(group):
            self._groups.seal(group, is_sealed=is_sealed)

    def load_spared(self, name: str) -> dict[str, bool]:
        rows = (line.partition(" ") for line in text_of(_SPARED.format(name)).splitlines())
        return {unit: was_empty == "1" for unit, _, was_empty in rows}

    def save_spared(self, name: str, spared: Mapping[str, bool]) -> None:
        with suppress(OSError):  # the next agent process would then kill these stop commands
            if text := "".join(f"{unit} {was_empty:d}\n" for unit, was_empty in spared.items()):
                overwrite(_SPARED.format(name), text.encode())
            else:
                remove(_SPARED.format(name))

    def script(self, program: str) -> str:
        """Return the beginning of a program if it is a script, and otherwise an empty string."""
        with suppress(OSError):
            file = os.open(program, os.O_RDONLY | os.O_NONBLOCK)
            try:
                if os.pread(file, 2, 0) == b"#!":
                    return os.read(file, _SCRIPT_BYTES).decode(errors="replace")
            finally:
                os.close(file)
        return ""

    def remove_address(self, unit: str, group: str) -> bool:
        """Remove an address without systemd, and return whether it is gone. An address would
        outlive its process if that were only killed."""
        _signal(self.processes(group), signal.SIGTERM)  # or it would add the address again
        try:
            withdraw(unescaped(unit.removeprefix(ADDRESS)))
        except OSError as error:
            self.report_status(f"cannot remove the address of {unit}: {error.strerror}")
            return False
        return True


def _signal(pids: Sequence[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
