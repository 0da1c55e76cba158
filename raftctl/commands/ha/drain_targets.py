"""`choose` finds the standbys to which a drain should take a node's services.

The agents choose by the queue alone, so that no report can prevent a failover. A drain is planned,
and can therefore avoid an *unsuitable* standby: one that fails its preflight command, or lacks an
address or a mount of the set. It does so with an ordinary move request.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from raftctl.diagnosis.switchover_warnings import SwitchoverWarnings
from raftd.client.values import Put
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, node_calls, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.workloads import preferences, services
from raftd.workloads.condition import Service
from raftd.workloads.keys import DRAINED, MOVES, PREFERENCES
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus


class Route(NamedTuple):
    """What a drain does about unsuitable standbys. It is empty if no service has one."""

    node: str = ""
    is_drained: bool = False
    """Whether the node was drained before this command."""
    targets: Mapping[str, str] = {}
    """The suitable standby to request for each service that could otherwise go elsewhere."""
    doubtful: Sequence[tuple[str, str]] = ()
    """Each service that has no target, with each of its unsuitable standbys."""
    obstacles: Sequence[str] = ()
    """A sentence for each working service that has only unsuitable standbys."""


def choose(
    connection: NodeConnection,
    name: str | None,
    queues: Mapping[str, list[Candidate]],
    reports: SwitchoverWarnings,
) -> Route:
    """Return the route for a drain of the node `name`, or of the local node. Raises Failure."""
    faults_by_unit = {unit: _faults(unit, queue, reports) for unit, queue in queues.items()}
    if not any(faults_by_unit.values()):
        return Route()
    status = connection.do(node_calls.status())
    node = name or status.node
    ready = {member.name for member in status.members if not member.why_not_ready}
    drained = set(below(connection, DRAINED, stale=True))
    orders = below(connection, PREFERENCES, stale=True)
    sets = preferences.count_sets(queues, below(connection, MOVES, stale=True))
    targets = {}
    doubtful = []
    obstacles = []
    for unit, faults in sorted(faults_by_unit.items()):
        holder, *standbys = queues[unit]
        if not faults or holder.node != node or not holder.status.is_running:
            continue
        suitable = [each for each in standbys if each.node in ready and each.node not in faults]
        preference = preferences.decode(orders.get(unit, ""))
        order = preferences.spreading_order(preference, suitable, sets)
        best = services.choose(suitable, None, drained, order)
        if best is not None and best.status is QueueStatus.WAITS and best.node not in drained:
            targets[unit] = best.node
            sets[best.node] += 1
            continue
        doubtful += [(unit, standby) for standby in faults]
        by_lease = {each.lease: reports.report(unit, each.node) for each in queues[unit]}
        if Service(queues[unit], by_lease).works_only_on_holder(ready - faults.keys()):
            listed = ", and ".join(f"{standby} {fault}" for standby, fault in faults.items())
            obstacles.append(f"{unit} has no suitable standby, because {listed}")
    return Route(node, node in drained, targets, doubtful, obstacles)


def _faults(unit: str, queue: list[Candidate], reports: SwitchoverWarnings) -> dict[str, str]:
    """Return what is wrong with each unsuitable standby, as a phrase that follows its name."""
    holder = queue[0].node
    faults = {}
    for standby in queue[1:]:
        node = standby.node
        lost = reports.lost_ips(unit, holder, node) + reports.lost_mounts(unit, holder, node)
        if lost:
            faults[node] = f"lacks {', '.join(lost)}"
        elif standby.is_vetoed and (data := reports.report(unit, holder).local_data):
            faults[node] = f"lacks its data in {', '.join(data)}"
        elif reports.report(unit, node).preflight_failure:
            faults[node] = "fails the preflight command"
    return faults


def warn(route: Route, warnings: SwitchoverWarnings) -> None:
    """Warn about each failing preflight command that the drain cannot avoid."""
    for unit, standby in route.doubtful:
        warnings.warn_about_preflight(unit, standby)


@contextmanager
def moves_requested(connection: NodeConnection, route: Route) -> Iterator[None]:
    """Request the route's moves, unless an administrator has requested others.

    The block drains the node. The requests must come first, because an agent may see the drain
    immediately. If the drain fails, they are withdrawn."""
    requested = {}
    try:
        for unit, target in route.targets.items():
            request = Put(f"{MOVES}{unit}", target)
            if conditional.write_if_value(connection, None, request):
                requested[unit] = target
    except Failure:
        connection.close()  # A node can be drained without a quorum, so the drain continues.
    try:
        yield
    except Failure:
        for unit, target in requested.items():
            survey.withdraw_move(connection, unit, target)
        raise
