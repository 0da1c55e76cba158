"""`Log`: writes messages without waiting for journald, a terminal or a log file."""

from __future__ import annotations

import os
from contextlib import suppress

from raftd.ha.base.text import clean
from raftd.ha.base.worker import Worker

DEBUG_FLAG = "/run/raftd-ha.debug"
"""Debug logging is on while this file exists, or if RAFTD_LOG has the level debug or trace."""
_LEVELS = {"trace", "debug", "info", "warn", "warning", "error"}
_MAX_LINES = 200
_MAX_DEBUG_LINES = 100
"""This lower limit makes a blocked log drop debug lines first."""


class Log(Worker):
    """Writes lines to a file descriptor. Call `join` before the process exits."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        self._dropped = 0
        """The number of lines that were dropped since the last one was queued."""
        spec = os.environ.get("RAFTD_LOG") or "info"
        general_levels = [item.strip() for item in spec.lower().split(",") if "=" not in item]
        self._level = ",".join(general_levels)
        """The general level in RAFTD_LOG, which is invalid unless there is exactly one. The levels
        of modules, such as raft=debug, apply only to a node."""
        self._topics: dict[str, str] = {}
        """The last debug line of each topic."""

    def debug(self, line: str, topic: str = "") -> None:
        """Queue a line if debug logging is on, unless it repeats the last line of its `topic`."""
        if self._level not in _LEVELS:
            self._level = "info"
            self.write("<4>ignoring RAFTD_LOG, which has no valid level: set it to info or debug")
        is_on = self._level in {"debug", "trace"} or os.access(DEBUG_FLAG, os.F_OK)
        if not is_on:
            self._topics.clear()
        elif not topic or line != self._topics.get(topic):
            self._topics[topic] = line
            self.write(f"<7>{clean(line)}", _MAX_DEBUG_LINES)

    def write(self, line: str, limit: int = _MAX_LINES) -> None:
        """Queue a line, or drop it if too many are waiting. The next line then reports the loss."""
        if self._dropped:
            line = f"<4>dropped {self._dropped} messages: the log was blocked\n{line}"
        if self.backlog >= limit:
            self._dropped += 1
            return
        try:
            self.submit(lambda: self._write(f"{line}\n".encode(errors="backslashreplace")))
        except OSError:  # The thread cannot be started.
            self._dropped += 1
        else:
            self._dropped = 0

    def _write(self, data: bytes) -> None:
        with suppress(OSError):
            while data:
                written = os.write(self._descriptor, data)
                data = data[written:]
