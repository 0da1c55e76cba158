"""`Log`: writes messages without waiting for journald, a terminal or a log file."""

from __future__ import annotations

import os
from contextlib import suppress

from raftd.ha.base.text import clean
from raftd.ha.base.worker import Worker

DEBUG_FLAG = "/run/raftd-ha.debug"
"""Debug logging is on while this file exists, or if RAFTD_LOG has the level debug or trace."""
_LEVELS = {"trace", "debug", "info", "warn", "warning", "error"}
_MAX_LINES, _MAX_DEBUG_LINES = 200, 100


class Log(Worker):
    """Writes lines to a file descriptor. Call `join` before the process exits."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        self._dropped = 0
        spec = os.environ.get("RAFTD_LOG") or "info"
        self._level = ",".join(each.strip() for each in spec.lower().split(",") if "=" not in each)
        """The general level in RAFTD_LOG. The levels of modules apply only to a node."""
        self._topics: dict[str, str] = {}

    def debug(self, line: str, topic: str = "") -> None:
        """Queue a line if debug logging is on, unless it repeats the last line of its `topic`."""
        if self._level not in _LEVELS:
            self._level = "info"
            self.write("<4>ignoring RAFTD_LOG, which has no valid level: set it to info or debug")
        if self._level not in {"debug", "trace"} and not os.access(DEBUG_FLAG, os.F_OK):
            self._topics.clear()
        elif not topic or line != self._topics.get(topic):
            self._topics[topic] = line
            self.write(f"<7>{clean(line)}", _MAX_DEBUG_LINES)

    def write(self, line: str, limit: int = _MAX_LINES) -> None:
        """Queue a line, or drop it if too many are waiting. The next line then reports the loss."""
        if self._dropped:
            line = f"<4>dropped {self._dropped} messages: the log was blocked\n{line}"
        self._dropped += 1
        if self.backlog < limit:
            with suppress(OSError):
                self.submit(lambda: self._write(f"{line}\n".encode(errors="backslashreplace")))
                self._dropped = 0

    def _write(self, data: bytes) -> None:
        with suppress(OSError):
            while data:
                data = data[os.write(self._descriptor, data) :]
