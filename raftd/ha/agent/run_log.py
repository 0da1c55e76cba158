"""`RunLog`: writes this host's notes about its runs of the set (raftd.workloads.run_notes).

A note that cannot be written is kept until the node can write again, even if the lock is gone.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from typing import NamedTuple

from raftd.client.values import Put
from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.agent.tenure import Tenure
from raftd.ha.local.host import Host
from raftd.workloads import run_notes
from raftd.workloads.run_notes import RUN_NOTES, RunNote

MAX_PENDING = 10
"""Earlier notes are dropped if no write has succeeded."""


class _Pending(NamedTuple):
    """A note with times from `Host.now` instead of ages."""

    started_at: float
    reason: str
    added_at: float


class RunLog:
    def __init__(self, tenure: Tenure, queue: Queue, host: Host) -> None:
        self._tenure = tenure
        self._queue = queue
        self._host = host
        self._pending: deque[_Pending] = deque(maxlen=MAX_PENDING)

    def add(self, started_at: float, reason: str = "") -> None:
        """Note a run that began at `started_at`. With a `reason`, the run has just ended."""
        self._pending.append(_Pending(started_at, reason, self._host.now()))

    def flush(self) -> None:
        """Write the pending notes. After a failed write, wait until another write has succeeded, so
        that no note keeps the agent waiting for a node without a quorum."""
        place = self._tenure.place
        if place is None or self._queue.has_failed_write:
            return
        with suppress(CallFailed):
            while self._pending:
                value = run_notes.encode(self._with_ages(self._pending[0]))
                self._queue.write(Put(f"{RUN_NOTES}{self._queue.unit}", value, lease=place.lease))
                self._pending.popleft()

    def _with_ages(self, pending: _Pending) -> RunNote:
        now = self._host.now()
        start_age_ms = round((now - pending.started_at) * 1000)
        stop_age_ms = round((now - pending.added_at) * 1000) if pending.reason else 0
        return RunNote(start_age_ms, pending.reason, stop_age_ms)
