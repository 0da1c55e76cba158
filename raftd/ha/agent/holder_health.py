"""`HolderHealth`: relates the health check to the starts and restarts of the set on the holder.

Only a start of the set begins a grace period. A new agent process continues the saved one, or
counts it from the time at which the units became active.
"""

from __future__ import annotations

from raftd.ha.agent.agent import Agent
from raftd.ha.agent.states import Event, Interrupt
from raftd.ha.base.wait import Wait
from raftd.ha.local.check import Check
from raftd.workloads.services import FAILED_CHECK

STEADY_S = 60.0
"""A check that passes this long after a start ends a series of failures."""


class HolderHealth:
    """The health of the set during one period in which this host has the lock."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._is_tolerated = False
        """The set continues after the failure of `Agent.service_check`, which is not required."""
        self.was_steady = False
        """The check has passed at least STEADY_S after a start."""

    @property
    def is_ailing(self) -> bool:
        """Whether the check fails, and the set runs only for lack of a better host."""
        check = self._agent.service_check if self._is_tolerated else self._agent.standby_check
        return check is not None and bool(check.failure)

    @property
    def failure(self) -> str:
        """How the check of a service has failed, or an empty string."""
        check = self._agent.service_check
        return f"{FAILED_CHECK}{check.failure})" if check and check.failure else ""

    @property
    def pending_failure(self) -> str:
        """A failed check, while systemd has not reported whether the set is restarting.

        Failed probes do not count during a grace period, which `Check.reset` begins."""
        is_pending = self.failure and not self._is_tolerated
        return f"{self.failure}, and its failover waits for systemd" if is_pending else ""

    def start_set(self, wait: Wait) -> None:
        """Start the set, and discard the results of the check that belong to an earlier run."""
        runner = self._agent.runner
        check = self._agent.service_check
        was_running = self._agent.is_running
        if check is not None:
            # The units may have restarted while no agent process was watching them.
            was_restarted = check.has_passed and runner.active_at > check.state.probed_at
            if not was_running or (runner.is_up and was_restarted):
                check.reset()
        runner.start(wait)
        if check is not None and not was_running:
            check.reset(self._agent.host.now())

    def poll(self, *, has_changed: bool) -> bool:
        """Run the check of a service, and return whether it lets the set count as running.

        `has_changed` means that a unit was started or stopped since the last call. Raises Interrupt
        if a required check fails."""
        self._is_tolerated = False
        check = self._agent.service_check
        if check is None:
            return True
        self._begin_grace_if_due(check, has_changed=has_changed)
        if check.settings.required:
            self.stop_if_hung()
        self._is_tolerated = bool(check.failure)
        check.grace_s = self._agent.history.grace_s
        check.poll()
        if check.has_passed:
            self._agent.history.record_pass(is_local=True)
            if check.state.passed_at >= check.state.began_at + STEADY_S:
                self.was_steady = True
        return check.has_passed or self._is_tolerated

    def _begin_grace_if_due(self, check: Check, *, has_changed: bool) -> None:
        """Begin a grace period if the check has not run yet, or if the set is restarting.

        Failed probes do not count during a grace period, which `Check.reset` begins."""
        runner = self._agent.runner
        if not check.state.began_at:
            # While systemd is starting a unit, the time at which the set came up is not yet known.
            has_pending_job = any(unit.state_with_job for unit in runner.needed)
            if not has_pending_job:
                check.reset(runner.active_at)
        elif check.has_passed and (has_changed or runner.is_changing):
            # Without a pass since the last start, a restart does not extend the grace period.
            check.reset(self._agent.host.now())

    def stop_if_hung(self) -> None:
        """Raise Interrupt if the check of a service has failed."""
        if not self.failure:
            return
        agent = self._agent
        check = agent.service_check
        if check is not None and not check.has_passed:
            message = agent.history.record_missed_grace()
            agent.host.log(f"<4>{message}")
        raise Interrupt(Event.HUNG, f"{agent.name} {self.failure}", self.failure)
