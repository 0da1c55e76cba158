"""`Isolation`: gives the lock up if this host cannot serve the set, and its node cannot write.

Such a host still renews its lease. It cannot tell the standbys about its failure, and its copy of
their statuses is outdated. The agent therefore has its node ask the other members directly
(raftd.node.sessions.handovers). A healthy set is never given up here.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.tenure_states import Claim

CONFIRMATIONS = 2
"""A standby must confirm this many successive requests. A single confirmation can be the result of
a quorum that has just returned, or of a check that is about to fail on all hosts."""
START_S = 5.0
"""A host that has the lock, but has not started the set within this time, cannot serve it."""
CANNOT_WRITE = "its node cannot write to the cluster"


class Isolation:
    """Belongs to one place in the queue."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._queue = agent.queue
        self._tenure = agent.tenure
        self._confirmations = 0

    def reset(self) -> None:
        """Forget the standbys' confirmations."""
        self._confirmations = 0

    def is_isolated(self) -> bool:
        """Return whether the local node fails to write, or to read the current state."""
        if self._queue.has_failed_write:
            return True
        try:
            self._queue.candidates(stale=False)
        except CallFailed:
            return True
        self.reset()
        return False

    def poll_standby(self, *, allow_drained: bool = True) -> str | None:
        """Ask the other members once. Return a standby if there are enough confirmations."""
        standby = None
        if not self._tenure.must_stop:
            with suppress(CallFailed):
                standby = self._queue.find_standby(self._tenure.lease, allow_drained=allow_drained)
        if standby is None:
            self.reset()
            self._agent.host.debug("keeping the lock: no standby confirms a takeover", "isolation")
            self._retry_write()
            return None
        self._confirmations += 1
        return standby if self._confirmations >= CONFIRMATIONS else None

    def _retry_write(self) -> None:
        """Make an empty write to find out whether writes work again. Not every failed write is
        repeated, so `has_failed_write` could otherwise stay set permanently."""
        if self._queue.has_failed_write and not self._tenure.must_stop:
            with suppress(CallFailed):
                self._queue.write()

    def release_old_claim(self) -> None:
        """Release the claim of a former lease through another member. Call this while the host
        cannot join the queue, as after a boot behind a firewall."""
        agent = self._agent
        if not agent.recorded.poll() or not agent.may_release_claim(agent.wait):
            return
        lease = agent.recorded.record.claim.lease
        # The call also revokes that lease, so the agent must not be about to resume it.
        if lease != self._tenure.lease or self._tenure.position.claim is Claim.ABANDONED:
            with suppress(CallFailed):
                self._queue.hand_over(lease, "")

    def release(self, reason: str) -> None:
        """After the set has stopped, release the lock through another member if this node cannot.
        If that fails too, the lease expires. A non-empty `reason` is recorded for the move."""
        agent = self._agent
        assert not self._tenure.may_be_running
        if not (self._queue.has_failed_write or self._confirmations):
            return
        # The other member also releases this host's claim.
        if agent.recorded.has_unreleased_claim and not agent.may_release_claim(agent.wait):
            return
        agent.notify()
        with suppress(CallFailed):
            while self._queue.hand_over(self._tenure.lease, reason) == "held":
                agent.host.report_status("keeping the lock: maintenance mode was requested")
                agent.publish_status(agent.queue_status)
                agent.wait()
                is_lost = self._tenure.renew() is not None
                if is_lost or agent.host.must_exit or not self.is_isolated():
                    return
