"""Keeps ordering cycles out of a set's drop-ins. systemd breaks a cycle by dropping an arbitrary
job, such as an unmount at shutdown. An upgrade runs this module with each elected unit's name."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import NamedTuple

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.provision.directives import AFTER, REQUIRES_MOUNTS_FOR, Directive, render
from raftd.ha.provision.own_files import OwnFiles, locked
from raftd.ha.systemd.unit import elected_name, ip_of, query, unescaped
from raftd.ha.systemd.unit_set import Graph


class Ordering(NamedTuple):
    """systemd starts the unit `earlier` before the unit `later`."""

    earlier: str
    later: str


def without_cycles(
    name: str, graph: Graph, drop_ins: Mapping[str, list[Directive]]
) -> dict[str, list[Directive]]:
    """Return the drop-ins of the set `name` without the directives that would close a cycle.
    `drop_ins` has the directives of each unit, and is not changed.

    Any unit can lose its ordering after an address, but only a helper that is meant to run early
    can lose its disk. If the disk of another unit would close a cycle, raise Failure. If systemd
    has already loaded that dependency, keep it instead."""
    waiting_directives = _waiting_directives(graph, name)
    # systemd forgets the After= of idle units, so the mounts, the addresses and the units that they
    # start must be loaded into the graph.
    graph.pulled(waiting_directives, through=waiting_directives)
    proposed = []
    for awaited, directive in waiting_directives.items():
        proposed += [Ordering(awaited, unit) for unit in drop_ins if directive in drop_ins[unit]]

    # The proposed orderings are accepted one at a time. The others are ignored even if systemd has
    # loaded them from existing files, so that a repeated command gets the same result.
    accepted: set[Ordering] = set()
    remaining = dict(drop_ins)
    for ordering in proposed:
        awaited, unit = ordering
        is_helper = unit != name and _is_meant_to_precede(graph, unit, awaited)
        # The new ordering closes a cycle if the unit already starts before the awaited one.
        chain = _chain(graph, unit, awaited, ignored=set(proposed), added=accepted)
        if not chain:
            accepted.add(ordering)
        elif is_helper or ip_of(awaited):
            omitted = waiting_directives[awaited]
            remaining[unit] = [directive for directive in remaining[unit] if directive != omitted]
        elif awaited not in graph[unit].after:
            refuse(
                f"{unit} cannot wait for its disk, because systemd starts {' before '.join(chain)}:"
                " remove one of these orderings with `systemctl edit --full`"
            )
    return remaining


def _waiting_directives(graph: Graph, name: str) -> dict[str, Directive]:
    """Map each mount and address that the unit `name` starts to the directive with which a unit
    waits for it. The mounts come first, so that they take precedence in `without_cycles`."""
    started = graph[name].pulls
    directives = {}
    for unit in started:
        if unit.endswith(".mount"):
            directives[unit] = Directive(REQUIRES_MOUNTS_FOR, f"/{unescaped(unit)}")
    for unit in started:
        if ip_of(unit):
            directives[unit] = Directive(AFTER, unit)
    return directives


def _is_meant_to_precede(graph: Graph, unit: str, awaited: str) -> bool:
    """Return whether `unit` has DefaultDependencies=no, or is ordered directly before `awaited`.
    Such a unit is designed to run before a mount, so it cannot need the mount's data."""
    return graph[unit].is_early or awaited in graph[unit].before


def _chain(
    graph: Graph, first: str, last: str, *, ignored: set[Ordering], added: set[Ordering]
) -> list[str]:
    """Return a shortest list of units from `first` to `last` in which each unit starts before the
    next one, or an empty list if there is none.

    The search follows systemd's orderings except the `ignored` ones, and all `added` orderings."""
    chain_to = {first: [first]}
    frontier = {first}
    while frontier and last not in chain_to:
        orderings = _orderings_from(graph, frontier) - ignored
        orderings |= added
        longer_chains = {}
        for earlier, later in sorted(orderings):
            if earlier in frontier and later not in chain_to:
                longer_chains[later] = [*chain_to[earlier], later]
        chain_to.update(longer_chains)
        frontier = set(longer_chains)
    return chain_to.get(last, [])


def _orderings_from(graph: Graph, names: set[str]) -> set[Ordering]:
    """Return the known orderings in which one of the units in `names` starts first."""
    graph.load(names)
    orderings = set()
    for earlier in names:
        for later in graph[earlier].before:
            orderings.add(Ordering(earlier, later))
    # A unit's Before= omits the idle units that systemd has forgotten, so also read their After=.
    for later, unit in graph.units.items():
        for earlier in names.intersection(unit.after):
            orderings.add(Ordering(earlier, later))
    return orderings


def repair(name: str, graph: Graph) -> None:
    """Remove the dependencies that cause ordering cycles from the unedited drop-ins of the existing
    set `name`, and print each change. No unit stops. Raises Failure."""
    own = OwnFiles(name)
    present = own.drop_ins()
    for unit, directives in without_cycles(name, graph, present).items():
        if directives == present[unit]:
            continue
        if directives:
            own.write(own.drop_in(unit), render(directives))
        else:
            own.delete(own.drop_in(unit))
        print(f"raftd: removed a dependency of {unit} that caused an ordering cycle")


if __name__ == "__main__":
    try:
        with locked():
            repair(elected_name(sys.argv[1]), Graph(query, {}))
    except Failure as failure:
        sys.exit(f"raftd: cannot check {sys.argv[1]} for ordering cycles: {failure}")
