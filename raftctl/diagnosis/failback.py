"""Describes the failbacks that wait for a drained node, for `status` and `units`."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.survey import Survey
from raftd.workloads import preferences


def hints(unit: str, found: Survey) -> Iterator[str]:
    """Yield a sentence if a drain holds up the failback of the unit."""
    queue = found.units.get(unit, [])
    if node := preferences.drained_target(found.preference(unit), queue, found.drained):
        yield f"{unit} does not fail back until you run `raftctl undrain {node}`"


def all_hints(connection: NodeConnection) -> list[str]:
    """Return the hints for all units, or none if the caller cannot read the store."""
    try:
        found = Survey(connection)
    except Failure:
        return []
    return [hint for unit in sorted(found.units) for hint in hints(unit, found)]
