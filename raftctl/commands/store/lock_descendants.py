"""`Descendants`: the processes that the command of `raftctl lock` has started, including daemons.

The methods read only the lists of children in /proc, which no hung file system can block.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from raftd.ha.base.subreaper import set_subreaper
from raftd.ha.systemd.processes import children_of, with_descendants


class Descendants:
    """Create this before the command starts, and then set `command` to its process ID."""

    def __init__(self) -> None:
        self.command = 0
        self._strangers = children_of(os.getpid())
        """Children that raftctl has inherited, such as `tee` after the redirection >(tee log)."""

    @contextmanager
    def adopted(self) -> Iterator[None]:
        """Adopt the command's orphans in this block."""
        set_subreaper(is_enabled=True)
        try:
            yield
        finally:
            set_subreaper(is_enabled=False)

    @contextmanager
    def reaped(self) -> Iterator[None]:
        """Reap the orphans that exit in this block. Call this in the main thread."""
        before = signal.signal(signal.SIGCHLD, lambda *_: self.reap())
        try:
            self.reap()
            yield
        finally:
            signal.signal(signal.SIGCHLD, before)

    def reap(self) -> None:
        """Reap the orphans that have exited. The command stays a zombie, so its ID stays valid."""
        for pid in self._children() - {self.command}:
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)

    def pids(self) -> set[int]:
        """Return the process IDs of all descendants, without that of the command itself."""
        return with_descendants(self._children()) - {self.command}

    def _children(self) -> set[int]:
        return children_of(os.getpid()) - self._strangers
