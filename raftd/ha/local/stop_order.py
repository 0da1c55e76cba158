"""Finds the units of a set that systemd will not stop until the agent has exited.

systemd stops units in the reverse order of their start. Sockets, paths and mounts start before all
ordinary services, and so before the agent. When the host shuts down, their stop jobs wait for the
agent's, while the agent waits for them. To avoid this deadlock, the agent stops these units outside
systemd's order. It keeps the order among them, and waits for every unit that stops without its
help.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cache

from raftd.ha.systemd.unit import AGENT
from raftd.ha.systemd.unit_set import Graph


def deadlocked(graph: Graph, members: Collection[str]) -> list[str]:
    """Return the deadlocked `members` that the agent must stop next. All are being stopped."""
    pending = [name for name in members if graph[name].state_with_job]

    def is_going_down(name: str) -> bool:
        return name in pending or graph[name].state_with_job not in {"", "inactive", "failed"}

    def waits_for(names: Collection[str]) -> set[str]:
        later = {each for name in names for each in graph[name].before}
        graph.load(later)
        return set(filter(is_going_down, later))

    @cache
    def waits_for_an_agent(name: str) -> bool:
        seen, found = {name}, {name}
        while found:
            agents = {each for unit in found for each in graph[unit].before if AGENT in each}
            if any(map(is_going_down, sorted(agents))):
                return True
            found = waits_for(found) - seen
            seen |= found
        return name.startswith(AGENT)

    def is_next(name: str) -> bool:
        return all(each not in pending and waits_for_an_agent(each) for each in waits_for([name]))

    if any(graph[name].state_with_job == "deactivating" for name in pending):
        return []
    return list(filter(is_next, pending)) if all(map(waits_for_an_agent, pending)) else []
