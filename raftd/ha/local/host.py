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
from raftd.ha.local.command import Command, HookCommand, SystemctlCommand, execute_blkid
from raftd.ha.local.disk_processes import clear_disk, mounts_of
from raftd.ha.local.service_commands import script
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
_FLUSH_S = 1.0
"""How long the process waits at its exit for the last log messages to be written."""
_JOIN_S = 0.02
_STATUS_LENGTH = 1000
"""systemd ignores a notification of more than 4 KiB."""
_SPARED = "/run/raftd-elect/{}.spared"
"""A line for each service in `ExternalWorkloads.spared`: its name, and 1 or 0."""


class Host:
    """The agent's interface to the operating system.

    Signals are handled only in `pause`. SIGTERM and SIGINT set `must_exit`, and SIGHUP sets
    `must_reload`."""

    def __init__(self) -> None:
        self._signals = BlockedSignals(_SIGNALS)
        self.must_exit = False
        self.must_reload = False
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
        self._last_status = ""
        self._systemctl_error = ""
        self._notifier = Notifier()
        # A notification replaces any that is still unsent, so each has both of these parts.
        self._watchdog = ""
        self._status = ""
        self._killers: dict[str, Command] = {}
        """The last `systemctl kill` for each unit whose control group is not accessible."""
        self._groups = Groups()
        self._escaped: dict[str, Escaped] = {}

    now = staticmethod(boot_time)
    monotonic = staticmethod(time.monotonic)
    """systemd's clock. Unlike `now`, it excludes the time during which the host is suspended."""
    users_of = staticmethod(users_of)
    mounts_of = staticmethod(mounts_of)
    local_data = staticmethod(directories)
    controls = staticmethod(controls)
    settings = staticmethod(load)
    script = staticmethod(script)

    def join_threads(self) -> bool:
        """Wait briefly for the other threads, and return whether they are idle. An exec would wait
        for a thread that cannot be killed."""
        backgrounds = (self.etc, self.programs, self.proc, self.inspection)
        workers = [self._log, *(background.worker for background in backgrounds)]
        return all(worker.join(_JOIN_S) for worker in workers)

    def request_exit(self) -> None:
        self.must_exit = True

    def raise_priority(self) -> None:
        """Raise the agent's priority, so that even on a busy host it can confirm a stop before the
        watchdog resets the host."""
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, 0, _FENCED_NICENESS)

    def pause(self, seconds: float) -> bool:
        """Sleep, but only until a child exits or a signal arrives. Return True in that case.

        A reply of the node also ends the sleep, because `SignallingNetwork` has the kernel send
        SIGURG for it. That returns False, like a timeout."""
        self.turns.expire(self.now())
        received = self._signals.receive(seconds)
        if received in _STOP:
            self.must_exit = True
        elif received == signal.SIGHUP:
            self.must_reload = True
        return received is not None and received != signal.SIGURG

    def feed(self, watchdog_s: float, *, now: bool = False) -> None:
        """Feed systemd's watchdog, and set its timeout. systemd replaces this process unless it
        calls this method again in time.

        The call is skipped if the watchdog was fed within the last fifth of the same timeout,
        unless `now` is true."""
        is_urgent = now or watchdog_s != self._watchdog_s
        if not is_urgent and self.now() < self._fed + watchdog_s / 5:
            return
        self._fed = self.now()
        self._watchdog_s = watchdog_s
        self._watchdog = f"READY=1\nWATCHDOG_USEC={int(watchdog_s * 1e6)}\nWATCHDOG=1\n"
        self._notifier.send(self._watchdog + self._status)

    def report_status(self, status: str) -> None:
        """Show a status in `systemctl status` and log it, unless it is unchanged."""
        if status != self._last_status:
            self._last_status = status
            self.status(status)
            self.log(status)

    def status(self, line: str) -> None:
        """Show a status in `systemctl status`, without logging it."""
        self._status = f"STATUS={line[:_STATUS_LENGTH]}"
        self._notifier.send(self._watchdog + self._status)

    def log(self, line: str) -> None:
        self._log.write(line)

    def debug(self, line: str, topic: str = "") -> None:
        """Log a line if debug logging is on, unless it repeats the last line of its `topic`."""
        self._log.debug(line, topic)

    def start_systemctl(self, *words: str) -> Command:
        """Start systemctl with these arguments, without waiting for it."""
        return SystemctlCommand(words, self._log_systemctl)

    def _log_systemctl(self, error: str) -> None:
        """Log an error of systemctl, unless the previous run has printed the same error."""
        if error and error != self._systemctl_error:
            self.log(f"systemctl: {error}")
        self._systemctl_error = error

    def fork(self, work: Callable[[], object], kind: type[Command] = Command) -> Command:
        """Run a function in a child process, and collect its standard error."""
        return kind(work)

    def fork_hook(self, work: Callable[[], object]) -> Command:
        """Run a function in a child process that writes to the journal."""
        return HookCommand(work)

    def read_uuid(self, device: str) -> Command:
        """Start a child process whose output is the UUID of the file system on a block device."""
        return Command(lambda: execute_blkid(device))

    def clear_disk(self, source: str, directory: str, set_directories: Collection[str]) -> Command:
        """Start a child process that kills the users of a shared disk."""
        return HookCommand(lambda: clear_disk(source, directory, set_directories))

    def processes(self, group: str) -> list[int]:
        """Return the PIDs in a control group and its descendants."""
        return self._groups.processes(group)

    def escaped(self, unit: str, group: str, named: Sequence[int] = ()) -> list[int]:
        """Return the unit's PIDs outside its control group, and keep tracking them. `named` are
        the PIDs that systemd has just reported for the unit.

        Call this regularly: a process that has lost its parent can no longer be traced to the unit,
        unless an earlier call has found it."""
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
        """Return whether a control group has processes, or exists but cannot be read. Return False
        if the group is unknown, or if this host has no cgroup v2 hierarchy."""
        return self._groups.can_see(group) and self._groups.may_be_populated(group)

    def is_empty(self, unit: str, group: str) -> bool:
        """Return True only if the unit certainly has no processes."""
        if not self._groups.can_see(group) or self._groups.may_be_populated(group):
            return False
        return not self.escaped(unit, group)

    def kill(self, unit: str, group: str) -> None:
        """Kill all processes of a unit. If its control group is known, this works even if systemd
        hangs."""
        _signal(self.escaped(unit, group), signal.SIGKILL)
        if not self._groups.can_see(group):
            self._kill_through_systemd(unit)
            return
        try:
            self._groups.kill(group)
        except OSError:  # The group is gone, or a container forbids this.
            _signal(self.processes(group), signal.SIGKILL)

    def _kill_through_systemd(self, unit: str) -> None:
        """Start `systemctl kill` for a unit, unless the previous one is still running."""
        previous = self._killers.get(unit)
        if previous is not None:
            if not previous.has_exited():
                return
            self._killers.pop(unit).close()
        self._killers[unit] = self.start_systemctl("kill", "--kill-whom=all", "--signal=KILL", unit)

    def link_problem(self, unit: str) -> str:
        """Return why the address of this unit cannot be added now, or an empty string."""
        return problem_with(unescaped(unit.removeprefix(ADDRESS)))

    def kill_except_stop_commands(
        self, unit: str, group: str, own: Collection[int] | None, seconds: float, *, was_empty: bool
    ) -> None:
        """Kill a service's processes, except those of its ExecStop= and ExecStopPost=. The next
        call finds any processes that are forked meanwhile.

        `own` are the PIDs that the service had before its stop began, or None if they are unknown.
        `was_empty` is true if it had none. Stop commands are recognized by their environment, and
        reading that can hang. If it takes more than `seconds`, this kills the `own` processes and
        their descendants, or all processes if `own` is None."""
        if not self._groups.can_see(group):
            self.kill(unit, group)
            return
        pids = {*self.escaped(unit, group), *self.processes(group)}
        try:
            spared = self.proc.attempt(lambda: stop_commands(pids, was_empty=was_empty), seconds)
        except OSError:
            spared = set()
            if own is not None:
                still_running = pids.intersection(own)
                spared = pids - with_descendants(still_running)
        _signal(sorted(pids - spared), signal.SIGKILL)

    def kill_except_groups(self, group: str, kept: Collection[str]) -> None:
        """Kill the processes of a slice, except those in the `kept` control groups."""
        # The slice is listed first. In the other order, a process that a kept group forks between
        # the two listings would be killed.
        pids = set(self.processes(group))
        for kept_group in kept:
            pids.difference_update(self.processes(kept_group))
        _signal(sorted(pids), signal.SIGKILL)

    def seal(self, group: str, *, is_sealed: bool) -> None:
        """Keep new containers out of a slice, or admit them again. A seal also ends when systemd
        removes the slice's control group."""
        if self._groups.can_see(group):
            self._groups.seal(group, is_sealed=is_sealed)

    def load_spared(self, name: str) -> dict[str, bool]:
        """Return what `save_spared` has saved for the set of the elected unit `name`."""
        spared = {}
        for line in text_of(_SPARED.format(name)).splitlines():
            unit, _, was_empty = line.partition(" ")
            spared[unit] = was_empty == "1"
        return spared

    def save_spared(self, name: str, spared: Mapping[str, bool]) -> None:
        """Save the services whose stop commands survive a kill, for the agent's next process. Each
        value is True if the service had no processes when its stop began."""
        path = _SPARED.format(name)
        text = "".join(f"{unit} {was_empty:d}\n" for unit, was_empty in spared.items())
        with suppress(OSError):  # The next process would then kill these stop commands.
            if text:
                overwrite(path, text.encode())
            else:
                remove(path)

    def remove_address(self, unit: str, group: str) -> bool:
        """Remove an address without systemd, and return whether it is gone. SIGKILL would not
        be enough, because the address would outlive the process that maintains it."""
        # The signal comes first, because a process that keeps running would add the address again.
        _signal(self.processes(group), signal.SIGTERM)
        return self.withdraw_address(unit)

    def withdraw_address(self, unit: str) -> bool:
        """Remove an address from its interface, and return whether it is gone. Its process keeps
        running, and adds the address again unless its deadline has passed."""
        try:
            withdraw(unescaped(unit.removeprefix(ADDRESS)))
        except OSError as error:
            self.report_status(f"cannot remove the address of {unit}: {error.strerror}")
            return False
        return True


def _signal(pids: Sequence[int], number: int) -> None:
    """Send a signal to each of the processes that still exists."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
