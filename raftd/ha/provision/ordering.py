"""Keeps ordering cycles out of a set's drop-ins. systemd breaks a cycle by dropping an arbitrary
job, such as an unmount at shutdown. An upgrade runs this module with each elected unit's name."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from itertools import product
from pathlib import Path

from raftd.ha.base.failure import Failure, refuse
from raftd.ha.provision.own_files import OwnFiles, locked
from raftd.ha.systemd.unit import elected_name, ip_of, query, unescaped
from raftd.ha.systemd.unit_set import Graph


def without_cycles(name: str, graph: Graph, files: Mapping[Path, str]) -> dict[Path, str]:
    """Return the files of the set `name` without the lines that would close a cycle. A unit that
    may need the data never loses its disk: raise Failure, unless that cycle already exists."""
    pulls, result = graph[name].pulls, dict(files)
    lines = {m: f"RequiresMountsFor=/{unescaped(m)}\n" for m in pulls if m.endswith(".mount")}
    lines |= {each: f"After={each}\n" for each in pulls if ip_of(each)}
    graph.pulled(lines, lines)  # systemd forgets the After= of idle units, so they must be queried
    paths = {(d, p.parent.stem): p for d, p in product(lines, files) if lines[d] in files[p]}
    applies = dict.fromkeys(paths, False)
    for (first, unit), path in paths.items():
        is_helper = unit != name and (graph[unit].is_early or first in graph[unit].before)
        if not (chain := _chain(graph, unit, first, applies)):
            applies[first, unit] = True
        elif is_helper or ip_of(first):
            result[path] = result[path].replace(lines[first], "").removesuffix("[Unit]\n")
        elif first not in graph[unit].after:
            refuse(
                f"{unit} cannot wait for its disk, because systemd starts {' before '.join(chain)}:"
                " remove one of these orderings with `systemctl edit --full`"
            )
    return result


def _chain(graph: Graph, first: str, last: str, own: Mapping[tuple[str, str], bool]) -> list[str]:
    """Return the units that order `first` before `last`, if any. `own` adds or hides orderings."""
    chains, found = {first: [first]}, {first}
    while found and last not in chains:
        graph.load(found)
        pairs = {(each, later) for each in found for later in graph[each].before} | {*own}
        pairs |= {(each, later) for later, unit in graph.units.items() for each in unit.after}
        new = {b: [*chains[a], b] for a, b in sorted(pairs) if a in found and own.get((a, b), True)}
        chains, found = new | chains, new.keys() - chains.keys()
    return chains.get(last, [])


def repair(name: str, graph: Graph) -> None:
    """Correct the unedited files of an existing set. No unit stops. Raises Failure."""
    present = (own := OwnFiles(name)).found()
    for path, body in sorted(without_cycles(name, graph, present).items() - present.items()):
        own.write(path, body) if body else own.delete(path)
        print(f"raftd: removed a dependency of {path.parent.stem} that caused an ordering cycle")


if __name__ == "__main__":
    try:
        with locked():
            repair(elected_name(sys.argv[1]), Graph(query, {}))
    except Failure as failure:
        sys.exit(f"raftd: cannot check {sys.argv[1]} for ordering cycles: {failure}")
