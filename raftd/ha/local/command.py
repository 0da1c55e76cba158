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
    r"""(?:[:=]|[&;]\b|\s-p|(?:\s-[apwP]|--pass\w*|Bearer|Basic)\s)\s*['"]?([^\s'"@:=/&;]{4,})"""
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
        self.problem = ""
        self._pid = 0
        self._errors = _file_in_memory()  # a pipe could fill up
        try:
            self._pid = self._fork(work)
        except OSError as error:
            self.status = 1
            self.problem = os.strerror(error.errno or 0)

    def _fork(self, work: Callable[[], object]) -> int:
        if pid := os.fork():
            return pid
        status = 1
        try:
            os.dup2(self._errors, 2)
            self._prepare_child()
            # A child that hangs must not keep the agent's session or its file locks.
            os.closerange(3, os.sysconf("SC_OPEN_MAX"))
            os.unsetenv("NOTIFY_SOCKET")
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            work()
            status = 0
        except Exception as error:
            os.write(2, str(getattr(error, "strerror", None) or error).encode())
        finally:
            os._exit(status)

    def _prepare_child(self) -> None:
        os.setsid()
        os.nice(max(0, -os.nice(0)))  # do not inherit the agent's raised priority
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)

    def has_exited(self) -> bool:
        if self.status is None:
            # The child stays a zombie until `close`, so its PID cannot be reused.
            flags = os.WEXITED | os.WNOWAIT | os.WNOHANG
            if (ended := os.waitid(os.P_PID, self._pid, flags)) is not None:
                self.status = ended.si_status
        return self.status is not None

    def close(self) -> str:
        """Kill the process and its children, and return its output."""
        if self._pid:
            os.kill(self._pid, signal.SIGKILL)
            self._kill_children()
            _killed[:] = [
                pid for pid in (*_killed, self._pid) if not os.waitpid(pid, os.WNOHANG)[0]
            ]
        if self.status is None:
            self.status = signal.SIGKILL
        return _read_and_close(self._errors)

    def _kill_children(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._pid, signal.SIGKILL)


class HookCommand(Command):
    """An administrator's command that writes to the journal. If it exits in time, its background
    processes continue, because they may be delivering mail."""

    def _prepare_child(self) -> None:
        os.dup2(1, 2)
        super()._prepare_child()
        os.dup2(2, 1)

    def _kill_children(self) -> None:
        if self.status is None:
            super()._kill_children()


class SystemctlCommand(Command):
    """A run of systemctl. Its messages go to `log`, so that it cannot wait for journald."""

    def __init__(self, words: tuple[str, ...], log: Callable[[str], None]) -> None:
        self._log = log
        self._output = _file_in_memory()
        super().__init__(lambda: os.execvp("systemctl", ["systemctl", *words]))  # noqa: S606, S607

    def _prepare_child(self) -> None:
        os.dup2(self._output, 1)

    def close(self) -> str:
        """Return the standard output. systemd still completes any job that has been requested."""
        self._log(super().close().strip() or self.problem)
        return _read_and_close(self._output)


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
    for secret in sorted(re.findall(_CREDENTIAL, script), key=len)[::-1]:
        output = output.replace(secret, "***")
    return output


def execute_redacted(script: str, **variables: str) -> None:
    """Like `execute_shell`, but another process redacts the output for as long as there is any."""
    if re.search(_CREDENTIAL, script):
        source, sink = os.pipe()
        if not os.fork():
            os.close(sink)
            with os.fdopen(source, errors="replace") as lines:
                while line := lines.readline(_MAX_BYTES):
                    os.write(1, redacted(line, script).encode())
            return
        os.dup2(sink, 1)
        os.dup2(sink, 2)
    execute_shell(script, **variables)


def _file_in_memory() -> int:
    if hasattr(os, "memfd_create"):  # a Python that is built for old kernels lacks it
        return os.memfd_create("output")
    return os.open("/dev/shm", os.O_TMPFILE | os.O_RDWR, 0o600)  # noqa: S108 - it has no name


def _read_and_close(file: int) -> str:
    data = os.pread(file, min(os.fstat(file).st_size, _MAX_BYTES), 0)
    os.close(file)
    return data.decode(errors="replace")
