"""`StandbyRecovery`: how a standby on which the set has failed becomes eligible again.

It offers itself while the holder is unhealthy. It forgets its failures when an administrator runs
`raftctl units reset-failed`, which overwrites the host's entry in the queue. It also forgets a
failed check whose cause seems to have been shared. All of this changes only the host's own status,
so all agents still agree on which host should run the set.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.eligibility import Eligibility
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.local.settings import GRACE_S
from raftd.workloads.agents import CHECK_PASSES, Report
from raftd.workloads.services import FAILED_CHECK, Candidate
from raftd.workloads.status import QueueStatus


class StandbyRecovery:
    """Call `poll` regularly while the host waits. It costs nothing unless the set has failed."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._poll_at = 0.0

    def poll(self, place: QueuePlace) -> None:
        agent = self._agent
        now = agent.host.now()
        eligibility = agent.eligibility
        has_extended_grace = agent.history.last.default_grace_s > GRACE_S
        has_failed = eligibility.is_broken or eligibility.is_backing_off(now) or has_extended_grace
        if not has_failed or now < self._poll_at:
            return
        self._poll_at = now + POLL_S
        with suppress(CallFailed):
            self._recover(place, now)

    def _recover(self, place: QueuePlace, now: float) -> None:
        """Follow a reset by an administrator, or else the holder's health. Raises CallFailed."""
        agent = self._agent
        if agent.follow_reset():
            return

        candidates = agent.queue.candidates()
        is_standby = any(standby.lease == place.lease for standby in candidates[1:])
        if not is_standby:
            return
        holder = candidates[0]
        reports = agent.queue.reports()
        holder_report = reports.get(holder.lease, Report())
        if agent.eligibility.is_broken and now >= agent.eligibility.offers_at:
            self._update_offer(holder, holder_report)
        other_reports = [report for lease, report in reports.items() if lease != place.lease]
        self._follow_check(holder_report, other_reports)

    def _follow_check(self, holder: Report, others: list[Report]) -> None:
        """End an extended grace period, and forget a failure of the check that others shared."""
        agent = self._agent
        series = agent.history.last.series
        passes_on_holder = holder.check == CHECK_PASSES
        if passes_on_holder:
            agent.history.record_pass(is_local=False)

        if not series or not agent.eligibility.failure.startswith(FAILED_CHECK):
            return
        fellow_failures = [report for report in others if report.check_series == series]
        if not fellow_failures:
            return
        # A pass shows that the shared cause is gone only if the check had failed on that host, too.
        if agent.history.is_check_changed:
            how = "has changed"
        elif passes_on_holder and holder in fellow_failures:
            how = "passes again"
        else:
            return
        agent.host.log(f"eligible again: the health check failed on several hosts, and {how}")
        agent.set_eligibility(Eligibility())

    def _update_offer(self, holder: Candidate, report: Report) -> None:
        """Offer this host while the holder is unhealthy. During a move, the offer does not change,
        so that it lasts until the start."""
        agent = self._agent
        if holder.status is QueueStatus.AILING or report.failure:
            if not agent.eligibility.is_offered:
                agent.host.log(f"offering to retry {agent.name}: it is failing on {holder.node}")
            agent.set_offered(is_offered=True)
        elif holder.status is QueueStatus.RUNS or holder.status.is_held:
            agent.set_offered(is_offered=False)
