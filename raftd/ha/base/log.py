"""`Log`: writes messages without waiting for journald, a terminal or a log file."""

from __future__ import annotations

import os
from contextlib import suppress

from raftd.ha.base.worker import Worker

_MAX_LINES = 200


class Log(Worker):
    """Writes lines to a file descriptor. Call `join` before the process exits."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        self._dropped = 0

    def write(self, line: str) -> None:
        """Queue a line, or drop it if too many are waiting. The next line then reports the loss."""
        if self._dropped:
            line = f"<4>dropped {self._dropped} messages: the log was blocked\n{line}"
        self._dropped += 1
        if self.backlog < _MAX_LINES:
            with suppress(OSError):
                self.submit(lambda: self._write(f"{line}\n".encode(errors="backslashreplace")))
                self._dropped = 0

    def _write(self, data: bytes) -> None:
        with suppress(OSError):
            while data:
                data = data[os.write(self._descriptor, data) :]
