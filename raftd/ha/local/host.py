"""`Host`: the clock, signals, child processes and control groups. Only `pause` waits."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from raftd.client.leases import boot_time
from raftd.ha.base import notify as systemd
from raftd.ha.base.plain_files import overwrite, remove, text_of
from raftd.ha.local.settings import load
from raftd.ha.local.turns import Turns
from raftd.ha.systemd.processes import Escaped, Groups, stop_commands, users_of
from raftd.ha.systemd.unit import ADDRESS, unescaped

WATCHDOG_S = 8.0
"""WatchdogSec= of raftd-elect@.service."""
_STOP = {signal.SIGTERM, signal.SIGINT}
_SIGNALS = _STOP | {signal.SIGCHLD, signal.SIGHUP, signal.SIGURG}
_FENCED_NICENESS = -15
_MOST_BYTES = 1 << 24
_SCRIPT_BYTES = 1 << 16
_SPARED = "/run/raftd-elect/{}.spared"
"""A line for each service in `ExternalWorkloads.spared`: its name, and 1 or 0."""
_killed: list[int] = []
"""Killed children that have not been reaped. One that is blocked on a disk may be slow to exit."""


class Command:
    """A child process that runs systemctl with the given arguments, or a function.

    If the process cannot be started, it counts as having exited without output, and `problem` has
    the reason."""

    def __init__(self, work: tuple[str, ...] | Callable[[], object]) -> None:
        self.status: int | None = None
        self.problem = ""
        self._pid = 0
        self._output = _file_in_memory()  # a pipe could fill up
        try:
            self._pid = self._fork(work) if callable(work) else self._spawn(work)
        except OSError as error:
            self.status = 1
            self.problem = os.strerror(error.errno or 0)
            # The attempt may have left a signal pending, which would cut the next pause short.
            signal.sigtimedwait({signal.SIGCHLD}, 0)

    def _spawn(self, words: tuple[str, ...]) -> int:
        return os.posix_spawnp(  # subprocess would need 1 MB more, all the time
            "systemctl",
            ["systemctl", *words],
            {key: value for key, value in os.environ.items() if key != "NOTIFY_SOCKET"},
            file_actions=[(os.POSIX_SPAWN_DUP2, self._output, 1)],
            setsigmask=(),
        )

    def _fork(self, work: Callable[[], object]) -> int:
        if pid := os.fork():
            return pid
        status = 1
        try:
            os.setsid()
            os.nice(max(0, -os.nice(0)))  # do not inherit the agent's raised priority
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
            os.dup2(self._output, 2)
            work()
            status = 0
        except Exception as error:
            os.write(2, str(getattr(error, "strerror", None) or error).encode())
        finally:
            os._exit(status)

    def has_exited(self) -> bool:
        if self.status is None:
            # The child stays a zombie until `close`, so its PID cannot be reused.
            flags = os.WEXITED | os.WNOWAIT | os.WNOHANG
            if (ended := os.waitid(os.P_PID, self._pid, flags)) is not None:
                self.status = ended.si_status
        return self.status is not None

    def close(self) -> str:
        """Kill the process and its children, and return its output. systemd still completes any
        job that systemctl has requested."""
        if self._pid:
            os.kill(self._pid, signal.SIGKILL)
            with suppress(ProcessLookupError):
                os.killpg(self._pid, signal.SIGKILL)
            _killed[:] = [
                pid for pid in (*_killed, self._pid) if not os.waitpid(pid, os.WNOHANG)[0]
            ]
        if self.status is None:
            self.status = signal.SIGKILL
        data = os.pread(self._output, min(os.fstat(self._output).st_size, _MOST_BYTES), 0)
        os.close(self._output)
        return data.decode(errors="replace")


def _file_in_memory() -> int:
    if hasattr(os, "memfd_create"):  # a Python that is built for old kernels lacks it
        return os.memfd_create("output")
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)  # noqa: S108 - it has no name


def address_program() -> Callable[[Sequence[str]], int]:
    from raftd.ha.address.main import main  # noqa: PLC0415 - only sets with an address need it

    return main


class Host:
    """The agent's interface to the operating system.

    Signals are handled only in `pause`. SIGTERM and SIGINT set `must_exit`, and SIGHUP sets
    `must_reload`."""

    def __init__(self) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        self.must_exit = self.must_reload = False
        self.turns = Turns()
        self._fed = 0.0
        """When systemd's watchdog was last fed."""
        self._watchdog_s = 0.0
        self._told = ""
        self._killers: dict[str, Command] = {}
        """The last `systemctl kill` for each unit whose control group is not accessible."""
        self._groups = Groups()
        self._escaped: dict[str, Escaped] = {}

    now = staticmethod(boot_time)
    users_of = staticmethod(users_of)
    settings = staticmethod(load)

    def raise_priority(self) -> None:
        """Raise the agent's priority, so that even on a busy host it can confirm a stop before the
        watchdog resets the host."""
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, 0, _FENCED_NICENESS)

    def pause(self, seconds: float) -> bool:
        """Sleep, but only until a child exits or a signal arrives. Return True in that case.

        A reply of the node also ends the sleep, but returns False: see `SignallingNetwork`."""
        self.turns.expire(self.now())
        received = signal.sigtimedwait(_SIGNALS, max(0.0, seconds))
        if received is not None:
            self.must_exit |= received.si_signo in _STOP
            self.must_reload |= received.si_signo == signal.SIGHUP
        return received is not None and received.si_signo != signal.SIGURG

    def feed(self, watchdog_s: float, *, now: bool = False) -> None:
        """Feed systemd's watchdog, and set its timeout. systemd replaces this process unless it
        calls this method again in time."""
        if now or watchdog_s != self._watchdog_s or self.now() >= self._fed + watchdog_s / 5:
            self._fed, self._watchdog_s = self.now(), watchdog_s
            _notify(f"READY=1\nWATCHDOG_USEC={int(watchdog_s * 1e6)}\nWATCHDOG=1")

    def report_status(self, status: str) -> None:
        """Show a status in `systemctl status` and log it, unless it is unchanged."""
        if status != self._told:
            self._told = status
            self.status(status)
            self.log(status)

    def status(self, line: str) -> None:
        _notify(f"STATUS={line}")

    def log(self, line: str) -> None:
        with suppress(OSError):
            print(line, flush=True)

    def begin(self, *words: str) -> Command:
        """Start systemctl with these arguments, without waiting for it."""
        command = Command(words)
        if command.problem:
            self.report_status(f"cannot run systemctl: {command.problem}")
        return command

    def fork(self, work: Callable[[], object]) -> Command:
        return Command(work)

    def processes(self, group: str) -> list[int]:
        """Return the PIDs in a control group and its descendants."""
        return self._groups.processes(group)

    def escaped(self, unit: str, group: str, named: Sequence[int] = ()) -> list[int]:
        """Return the unit's PIDs outside its control group. Call this regularly, or orphaned
        processes are missed."""
        if unit.endswith(".slice"):  # a slice consists only of its control group
            return []
        if unit not in self._escaped:
            self._escaped[unit] = Escaped(self._groups)
        return self._escaped[unit].find(group, named)

    def forget(self, kept: Collection[str]) -> None:
        """Stop tracking the escaped processes of all units except those in `kept`."""
        self._escaped = {unit: each for unit, each in self._escaped.items() if unit in kept}

    def is_empty(self, unit: str, group: str) -> bool:
        """Return True only if the unit certainly has no processes."""
        return self._groups.can_see(group) and not (
            self.processes(group) or self.escaped(unit, group)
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
            self._killers[unit] = Command(("kill", "--kill-whom=all", "--signal=KILL", unit))

    def link_problem(self, unit: str) -> str:
        """Return why the address of this unit cannot be added now, or an empty string."""
        from raftd.ha.address.interface import problem_with  # noqa: PLC0415 - only with an address

        return problem_with(unescaped(unit.removeprefix(ADDRESS)))

    def kill_except_stop_commands(self, unit: str, group: str, *, was_empty: bool) -> None:
        """Kill a service's own processes. The next call finds those that they fork meanwhile."""
        if not self._groups.can_see(group):
            self.kill(unit, group)
            return
        pids = {*self.escaped(unit, group), *self.processes(group)}
        _signal(sorted(pids - stop_commands(pids, was_empty=was_empty)), signal.SIGKILL)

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
        return address_program()(["remove", unescaped(unit.removeprefix(ADDRESS))]) == 0


def _signal(pids: Sequence[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _notify(message: str) -> None:
    """Notify systemd. Errors are ignored, because the agent must keep managing the set."""
    with suppress(OSError):
        systemd.notify(message, timeout_s=0.01)
