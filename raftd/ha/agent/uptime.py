"""`Uptime`: when the set came into service on this host, and when it went out of service.

The agent can notice a stop late, and may be unable to write for a long time, so the time of a write
does not date an outage. The next report that is written therefore carries the age of each
observation. raftctl.diagnosis.explain.runs reads these ages.
"""

from __future__ import annotations

from raftd.ha.agent.tenure import Tenure
from raftd.ha.local.check import Check
from raftd.ha.local.host import Host
from raftd.workloads.agents import Gap, Report

MAX_GAPS = 10
"""The most suspensions in one report. Earlier ones are dropped if no write has succeeded."""


class Uptime:
    """The set's last run, as seen by this process. Times are from `Host.now`, or 0 if unknown."""

    def __init__(self, host: Host, tenure: Tenure) -> None:
        self._host = host
        self._tenure = tenure
        self._is_up = False
        self._started_at = 0.0
        """When the run began. 0 once that has been reported."""
        self._stopped_at = 0.0
        """When the last completed run had certainly ended. 0 once that has been reported, which may
        be after the next run has begun."""
        self._up_before_stop_at = 0.0
        """The last time at which the set was up before `_stopped_at`."""
        self._last_up_at = 0.0
        self._failed_at = 0.0
        """When the first of the current series of failed probes began."""
        self._deadline = 0.0
        self._renewed_at = 0.0
        """The last time at which the set was up before the lease got `_deadline`."""
        self._suspended_at = 0.0
        """When the addresses were withdrawn, if the set is suspended."""
        self.gaps: list[Gap] = []
        """The suspensions that have ended, and have not been reported."""

    def saw_up(self, time: float, check: Check | None) -> None:
        """Record that all units were up at `time`. `check` is the health check, if it runs."""
        if check is not None and check.failure:
            self.saw_down(check)
            return
        if not self._is_up:
            self._is_up = True
            self._started_at = time
            self._last_up_at = time
            self._failed_at = 0.0
        if check is not None and check.state.failures:
            self._note_failed_probe(check)
            return
        if self._tenure.until != self._deadline:
            self._deadline = self._tenure.until
            self._renewed_at = self._last_up_at
        self._last_up_at = time
        self._failed_at = 0.0

    def saw_down(self, check: Check | None) -> None:
        """Record that the set is stopping, has stopped, or fails its health check."""
        suspended_at = self._suspended_at
        self._suspended_at = 0.0
        if not self._is_up:
            return
        self._is_up = False
        if check is not None and check.state.failures:
            self._note_failed_probe(check)
        if not self._tenure.is_fresh:
            # A host that has lost contact with the cluster may have lost its clients as well.
            self._last_up_at = min(self._last_up_at, self._renewed_at)
        self._up_before_stop_at = self._last_up_at
        self._stopped_at = self._failed_at or suspended_at or self._host.now()

    def saw_suspension(self) -> None:
        """Record that the addresses were withdrawn. `saw_down` or `saw_resumption` must follow."""
        self._suspended_at = self._tenure.until

    def saw_resumption(self) -> None:
        now = self._host.now()
        if self._is_up:
            # The host may have lost its clients when it lost contact with the cluster.
            last_up_at = min(self._last_up_at, self._renewed_at)
            times_ms = (round(time * 1000) for time in (last_up_at, self._suspended_at, now))
            self.gaps = [*self.gaps, Gap(*times_ms)][-MAX_GAPS:]
            self._last_up_at = now
        self._suspended_at = 0.0

    def _note_failed_probe(self, check: Check) -> None:
        self._last_up_at = min(self._last_up_at, check.state.passed_at)
        self._failed_at = self._failed_at or check.state.probed_at

    def add_to(self, report: Report) -> Report:
        """Return the report with the ages of the observations that have not been reported."""
        return report._replace(
            start_age_ms=self._age_ms(self._started_at),
            last_up_age_ms=self._age_ms(self._up_before_stop_at) if self._stopped_at else 0,
            stop_age_ms=self._age_ms(self._stopped_at),
            gaps=tuple(self.gaps),
            clock_ms=round(self._host.now() * 1000) if self.gaps else 0,
        )

    def mark_reported(self) -> None:
        self._started_at = 0.0
        self._stopped_at = 0.0
        self.gaps = []

    def _age_ms(self, time: float) -> int:
        if not time:
            return 0
        return max(1, round((self._host.now() - time) * 1000))
