"""`HolderHealth`: relates the health check to the starts and restarts of the set on the holder.

Only a start of the set begins a grace period. A new agent process continues the saved one, or
counts it from the time at which the units became active.
"""

from __future__ import annotations

from raftd.ha.agent.agent import Agent
from raftd.ha.agent.states import Event, Interrupt
from raftd.ha.base.wait import Wait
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
        """A failed check, while systemd has not reported whether the set is restarting."""
        is_pending = self.failure and not self._is_tolerated
        return f"{self.failure}, and its failover waits for systemd" if is_pending else ""

    def start_set(self, wait: Wait) -> None:
        """Start the set, and discard the results of the check that belong to an earlier run."""
        agent, runner, check = self._agent, self._agent.runner, self._agent.service_check
        was_running = agent.is_running
        if check is not None:
            was_restarted = check.has_passed and runner.active_at > check.state.probed_at
            if not was_running or (runner.is_up and was_restarted):
                check.reset()
        runner.start(wait)
        if check is not None and not was_running:
            check.reset(agent.host.now())

    def poll(self, *, is_new: bool) -> bool:
        """Run the check of a service, and return whether it lets the set count as running.

        `is_new` means that a unit has restarted. Raises Interrupt if a required check fails."""
        runner, check, self._is_tolerated = (self._agent.runner, self._agent.service_check, False)
        if check is None:
            return True
        if not check.state.began_at:
            if not any(each.state_with_job for each in runner.needed):
                check.reset(runner.active_at)
        elif check.has_passed and (is_new or runner.is_changing):
            check.reset(self._agent.host.now())
        if check.settings.required:
            self.stop_if_hung()
        self._is_tolerated = bool(check.failure)
        check.grace_s = self._agent.history.grace_s
        check.poll()
        if check.has_passed:
            self._agent.history.record_pass(is_local=True)
            self.was_steady |= check.state.passed_at >= check.state.began_at + STEADY_S
        return check.has_passed or self._is_tolerated

    def stop_if_hung(self) -> None:
        """Raise Interrupt if the check of a service has failed."""
        if self.failure:
            if (check := self._agent.service_check) and not check.has_passed:
                self._agent.host.log(f"<4>{self._agent.history.record_missed_grace()}")
            raise Interrupt(Event.HUNG, f"{self._agent.name} {self.failure}", self.failure)
