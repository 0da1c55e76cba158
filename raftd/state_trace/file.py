"""`TraceFile`: appends the state trace of a node to DIRECTORY/NAME.ndjson."""

from __future__ import annotations

import logging
import os
import time
from functools import partial
from pathlib import Path

import msgspec

from raftd.journal.background import WRITER
from raftd.state_trace.events import SAVED, LastEvents, TraceEvent, line

log = logging.getLogger("raftd.daemon")

VARIABLE = "RAFTD_STATE_TRACE"
"""An environment variable with a directory. If it is not empty, it replaces the setting."""
_LOOK_BACK_BYTES = 1 << 20


class CannotTrace(Exception):
    """The file cannot be written; the message says which, and why."""


class _Line(msgspec.Struct):
    event: TraceEvent


class TraceFile:
    """A `Sink` that writes to a file. If that fails, it logs a warning and ends the trace."""

    def __init__(self, directory: Path, name: str) -> None:
        """Open the trace of the node `name` for appending. Raises CannotTrace."""
        self._path = directory / f"{name}.ndjson"
        try:
            directory.mkdir(parents=True, exist_ok=True)
            self._last_events = _last_events(self._path)
            self._file = self._path.open("ab", buffering=0)
        except OSError as error:
            raise CannotTrace(
                f"state_trace: cannot write {self._path} ({error.strerror}); choose a"
                " directory that the node can write to, or turn tracing off"
            ) from error
        self._time = 0
        self._failed = False

    def write(self, event: TraceEvent) -> None:
        if self._failed:
            return
        self._time = max(self._time + 1, time.time_ns())
        data = line(event, self._time)
        if not WRITER.is_needed(is_file=True):
            self._append(data)
        elif not WRITER.add(partial(self._append, data)):
            self._end("the disk is too slow")

    def _append(self, data: bytes) -> None:
        if self._failed:
            return
        try:
            complete = self._file.write(data) == len(data)
        except OSError as error:
            self._end(os.strerror(error.errno or 0))
        else:
            if not complete:
                self._end("no space")

    def last_events(self, node: str) -> LastEvents | None:
        return self._last_events

    def close(self) -> None:
        self._file.close()

    def _end(self, why: str) -> None:
        self._failed = True
        log.warning("stopped writing the state trace %s: %s", self._path, why)


def _last_events(path: Path) -> LastEvents | None:
    """Read the node's last saved state and newest event from the end of the file, if any."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - _LOOK_BACK_BYTES))
            lines = file.read(_LOOK_BACK_BYTES).splitlines()
    except FileNotFoundError:
        return None
    decoder = msgspec.json.Decoder(_Line)
    newest = None
    for each in reversed(lines):
        try:
            event = decoder.decode(each).event
        except msgspec.DecodeError:
            continue  # truncated when the process was killed
        newest = newest or event
        if event.name in SAVED:
            return LastEvents(event, newest)
    return None
