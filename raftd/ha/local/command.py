"""`Command`: a child process of the agent. No method waits, not even for the program to start.

The child is forked, because posix_spawn(3) suspends its caller until the program has been loaded.
"""

from __future__ import annotations

import os
import pwd
import re
import signal
import warnings  # noqa: F401 - os.execvp would import it in each child
from collections.abc import Callable
from contextlib import suppress

_MAX_BYTES = 1 << 24
_CREDENTIAL = (
    r"(?:[:=]"  # user:password or NAME=password
    r"|[&;]\b"  # the rest of an unquoted password, which the shell takes for a command
    r"|\s-p"  # -ppassword
    r"|(?:\s-[apwP]|--pass\w*|Bearer|Basic)\s)"  # an option or an HTTP scheme, and a space
    r"""\s*['"]?([^\s'"@:=/&;]{4,})"""  # the password itself
)
"""Finds the parts of a command that could be a password."""
_killed: list[int] = []
"""Killed children that have not been reaped. One that is blocked on a disk may be slow to exit."""


class Command:
    """A child process that runs a function. Its output is what it writes to standard error.

    If the process cannot be started, it counts as having exited without output, and `problem` has
    the reason."""

    def __init__(self, work: Callable[[], object]) -> None:
        self.status: int | None = None
        """The exit status, or the number of the fatal signal. None until the exit is noticed."""
        self.problem = ""
        self._pid = 0
        self._errors = os.memfd_create("errors")  # a pipe could fill up
        try:
            self._pid = self._fork(work)
        except OSError as error:
            self.status = 1
            self.problem = os.strerror(error.errno or 0)

    def _fork(self, work: Callable[[], object]) -> int:
        """Start a child that runs `work`, and return its PID. Only the parent returns.

        Unless `work` executes another program, the child exits with status 0. If `work` raises an
        exception, the child prints it to standard error and exits with status 1."""
        pid = os.fork()
        if pid:
            return pid
        status = 1
        try:
            os.dup2(self._errors, 2)
            self._prepare_child()
            # A child that hangs must not keep the agent's session or its file locks.
            os.closerange(3, os.sysconf("SC_OPEN_MAX"))
            os.unsetenv("NOTIFY_SOCKET")
            # Another program would inherit the agent's blocked signals and the ignored SIGPIPE.
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            work()
            status = 0
        except Exception as error:
            reason = getattr(error, "strerror", None) or error
            os.write(2, str(reason).encode())
        finally:
            os._exit(status)

    def _prepare_child(self) -> None:
        """Give the child its own process group and a normal priority, and discard its standard
        output. This runs in the child."""
        os.setsid()
        niceness = os.nice(0)
        os.nice(max(0, -niceness))  # Undo the agent's raised priority, which is negative niceness.
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, 1)

    def has_exited(self) -> bool:
        """Return whether the child has exited, and set `status` if it has."""
        if self.status is None:
            # With WNOWAIT, the child stays a zombie until `close`, so its PID cannot be reused.
            flags = os.WEXITED | os.WNOWAIT | os.WNOHANG
            exit_info = os.waitid(os.P_PID, self._pid, flags)
            if exit_info is not None:
                self.status = exit_info.si_status
        return self.status is not None

    def close(self) -> str:
        """Kill the process and its children, and return its output."""
        if self._pid:
            os.kill(self._pid, signal.SIGKILL)
            self._kill_children()
            _killed[:] = _reap([*_killed, self._pid])
        if self.status is None:
            self.status = signal.SIGKILL
        return _read_and_close(self._errors)

    def _kill_children(self) -> None:
        """Kill the child's process group, if it has one."""
        with suppress(ProcessLookupError):
            os.killpg(self._pid, signal.SIGKILL)


class HookCommand(Command):
    """An administrator's command that writes to the journal. If it exits in time, its background
    processes continue, because they may be delivering mail."""

    def _prepare_child(self) -> None:
        """Send both of the child's outputs to the journal, which is the agent's standard output."""
        os.dup2(1, 2)
        super()._prepare_child()  # This redirects standard output to /dev/null.
        os.dup2(2, 1)

    def _kill_children(self) -> None:
        """Kill the command's background processes only if the command itself has not exited."""
        if self.status is None:
            super()._kill_children()


class SystemctlCommand(Command):
    """A run of systemctl. Its messages go to `log`, so that it cannot wait for journald."""

    def __init__(self, words: tuple[str, ...], log: Callable[[str], None]) -> None:
        self._log = log
        self._output = os.memfd_create("output")
        super().__init__(lambda: os.execvp("systemctl", ["systemctl", *words]))  # noqa: S606, S607

    def _prepare_child(self) -> None:
        """Collect the child's standard output separately from its error messages."""
        os.dup2(self._output, 1)

    def close(self) -> str:
        """Kill systemctl, pass its error messages to `log`, and return its standard output.

        systemd still completes any job that has been requested."""
        errors = super().close().strip()
        self._log(errors or self.problem)
        return _read_and_close(self._output)


def execute_blkid(device: str) -> None:
    """Replace this child process with one whose output is the UUID of a device's file system."""
    os.dup2(2, 1)
    words = ["blkid", "--probe", "--match-tag=UUID", "--output=value", "--", device]
    os.execv("/sbin/blkid", words)  # noqa: S606


def execute_shell(script: str, **variables: str) -> None:
    """Replace this child process with a shell. The script is not on the shell's command line, where
    `pgrep -f` would find it and other users could read it."""
    variables = {**os.environ, **variables, "RAFTD_SCRIPT": script}
    variables.pop("NOTIFY_SOCKET", None)
    if "HOME" not in variables:
        variables["HOME"] = pwd.getpwuid(os.geteuid()).pw_dir
    words = ["sh", "-c", 'eval "unset RAFTD_SCRIPT; $RAFTD_SCRIPT"']
    os.execve("/bin/sh", words, variables)  # noqa: S606


def redacted(output: str, script: str) -> str:
    """Return a script's output without those parts of the script that could be a password."""
    secrets = sorted(re.findall(_CREDENTIAL, script), key=len)
    for secret in reversed(secrets):  # The longest comes first, because it may contain another.
        output = output.replace(secret, "***")
    return output


def execute_redacted(script: str, **variables: str) -> None:
    """Replace this child process with a shell, like `execute_shell`, and hide passwords.

    If the script may contain a password, its output passes through a second process that redacts
    each line. That process runs until the script and its background processes close the pipe."""
    if re.search(_CREDENTIAL, script):
        source, sink = os.pipe()
        if os.fork() == 0:
            os.close(sink)
            with os.fdopen(source, errors="replace") as lines:
                while line := lines.readline(_MAX_BYTES):
                    os.write(1, redacted(line, script).encode())
            return  # `Command._fork` makes this second process exit.
        os.dup2(sink, 1)
        os.dup2(sink, 2)
    execute_shell(script, **variables)


def _reap(pids: list[int]) -> list[int]:
    """Reap those of the children that have exited, and return the others."""
    remaining = []
    for pid in pids:
        reaped_pid, _status = os.waitpid(pid, os.WNOHANG)
        if not reaped_pid:
            remaining.append(pid)
    return remaining


def _read_and_close(file: int) -> str:
    """Return the first `_MAX_BYTES` of a file as text, and close the descriptor."""
    size = min(os.fstat(file).st_size, _MAX_BYTES)
    data = os.pread(file, size, 0)
    os.close(file)
    return data.decode(errors="replace")
