"""Persists a node's events in its data directory.

A thread writes them, and nothing waits for it. If it fails, the node keeps running.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from raftd.boot_id import compact_boot_id
from raftd.daemon.fatal import cause_of
from raftd.node.events.file import MAX_EVENTS, EventFile, Numbered
from raftd.node.node import Node
from raftd.reports import RecordedEvent
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler

log = logging.getLogger("raftd.storage")


class Recording:
    """Writes a node's events to its event file. Get one from `recording`, then call `start`."""

    def __init__(self) -> None:
        self._unsaved: deque[Numbered] = deque(maxlen=MAX_EVENTS)
        self._next = 0
        self._is_writing = self._has_warned = False
        self._node: Node | None = None

    def start(self, node: Node) -> None:
        disk = node.core.disk
        recorder = node.recorder
        owner = disk.identity.cluster_id + disk.identity.node_id
        self._file = EventFile(disk.path / "events", owner)
        self._scheduler: Scheduler = node.core.scheduler
        self._node = node
        try:
            for number, event in self._file.read():
                recorder.events.append(event)
                self._next = number + 1
        except OSError as error:
            self._warn(error)
        recorder.on_event = self._add
        recorder.started(_boot_id())

    def finish(self, failure: BaseException | None) -> None:
        """Write the remaining events, after the scheduler has stopped."""
        if self._node is None:
            return
        self._is_writing = True
        while isinstance(failure, BaseExceptionGroup):
            failure = failure.exceptions[0]
        if failure is not None:
            self._node.recorder.failed(str(failure) or type(failure).__name__)
        with suppress(OSError):
            self._file.write(self._unsaved)

    def _add(self, event: RecordedEvent) -> None:
        self._unsaved.append((self._next, event))
        self._next += 1
        self._write()

    def _write(self) -> None:
        if self._is_writing or not self._unsaved:
            return
        self._is_writing = True
        end = self._next

        def written(result: Future[None]) -> None:
            self._is_writing = False
            if result.error is not None:
                self._warn(result.error)  # the next event tries again
                return
            while self._unsaved and self._unsaved[0][0] < end:
                self._unsaved.popleft()
            self._write()

        self._scheduler.in_thread(self._file.write, tuple(self._unsaved)).when_done(written)

    def _warn(self, error: BaseException) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "cannot use %s, so `raftctl explain` may miss events after a restart: %s",
                self._file.path,
                error,
            )


@contextmanager
def recording() -> Iterator[Recording]:
    """Yield a `Recording`. On exit, record the exception, if any, and write the unsaved events."""
    kept = Recording()
    failure = None
    try:
        yield kept
    except Exception as error:
        failure = cause_of(error)
        raise
    finally:
        kept.finish(failure)


def _boot_id() -> str:
    """Return the host's boot ID. The systemd unit hides /proc/sys, and sets BOOT_ID instead."""
    boot_id = os.environ.get("BOOT_ID") or compact_boot_id()
    return "".join(char for char in boot_id if char in "0123456789abcdef")[:32]
