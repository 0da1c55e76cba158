"""Runs a child command while a lock is held.

The main thread waits for the command. A second thread listens to the daemon, and stops the command
in time if the lock is lost.

The command inherits a file that it does not use. The flock(2) lock on this file tells
raftd and raftctl whether any process that inherited the file is still alive.
"""

from __future__ import annotations

import fcntl
import os
import re
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from raftctl.child import run
from raftd.client import blocking
from raftd.client.leases import boot_time
from raftd.client.locks import AsyncLock
from raftd.errors import LeaseLost
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import KILL_S, TERM_S

_PAUSE_S = 0.1
_PATIENCE_S = 1.0
"""How long to wait for leftover processes before printing a message about them."""
_LOCKED = re.compile(r"^lock:.* FLOCK .* WRITE ", re.MULTILINE)


def run_locked(lock: AsyncLock, files: Sequence[int], command: Sequence[str]) -> int:
    """Run a command while `lock` is held, and return its exit status.

    `files` are the descriptors that the daemon sent with the lock; the first one is locked.

    Raises Failure if the command cannot be run or the lock was lost. In both cases no process needs
    the lock anymore. After any other exception, children of the command may still hold it.
    """
    file, probe = files
    os.set_inheritable(file, True)
    guard = _Guard(lock, file)
    status = run(command, {"RAFTD_LOCK_TOKEN": str(lock.token)}, guard.watch)
    os.close(file)
    _wait_for_others(probe, command[0])
    guard.end()
    if guard.reason is not None:
        raise Failure(f"{command[0]} was stopped: {guard.reason}", ExitCode.LOCK_LOST)
    return status


def _wait_for_others(probe: int, command: str) -> None:
    """Wait until all processes that inherited the lock from the command have exited."""
    end = time.monotonic() + _PATIENCE_S
    while time.monotonic() < end:
        with suppress(BlockingIOError):
            fcntl.flock(probe, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(_PAUSE_S)
    message = f"{command} has exited, but processes that it started still hold the lock"
    with suppress(OSError):
        print(f"raftctl: {message}", file=sys.stderr)
    fcntl.flock(probe, fcntl.LOCK_EX)


class _Guard:
    """Stops the command if the lock is lost, and records why in `reason`."""

    def __init__(self, lock: AsyncLock, file: int) -> None:
        self.reason: str | None = None
        self._lock = lock
        self._pid = 0
        self._path = os.readlink(f"/proc/self/fd/{file}")  # noqa: PTH115
        self._is_over = threading.Event()

    def watch(self, pid: int) -> None:
        self._pid = pid
        threading.Thread(target=self._guard, daemon=True).start()

    def end(self) -> None:
        self._is_over.set()

    def _guard(self) -> None:
        until = self._lock.until
        reason = "internal error in raftctl"
        try:
            while not self._is_over.is_set():
                blocking.run(self._lock.wait(1.0))
                until = self._lock.until
        except LeaseLost as error:
            reason = f"the lock was lost: {error.reason}"
        except OSError:
            if not self._is_over.is_set():  # otherwise the main thread has closed the connection
                raise
        finally:
            if not self._is_over.is_set():
                self.reason = reason
                self._stop(min(until - KILL_S, boot_time() + TERM_S - KILL_S))

    def _stop(self, kill_at: float) -> None:
        self._send(signal.SIGTERM)
        while not self._is_over.is_set():
            if boot_time() >= kill_at:
                self._send(signal.SIGKILL)
            self._is_over.wait(_PAUSE_S)

    def _send(self, number: signal.Signals) -> None:
        for pid in (self._pid, *self._heirs()):
            with suppress(OSError):
                os.kill(pid, number)

    def _heirs(self) -> Iterator[int]:
        """Yield the other processes that inherited the lock and that this user may inspect."""
        for name in os.listdir("/proc"):  # noqa: PTH208 - names are all we want
            if name.isdecimal() and int(name) not in {self._pid, os.getpid()}:
                with suppress(OSError):
                    if any(self._is_locked(name, file) for file in os.listdir(f"/proc/{name}/fd")):  # noqa: PTH208
                        yield int(name)

    def _is_locked(self, pid: str, file: str) -> bool:
        """Return whether descriptor `file` of the process holds the lock (fdinfo in proc(5)).

        raftd has the same file open, but has not locked it."""
        with suppress(FileNotFoundError):  # it has just been closed
            path = os.readlink(f"/proc/{pid}/fd/{file}")  # noqa: PTH115
            if path.removesuffix(" (deleted)") == self._path:
                return _LOCKED.search(Path(f"/proc/{pid}/fdinfo/{file}").read_text()) is not None
        return False
