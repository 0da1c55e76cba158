"""Finds the units of a set that systemd will not stop until the agent has exited.

systemd stops units in the reverse order of their start. Sockets, paths and mounts start before all
ordinary services, and so before the agent. When the host shuts down, their stop jobs wait for the
agent's, while the agent waits for them. To avoid this deadlock, the agent stops these units outside
systemd's order. It keeps the order among them, and waits for every unit that stops without its
help.
"""

from __future__ import annotations

from collections.abc import Collection

from raftd.ha.systemd.unit import AGENT
from raftd.ha.systemd.unit_set import Graph


def deadlocked(graph: Graph, members: Collection[str]) -> list[str]:
    """Return the deadlocked `members` that the agent must stop next. The agent has asked systemd to
    stop all of them.

    The result is empty as long as systemd can still stop one of the members without help."""
    pending = [name for name in members if graph[name].state_with_job]
    if any(graph[name].state_with_job == "deactivating" for name in pending):
        return []
    jobs = _StopJobs(graph, pending)
    if not all(jobs.waits_for_an_agent(name) for name in pending):
        return []
    return [name for name in pending if jobs.can_be_forced(name)]


class _StopJobs:
    """The order among systemd's stop jobs. `pending` are the set's members that still have a job.

    A unit's `before` lists the units that start after it. Its stop job waits for theirs."""

    def __init__(self, graph: Graph, pending: Collection[str]) -> None:
        self._graph = graph
        self._pending = pending
        self._waits_for_an_agent: dict[str, bool] = {}

    def can_be_forced(self, name: str) -> bool:
        """Return whether a member may be stopped outside systemd's order. Each unit for which it
        waits must be outside the set, and must itself be stuck behind an agent."""
        for awaited in self._awaited_by([name]):
            if awaited in self._pending or not self.waits_for_an_agent(awaited):
                return False
        return True

    def waits_for_an_agent(self, name: str) -> bool:
        """Return whether the unit is an agent, or its stop job waits for an agent's stop job,
        directly or through other units."""
        if name not in self._waits_for_an_agent:
            self._waits_for_an_agent[name] = self._reaches_an_agent(name) or name.startswith(AGENT)
        return self._waits_for_an_agent[name]

    def _reaches_an_agent(self, name: str) -> bool:
        """Follow the stop jobs for which a unit waits, and return whether one is an agent's."""
        seen = {name}
        to_follow = {name}
        while to_follow:
            # The agents come first, because a match saves querying systemd about all other units.
            agents = [unit for unit in self._ordered_after(to_follow) if AGENT in unit]
            if any(self._is_being_stopped(agent) for agent in sorted(agents)):
                return True
            to_follow = self._awaited_by(to_follow) - seen
            seen |= to_follow
        return False

    def _awaited_by(self, names: Collection[str]) -> set[str]:
        """Return the units for whose stop jobs one of these units waits directly."""
        later_units = self._ordered_after(names)
        self._graph.load(later_units)
        return {name for name in later_units if self._is_being_stopped(name)}

    def _ordered_after(self, names: Collection[str]) -> set[str]:
        """Return the units that start after one of these units, and therefore stop before it."""
        later_units: set[str] = set()
        for name in names:
            later_units.update(self._graph[name].before)
        return later_units

    def _is_being_stopped(self, name: str) -> bool:
        """Return whether a unit is a pending member, or has a job and has not stopped yet."""
        if name in self._pending:
            return True
        return self._graph[name].state_with_job not in {"", "inactive", "failed"}
