"""Runs a child command while a lock is held.

The main thread waits for the command. A second thread listens to the daemon, and stops the command
in time if the lock is lost. That thread waits for nothing else: further threads lock the memory and
examine other processes.

The command inherits a file that it does not use. The flock(2) lock on this file tells
raftd and raftctl whether any process that inherited the file is still alive. A lost lock stops
these processes, and also all descendants of the command, which may have closed the file.
"""

from __future__ import annotations

import _thread
import fcntl
import os
import re
import signal
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress

from raftctl.child import is_starting, run
from raftctl.commands.store.lock_descendants import Descendants
from raftd.client import blocking
from raftd.client.leases import boot_time
from raftd.client.locks import AsyncLock
from raftd.errors import LeaseLost
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import KILL_S, TERM_S
from raftd.ha.base.plain_files import names_in, text_of
from raftd.memory_lock import lock_memory

_PAUSE_S = 0.1
_EXIT_TIMEOUT_S = 1.0
"""How long to wait for leftover processes before printing a message about them."""
_SHORT_S = 0.5
"""raftctl locks its memory only for a command that runs longer than this."""
_LOCKED = re.compile(r"^lock:.* FLOCK .* WRITE ", re.MULTILINE)


def run_locked(lock: AsyncLock, files: Sequence[int], command: Sequence[str]) -> int:
    """Run a command while `lock` is held, and return its exit status.

    `files` are the descriptors that the daemon sent with the lock; the first one is locked.

    Raises Failure if the command cannot be run or the lock was lost. In both cases no process needs
    the lock anymore. After any other exception, children of the command may still hold it.
    """
    file, probe = files
    os.set_inheritable(file, True)
    descendants = Descendants()
    guard = _Guard(lock, file, descendants)
    environment = {"RAFTD_LOCK_TOKEN": str(lock.token)}
    with descendants.adopted():
        try:
            status = run(command, environment, guard.watch, descendants.reap)
        except LeaseLost as error:
            message = f"{command[0]} was not started: the lock was lost: {error.reason}"
            raise Failure(message, ExitCode.LOCK_LOST) from error
        except Failure:
            guard.end()
            raise
        os.close(file)
        with descendants.reaped():
            _wait_for_others(probe, command[0], guard)
            reason = guard.reason
            while reason is not None and descendants.pids():
                time.sleep(_PAUSE_S)
        guard.end()
    if reason is not None:
        raise Failure(f"{command[0]} was stopped: {reason}", ExitCode.LOCK_LOST)
    return status


def _wait_for_others(probe: int, command: str, guard: _Guard) -> None:
    """Wait until all processes that inherited the lock from the command have exited."""
    end = time.monotonic() + _EXIT_TIMEOUT_S
    while time.monotonic() < end:
        with suppress(BlockingIOError):
            fcntl.flock(probe, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(_PAUSE_S)
    if guard.reason is None:
        message = f"{command} has exited, but processes that it started still hold the lock"
        with suppress(OSError):
            print(f"raftctl: {message}", file=sys.stderr)
    fcntl.flock(probe, fcntl.LOCK_EX)


class _Guard:
    """Stops the command if the lock is lost, and records why in `reason`."""

    def __init__(self, lock: AsyncLock, file: int, descendants: Descendants) -> None:
        self.reason: str | None = None
        self._lock = lock
        self._descendants = descendants
        self._path = os.readlink(f"/proc/self/fd/{file}")  # noqa: PTH115
        self._is_over = threading.Event()
        self._unexamined: deque[tuple[str, int]] = deque()
        """Process IDs, each with the signal to send if that process has inherited the lock."""
        self._examining: set[str] = set()

    def watch(self, pid: int, channel: socket.socket) -> None:
        """Guard a child that has not started the command yet. Raises LeaseLost."""
        self._descendants.command = pid
        blocking.run(self._lock.check())
        threading.Thread(target=self._guard, args=(channel,), daemon=True).start()
        with suppress(RuntimeError):  # too many threads
            _thread.start_new_thread(lambda: self._is_over.wait(_SHORT_S) or lock_memory(), ())

    def end(self) -> None:
        self._is_over.set()

    def _guard(self, channel: socket.socket) -> None:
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
                if is_starting(channel):  # it must never run, even if it would ignore SIGTERM
                    _kill(self._descendants.command, signal.SIGKILL)
                self._stop(min(until - KILL_S, boot_time() + TERM_S - KILL_S))

    def _stop(self, kill_at: float) -> None:
        self._send(signal.SIGTERM)
        while not self._is_over.is_set():
            if boot_time() >= kill_at:
                self._send(signal.SIGKILL)
            if self._unexamined:  # a new thread takes over from any thread that hangs
                try:
                    _thread.start_new_thread(self._signal_inheritors, ())
                except RuntimeError:  # too many threads: a risk of waiting is better than no signal
                    self._signal_inheritors()
            self._is_over.wait(_PAUSE_S)

    def _send(self, number: signal.Signals) -> None:
        """Signal the command and its descendants now, and queue the other processes for
        `_signal_inheritors`."""
        family = [self._descendants.command, *self._descendants.pids()]
        if not self._unexamined:
            skipped = {*map(str, family), str(os.getpid()), *self._examining}
            pids = filter(str.isdecimal, names_in("/proc"))
            self._unexamined += [(pid, number) for pid in pids if pid not in skipped]
        for pid in family:
            _kill(pid, number)

    def _signal_inheritors(self) -> None:
        """Signal the queued processes that inherited the lock and that this user may inspect."""
        with suppress(IndexError):  # the queue is empty
            while True:
                pid, number = self._unexamined.popleft()
                self._examining.add(pid)
                if any(self._is_locked(pid, file) for file in names_in(f"/proc/{pid}/fd")):
                    _kill(int(pid), number)
                self._examining.discard(pid)

    def _is_locked(self, pid: str, file: str) -> bool:
        """Return whether descriptor `file` of the process holds the lock (fdinfo in proc(5)).

        raftd has the same file open, but has not locked it."""
        with suppress(OSError):  # it has just been closed, for example
            path = os.readlink(f"/proc/{pid}/fd/{file}")  # noqa: PTH115
            if path.removesuffix(" (deleted)") == self._path:
                return _LOCKED.search(text_of(f"/proc/{pid}/fdinfo/{file}")) is not None
        return False


def _kill(pid: int, number: int) -> None:
    with suppress(OSError):
        os.kill(pid, number)
