"""`StandbyRecovery`: how a standby on which the set has failed becomes eligible again.

It offers itself while the holder is unhealthy. It forgets its failures when an administrator runs
`raftctl units reset-failed`, which overwrites the host's entry in the queue. It also forgets a
failed check whose cause seems to have been shared. All of this changes only the host's own status,
so agents of all releases still agree on which host should run the set.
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
from raftd.workloads.status import Status


class StandbyRecovery:
    """Call `poll` regularly while the host waits. It costs nothing unless the set has failed."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._poll_at = 0.0

    def poll(self, place: QueuePlace) -> None:
        agent, now = self._agent, self._agent.host.now()
        own, is_extended = agent.eligibility, agent.history.last.default_grace_s > GRACE_S
        if not (own.is_broken or own.is_backing_off(now) or is_extended) or now < self._poll_at:
            return
        self._poll_at = now + POLL_S
        with suppress(CallFailed):
            queue = agent.queue.candidates()
            # A stale read may lack this agent's own last write, so the reset is confirmed.
            if _was_reset(place, queue) and _was_reset(place, agent.queue.candidates(stale=False)):
                agent.host.log("an administrator reset the failure state of this host")
                agent.set_eligibility(Eligibility())
                place.set_state(Status.WAITS)
            elif any(each.lease == place.lease for each in queue[1:]):
                reports = agent.queue.reports()
                holder = reports.get(queue[0].lease, Report())
                if own.is_broken and now >= own.offers_at:
                    self._update_offer(queue[0], holder)
                self._follow_check(holder, [reports[e] for e in reports if e != place.lease])

    def _follow_check(self, holder: Report, others: list[Report]) -> None:
        """End an extended grace period, and forget a failure of the check that others shared."""
        agent, series = self._agent, self._agent.history.last.series
        if passes := holder.check == CHECK_PASSES:
            agent.history.record_pass(is_local=False)
        peers = [each for each in others if series and each.check_series == series]
        is_over = (passes and holder in peers) or (peers and agent.history.is_check_changed)
        if is_over and agent.eligibility.failure.startswith(FAILED_CHECK):
            how = "has changed" if agent.history.is_check_changed else "passes again"
            agent.host.log(f"eligible again: the health check failed on several hosts, and {how}")
            agent.set_eligibility(Eligibility())

    def _update_offer(self, holder: Candidate, report: Report) -> None:
        """Offer this host while the holder is unhealthy. During a move, the offer does not change,
        so that it lasts until the start."""
        agent, eligibility = self._agent, self._agent.eligibility
        if holder.status is Status.AILING or report.failure:
            if not eligibility.is_offered:
                agent.host.log(f"offering to retry {agent.name}: it is failing on {holder.node}")
            agent.set_offered(is_offered=True)
        elif holder.status is Status.RUNS or holder.status.is_held:
            agent.set_offered(is_offered=False)


def _was_reset(place: QueuePlace, queue: list[Candidate]) -> bool:
    is_failure = place.state != "" and place.status in {Status.BROKEN, Status.FAILED}
    return is_failure and any(c.lease == place.lease and c.status is Status.WAITS for c in queue)
