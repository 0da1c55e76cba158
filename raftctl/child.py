"""Runs a child command for `raftctl once` and `raftctl lock`.

The main thread starts the command and waits for it, because the kernel kills the command when the
thread that started it exits (prctl(2), PR_SET_PDEATHSIG).
"""

from __future__ import annotations

import ctypes
import os
import signal
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType
from typing import NoReturn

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
    forked: Callable[[int, socket.socket], None] = lambda *_: None,
    reap: Callable[[], None] = lambda: None,
) -> int:
    """Run a command, forward signals to it, and return its exit status.

    `more` is added to the command's environment. The command starts only after `forked` has
    returned, which gets the process ID and the argument for `is_starting`. `reap` is called when
    any child has exited. Raises Failure if the command cannot be run."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _PASSED_ON | {signal.SIGCHLD})
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # SIG_IGN would discard the exit status
    try:
        # subprocess would reveal the process ID only after execve(2), which can hang.
        channel, other_end = socket.socketpair()
        with channel, other_end:
            if not (pid := os.fork()):
                channel.close()
                _execute(command, more, before, other_end)
            other_end.close()
            forked(pid, channel)
            with suppress(ConnectionError):  # the child has been killed
                channel.send(b"%d" % os.getpid())
            status = _wait(pid, reap)
            while signal.sigtimedwait(_PASSED_ON, 0):
                pass  # discard pending signals: the command has exited
            with suppress(ConnectionError):
                if problem := channel.recv(4096).decode():
                    code = ExitCode(status) if status < 128 else ExitCode.CANNOT_RUN
                    raise Failure(f"cannot run {command[0]}: {problem}", code)
    except OSError as error:
        raise Failure(f"cannot run {command[0]}: {error.strerror}", ExitCode.CANNOT_RUN) from None
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    return status


def is_starting(channel: socket.socket) -> bool:
    """Return whether the child has yet to execute the command, which closes the channel."""
    try:
        channel.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _execute(
    command: Sequence[str], more: Mapping[str, str], mask: Iterable[int], channel: socket.socket
) -> NoReturn:
    """Become the command when the parent has sent its process ID, or reply why that fails.
    The command also inherits any other files that raftctl has inherited."""
    code = ExitCode.CANNOT_RUN
    try:
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
            signal.signal(number, signal.SIG_DFL)
        if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        # The parent may have been killed before prctl took effect.
        if channel.recv(20) == b"%d" % os.getppid():
            os.execvpe(command[0], [*command], {**os.environ, **more})  # noqa: S606
    except (OSError, ValueError) as error:
        code = ExitCode.NO_COMMAND if isinstance(error, FileNotFoundError) else code
        channel.send(str(getattr(error, "strerror", None) or error).encode())
    finally:
        os._exit(code)


def _wait(pid: int, reap: Callable[[], None]) -> int:
    """Forward signals until the process exits, and return its status as a shell reports it.

    The process is left as a zombie, so that its process ID cannot be reused."""
    options = os.WEXITED | os.WNOHANG | os.WNOWAIT
    while (ended := os.waitid(os.P_PID, pid, options)) is None:
        received = signal.sigwaitinfo(_PASSED_ON | {signal.SIGCHLD})
        # Keyboard signals come from the kernel, which has also delivered them to the command.
        is_from_process = received.si_code <= 0
        if received.si_signo == signal.SIGCHLD:
            reap()
        elif is_from_process:
            with suppress(OSError):
                os.kill(pid, received.si_signo)
    return ended.si_status if ended.si_code == os.CLD_EXITED else 128 + ended.si_status
