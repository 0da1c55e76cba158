"""Finds the units that a set requires, and the one that has prevented its start."""

from __future__ import annotations

from collections.abc import Collection

from raftd.ha.systemd.unit_set import Graph

_ALWAYS_REQUIRED = (".slice", "sysinit.target")


def required(graph: Graph, names: Collection[str]) -> set[str]:
    """Return `names` and all units without which they cannot start, directly or indirectly.

    Slices and sysinit.target are omitted, because nearly every unit requires them. Any other
    required target is included, but its own requirements are not followed."""
    needed = set(names)
    to_follow = set(names)
    while to_follow:
        requirements: set[str] = set()
        for name in to_follow:
            requirements.update(graph[name].requires)
        new = {name for name in requirements - needed if not name.endswith(_ALWAYS_REQUIRED)}
        graph.load(new)
        needed |= new
        to_follow = {name for name in new if not name.endswith(".target")}
    return needed


def unloadable(unit: str, load: str) -> str:
    """Describe a unit whose LoadState, `load`, is not "loaded"."""
    if load == "masked":
        return f"{unit} is masked"
    if load == "not-found":
        return f"{unit} is missing"
    return f"{unit} cannot be loaded ({load})"


def failed_dependency(graph: Graph, members: Collection[str]) -> str:
    """Describe the required unit outside the set that has prevented a start, or return an empty
    string. A failed unit takes precedence over an unloadable unit or a missing device."""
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
