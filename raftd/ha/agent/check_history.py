"""`CheckHistory`: what this host remembers after the health check has stopped a service.

Each start that never passed doubles the default grace period, so that a slow start completes.
Failures that follow each other, on any hosts, form a *series*. A series on several hosts suggests
a shared cause: see `StandbyRecovery`. Its ID is a revision, which the hosts put in their reports.
"""

from __future__ import annotations

import json
from contextlib import suppress
from shlex import quote
from typing import NamedTuple

from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue
from raftd.ha.local.files import Files
from raftd.ha.local.settings import GRACE_S, Settings
from raftd.workloads import agents, services, stored_json
from raftd.workloads.keys import SERVICES

MAX_GRACE_S = 900.0
"""The longest default grace period, which is the time that a start gets to pass the check."""


class Record(NamedTuple):
    """The history, which is saved as a JSON object with these fields."""

    default_grace_s: float = GRACE_S
    """The grace period of the next start, unless the settings specify one."""
    missed_grace: bool = False
    """The last start on this host never passed the check."""
    series: int = 0
    """The series of this host's last failure, or 0."""
    check: str = ""
    """The check's settings at that failure."""


class CheckHistory:
    def __init__(self, settings: Settings, queue: Queue, files: Files) -> None:
        self._check = settings.check
        self._queue = queue
        self._files = files
        grace_s = settings.check.grace_s if settings.check else GRACE_S
        is_configured = settings.pins_grace or grace_s != GRACE_S
        self._fixed_s = grace_s if is_configured else None
        """The grace period in the settings, which never doubles. None if the default applies."""
        self.last = stored_json.decode(Record(), files.state("history"))

    @property
    def grace_s(self) -> float:
        return self.last.default_grace_s if self._fixed_s is None else self._fixed_s

    @property
    def is_check_changed(self) -> bool:
        return self.last.check != json.dumps(self._check)

    def record_pass(self, *, is_local: bool) -> None:
        """Restore the default grace period, because the check has passed here or on the holder."""
        missed_grace = self.last.missed_grace and not is_local
        self._save(self.last._replace(default_grace_s=GRACE_S, missed_grace=missed_grace))

    def record_missed_grace(self) -> str:
        """Record a start that never passed, and return a message for the journal."""
        before_s = self.grace_s
        doubled_s = min(2 * self.last.default_grace_s, MAX_GRACE_S)
        self._save(self.last._replace(default_grace_s=doubled_s, missed_grace=True))
        return (
            f"health check did not pass within its grace of {before_s:g} s, and the next start on"
            f" this host gets {self.grace_s:g} s. {agents.grace_advice(quote(self._queue.unit))}"
        )

    def record_failure(self, *, was_steady: bool) -> None:
        """Begin a series, or continue the latest one. Call this before `Queue.record_stop`."""
        series = 0
        if self._check is not None and not self._check.exclusive:
            with suppress(CallFailed):
                series = self._find_series(was_steady=was_steady)
        self._save(self.last._replace(series=series, check=json.dumps(self._check)))

    def _find_series(self, *, was_steady: bool) -> int:
        """Return the ID of the series to which a new failure belongs. Raises CallFailed."""
        queue = self._queue
        item = queue.get(f"{SERVICES}{queue.unit}")
        last_move = services.decode(services.Move(), item.value if item else "")
        # A start that never passes the check is not recorded, so the move may lack its node.
        is_next_failure = not was_steady and last_move.node in {"", queue.node}
        if is_next_failure and last_move.reason.startswith(services.FAILED_CHECK):
            reports = queue.reports().values()
            latest_series = max((report.check_series for report in reports), default=0)
            if latest_series > 0:
                return latest_series
        return item.modified if item else 1

    def _save(self, record: Record) -> None:
        if record != self.last:
            self.last = record
            self._files.save_state("history", json.dumps(record._asdict()))
