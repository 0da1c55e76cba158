"""`Suspension`: keeps the lock of a set of addresses through a short outage.

At its deadline, such a set is not stopped. Its addresses are withdrawn, but their units keep
running and the agent keeps its session. If the lease still has its locks when the outage ends, the
addresses return immediately, and clients keep their connections. raftd.api.leases.confirmation
describes the proof that this requires.

A suspended lease that is renewed keeps the lock from the standbys. The agent therefore abandons it
unless the proof follows promptly, and also if the outages keep recurring.

A service cannot resume in this way. An address disappears and returns within milliseconds, whereas
a service has already been stopped when a late renewal arrives.
"""

from __future__ import annotations

import math

from raftd.errors import CallFailed, LeaseLost
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.tenure import STEP_S, Loss
from raftd.ha.local.notifications import START, STOP
from raftd.workloads.services import SUSPENSION_S

CONFIRM_S = 1.0
"""The time that the node has to confirm the locks, once a majority of the voters responds again."""
MAX_SUSPENSIONS = 2
WINDOW_S = 20.0
"""The lease is abandoned at its third suspension within this time."""


class Suspension:
    """Belongs to one period in which this host has the lock."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._host = agent.host
        self._tenure = agent.tenure
        self._recent: list[float] = []
        """When each suspension of the last WINDOW_S began."""

    def wait(self, loss: Loss) -> Loss | None:
        """Withdraw the addresses, and wait until the suspension ends. Return None if the set has
        resumed, and otherwise why it must be stopped."""
        agent = self._agent
        began = self._tenure.until
        agent.uptime.saw_suspension()
        self._recent = [time for time in self._recent if time > began - WINDOW_S]
        self._recent.append(began)
        if len(self._recent) > MAX_SUSPENSIONS:
            reason = f"{loss.reason}, {len(self._recent)} times within {WINDOW_S:g} s"
            return loss._replace(reason=reason)

        self._host.report_status(f"suspending {agent.name}: {loss.reason}")
        agent.notifications.add(STOP, agent.queue.node)
        if agent.service_check is not None:
            agent.service_check.close()  # It probes a withdrawn address, so it has to pause.
        if (final_loss := self._await_locks(loss)) is not None:
            return final_loss
        gap_s = self._host.now() - began
        self._host.report_status(f"resumed {agent.name} after {gap_s:.2f} s: it still has the lock")
        agent.uptime.saw_resumption()
        self._tenure.pause()  # The commands must not run before the addresses are back.
        agent.notifications.add(START, agent.queue.node)
        return None

    def _await_locks(self, loss: Loss) -> Loss | None:
        """Run the commands and watch the session. Return like `wait`."""
        agent = self._agent
        tenure = self._tenure
        abandon_at = tenure.until + SUSPENSION_S
        confirm_by = math.inf
        failure = ""
        while self._host.now() < min(abandon_at, confirm_by) and self._may_stay_suspended():
            current_loss = tenure.renew()
            if not tenure.is_suspended:
                return current_loss
            if tenure.is_renewed:
                confirm_by = min(confirm_by, self._host.now() + CONFIRM_S)
                try:
                    self._resume(confirm_by)
                except LeaseLost as lost:
                    return loss._replace(reason=lost.reason)
                except CallFailed as error:
                    # A later call has only the rest of the time, so its error says less.
                    failure = failure or f"cannot confirm it after an outage: {error}"
                else:
                    return None
            agent.poll_commands()
            tenure.feed()
            tenure.sleep(min(STEP_S, tenure.margins.tick_s))
        return loss._replace(reason=failure or loss.reason)

    def _may_stay_suspended(self) -> bool:
        """Remove the addresses, and return whether nothing else requires a stop. The removal is
        repeated, because a delayed address process may have added its address once more."""
        agent = self._agent
        if not agent.withdraw_addresses() or self._host.must_exit:
            return False
        if not agent.runner.is_unchanged:  # An address whose process has exited would not return.
            return False
        # The set may have gained a service, which must not keep running without the lock.
        return not agent.runner.poll_changes()

    def _resume(self, confirm_by: float) -> None:
        """Have the node confirm all locks of the set, and advance the deadline. Raises CallFailed,
        in particular LeaseLost."""
        agent = self._agent
        place = self._tenure.place
        assert place is not None
        timeout_s = max(0.0, confirm_by - self._host.now())
        until = agent.queue.confirm_locks(place, agent.runner.other_locks, timeout_s)
        self._tenure.resume(until)
