"""Follows what each agent of a unit has published, through the history of the agents' keys."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from raftctl.diagnosis.explain.history import KeyChange
from raftctl.diagnosis.explain.moves import lease_of
from raftd.quantities import duration_s
from raftd.workloads import agents, services
from raftd.workloads.keys import BOOTS, SERVICES, UNITS
from raftd.workloads.status import QueueStatus


class AgentKeys(NamedTuple):
    """The contents of one agent's queue key and report key, which share a lease."""

    node: str
    status: QueueStatus = QueueStatus.WAITS
    phase: str = ""
    check: str = ""
    passed_ms: int | None = None
    """When the last passing probe began, if the check fails and the agent has reported the time."""
    written_ms: int = 0
    """When the agent last wrote one of its keys."""
    ttl_ms: int = 0
    """The TTL in the agent's report, or 0."""
    is_isolated: bool = False
    """Another node has recorded the set's stop, because the agent's own node could not write."""
    boot: str = ""
    is_left_over: bool = False
    """The keys are outdated, because the host has rebooted or has queued with a new lease."""

    @property
    def fails_check(self) -> bool:
        return self.status is QueueStatus.AILING or self.check == agents.CHECK_FAILS

    @property
    def awaits_check(self) -> bool:
        """Whether the set is starting or running, and has a health check that does not pass."""
        has_not_passed = self.check in {agents.CHECK_PENDING, agents.CHECK_FAILS}
        return self.status is QueueStatus.AILING or (
            self.phase == agents.STARTING and has_not_passed
        )

    @property
    def serves(self) -> bool:
        """Whether the set is in service on this agent's host.

        The status stays RUNS during a restart and a stop. Agents of raftd 0.2 report no phase."""
        is_up = self.status.is_running or self.status is QueueStatus.HELD
        is_changing = self.phase in {agents.RESTARTING, agents.STOPPING}
        return is_up and not is_changing and not self.fails_check and not self.is_left_over


def apply_change(event: KeyChange, known: dict[str, AgentKeys]) -> None:
    """Update the `known` agents, which are indexed by their leases."""
    key = event.key
    lease = lease_of(event)
    agent = known.get(lease, AgentKeys(event.node))._replace(written_ms=event.time_ms)
    if key.startswith(SERVICES):
        _apply_move(services.decode(services.Move(), event.text), event.node, known)
    elif key.startswith(BOOTS):
        _apply_boot(key.removeprefix(BOOTS), event.text, known)
    elif event.is_deletion:
        known.pop(lease, None)
    elif key.startswith(UNITS):
        status = QueueStatus.of(event.text)
        if lease not in known:
            _apply_new_agent(agent.node, status, known)
        known[lease] = agent._replace(status=status)
    else:
        report = agents.decode(event.text)
        if report.check != agent.check:  # later reports repeat the age that the first one had
            age_ms = report.last_pass_ms if report.check == agents.CHECK_FAILS else 0
            agent = agent._replace(passed_ms=event.time_ms - age_ms if age_ms > 0 else None)
        with suppress(KeyError, ValueError):
            agent = agent._replace(ttl_ms=round(duration_s(report.values["ttl"]) * 1000))
        known[lease] = agent._replace(phase=report.phase, check=report.check, boot=report.boot)


def _apply_move(move: services.Move, writer: str, known: dict[str, AgentKeys]) -> None:
    for lease, agent in known.items():
        if move.node or agent.node != move.before:
            continue
        # This is the only sign of a service's failed check from an agent of raftd 0.4 or earlier.
        check = agents.CHECK_FAILS if move.reason.startswith(services.FAILED_CHECK) else agent.check
        known[lease] = agent._replace(check=check, is_isolated=writer != agent.node)


def _apply_boot(node: str, boot: str, known: dict[str, AgentKeys]) -> None:
    for lease, agent in known.items():
        if agent.node == node and boot and agent.boot not in {"", boot}:
            known[lease] = agent._replace(is_left_over=True)


def _apply_new_agent(node: str, status: QueueStatus, known: dict[str, AgentKeys]) -> None:
    if status.is_held or status is QueueStatus.PART:
        return  # A hold and another set's claim have leases of their own.
    for lease, agent in known.items():
        if agent.node == node and agent.status.is_running:
            known[lease] = agent._replace(is_left_over=True)
