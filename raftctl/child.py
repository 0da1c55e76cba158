"""Runs a child command for `raftctl once` and `raftctl lock`.

The main thread starts the command and waits for it, because the kernel kills the command when the
thread that started it exits (prctl(2), PR_SET_PDEATHSIG).

`raftctl once` of 0.4.0 and earlier may import `run` after an upgrade: see packaging/compat.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure

_PASSED_ON = {
    *(signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM),
    *(signal.SIGUSR1, signal.SIGUSR2),
}
_PR_SET_PDEATHSIG = 1


def run(
    command: Sequence[str],
    more: Mapping[str, str] = MappingProxyType({}),
    started: Callable[[int], None] = lambda _: None,
) -> int:
    """Run a command, forward signals to it, and return its exit status.

    `more` is added to the command's environment, and `started` is called with its process ID.
    Raises Failure if the command cannot be run."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _PASSED_ON | {signal.SIGCHLD})
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # SIG_IGN would discard the exit status
    try:
        pid = _start(command, more, before)
        started(pid)
        status = _wait(pid)
        while signal.sigtimedwait(_PASSED_ON, 0):
            pass  # discard pending signals: the command has exited
        return status
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _start(command: Sequence[str], more: Mapping[str, str], mask: set[int | signal.Signals]) -> int:
    prctl = ctypes.CDLL(None).prctl
    prctl.argtypes = [ctypes.c_int, *[ctypes.c_ulong] * 4]
    parent = os.getpid()

    def before_exec() -> None:
        prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if os.getppid() != parent:  # the parent was killed before prctl took effect
            os._exit(ExitCode.FAILED)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    try:
        # The command also inherits any other files that raftctl has inherited.
        child = subprocess.Popen(  # noqa: S603 - the user's own command
            command,
            env={**os.environ, **more},
            close_fds=False,
            preexec_fn=before_exec,  # noqa: PLW1509 - there is no other thread yet
        )
    except (OSError, ValueError) as error:
        is_missing = isinstance(error, FileNotFoundError)
        code = ExitCode.NO_COMMAND if is_missing else ExitCode.CANNOT_RUN
        message = f"cannot run {command[0]}: {getattr(error, 'strerror', None) or error}"
        raise Failure(message, code) from None
    child.returncode = 0  # `_wait` waits for it
    return child.pid


def _wait(pid: int) -> int:
    """Forward signals until the process exits, and return its status as a shell reports it.

    The process is left as a zombie, so that its process ID cannot be reused."""
    options = os.WEXITED | os.WNOHANG | os.WNOWAIT
    while (ended := os.waitid(os.P_PID, pid, options)) is None:
        received = signal.sigwaitinfo(_PASSED_ON | {signal.SIGCHLD})
        # Keyboard signals come from the kernel, which has also delivered them to the command.
        if received.si_signo != signal.SIGCHLD and received.si_code <= 0:
            with suppress(OSError):
                os.kill(pid, received.si_signo)
    return ended.si_status if ended.si_code == os.CLD_EXITED else 128 + ended.si_status
