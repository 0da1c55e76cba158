"""Finds the units that a set requires, and the one that has prevented its start."""

from __future__ import annotations

from collections.abc import Collection

from raftd.ha.systemd.unit_set import Graph


def required(graph: Graph, names: Collection[str]) -> set[str]:
    """Return `names` and all units without which they cannot start."""
    needed = found = set(names)
    while found:
        near = {each for name in found for each in graph[name].requires} - needed
        near = {each for each in near if not each.endswith((".slice", "sysinit.target"))}
        graph.load(near)
        needed, found = needed | near, {each for each in near if not each.endswith(".target")}
    return needed


def unloadable(unit: str, load: str) -> str:
    """Describe a unit whose LoadState is not "loaded"."""
    words = {"masked": "is masked", "not-found": "is missing"}
    return f"{unit} {words.get(load, f'cannot be loaded ({load})')}"


def failed_dependency(graph: Graph, members: Collection[str]) -> str:
    """Describe the required unit that has prevented a start, or return an empty string."""
    outside = sorted(required(graph, members) - set(members))
    for name in outside:
        if graph[name].state == "failed":
            return f"its dependency {name} has failed"
    for name in outside:
        if graph[name].load != "loaded":
            return f"its dependency {unloadable(name, graph[name].load)}"
        if name.endswith(".device") and graph[name].has_ended:
            return f"its dependency {name} is missing"
    return ""
