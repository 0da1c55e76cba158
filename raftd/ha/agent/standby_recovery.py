"""`StandbyRecovery`: how a standby on which the set has failed becomes eligible again.

It offers itself while the holder is unhealthy. It forgets its failures when an administrator runs
`raftctl units reset-failed`, which overwrites the host's entry in the queue. Both change only
the host's own status, so agents of all releases still agree on which host should run the set.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.agent import POLL_S, Agent
from raftd.ha.agent.eligibility import Eligibility
from raftd.ha.agent.lock import QueuePlace
from raftd.workloads import agents, keys
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status


class StandbyRecovery:
    """Call `poll` regularly while the host waits. It costs nothing unless the set has failed."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._poll_at = 0.0

    def poll(self, place: QueuePlace) -> None:
        agent, now = self._agent, self._agent.host.now()
        own = agent.eligibility
        if not (own.is_broken or own.is_backing_off(now)) or now < self._poll_at:
            return
        self._poll_at = now + POLL_S
        with suppress(CallFailed):
            queue = agent.queue.candidates()
            # A stale read may lack this agent's own last write, so the reset is confirmed.
            if _was_reset(place, queue) and _was_reset(place, agent.queue.candidates(stale=False)):
                agent.host.log("an administrator reset the failure state of this host")
                agent.set_eligibility(Eligibility())
                place.set_state(Status.WAITS)
            elif queue and own.is_broken and now >= own.offers_at:
                self._update_offer(queue[0])

    def _update_offer(self, holder: Candidate) -> None:
        """Offer this host while the holder is unhealthy. During a move, the offer does not change,
        so that it lasts until the start."""
        agent, eligibility = self._agent, self._agent.eligibility
        if holder.status is Status.AILING or self._reports_failure(holder):
            if not eligibility.is_offered:
                agent.host.log(f"offering to retry {agent.name}: it is failing on {holder.node}")
            agent.set_offered(is_offered=True)
        elif holder.status is Status.RUNS or holder.status.is_held:
            agent.set_offered(is_offered=False)

    def _reports_failure(self, holder: Candidate) -> bool:
        item = self._agent.queue.get(keys.report_of(self._agent.name, holder.lease))
        return item is not None and bool(agents.decode(item.value).failure)


def _was_reset(place: QueuePlace, queue: list[Candidate]) -> bool:
    is_failure = place.state != "" and place.status in {Status.BROKEN, Status.FAILED}
    return is_failure and any(c.lease == place.lease and c.status is Status.WAITS for c in queue)
