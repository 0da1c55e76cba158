"""`ContainedCommand`: a child process that leaves no process behind, and whose output is limited.

Killing a process group misses daemons, because they start a session of their own. The child is
therefore only a supervisor. It runs the work in a second process, and adopts all orphans below
itself, so that they can be found and killed.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from raftd.ha.base.subreaper import set_subreaper
from raftd.ha.local.command import Command
from raftd.ha.systemd.processes import with_descendants

_MAX_OUTPUT_BYTES = 1 << 20
"""Output is kept in memory, so anything beyond this size is discarded."""
_CHUNK_BYTES = 1 << 16
_KILL_ROUNDS = 10
_FLUSH_S = 1.0
"""How long the supervisor waits for the rest of the output after it has killed all writers."""
_SIGNAL_STATUS = 128
"""As in a shell, the status of a process that a signal has killed is this plus the signal."""


class ContainedCommand(Command):
    """Runs an administrator's command that could start a daemon by mistake, as `nginx` without `-t`
    does. Such a daemon would take the port of the real service."""

    def __init__(self, work: Callable[[], object]) -> None:
        super().__init__(partial(_supervise, work))

    def close(self) -> str:
        """Kill all of the command's processes, and return its output."""
        if not self.has_exited():
            # A stopped supervisor cannot exit, which would release the orphans to systemd.
            os.kill(self._pid, signal.SIGSTOP)
            _kill_descendants(self._pid)
        return super().close()


def _supervise(work: Callable[[], object]) -> None:
    """Run `work` in another process, kill what it leaves behind, and exit with its status."""
    set_subreaper(is_enabled=True)
    source, sink = os.pipe()
    worker = os.fork()
    if worker == 0:
        os.dup2(sink, 2)
        work()
        return  # `Command._fork` makes this second process exit.
    os.close(sink)
    copier = threading.Thread(target=_copy_output, args=(source,), daemon=True)
    copier.start()

    exited, wait_status = os.wait()
    while exited != worker:  # That was an orphan.
        exited, wait_status = os.wait()
    _kill_descendants(os.getpid())
    copier.join(_FLUSH_S)
    status = os.waitstatus_to_exitcode(wait_status)
    if status < 0:
        status = _SIGNAL_STATUS - status
    os._exit(status)


def _copy_output(source: int) -> None:
    """Copy the beginning of a pipe's contents to standard error, and discard the rest."""
    copied_bytes = 0
    while chunk := os.read(source, _CHUNK_BYTES):
        if copied_bytes < _MAX_OUTPUT_BYTES:
            copied_bytes += os.write(2, chunk)


def _kill_descendants(ancestor: int) -> None:
    """Kill all processes below `ancestor`, including those that are forked meanwhile."""
    handled = {ancestor}
    for _ in range(_KILL_ROUNDS):
        remaining = with_descendants({ancestor}) - handled
        if not remaining:
            return
        for pid in remaining:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        handled |= remaining
