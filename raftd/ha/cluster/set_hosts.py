"""Reads and changes the records of the hosts that have a set: see raftd.workloads.host_records.

All functions raise Failure.
"""

from __future__ import annotations

from raftd.client.values import Delete
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.systemd.unit import ip_of
from raftd.reports import ClusterStatus
from raftd.workloads import host_records
from raftd.workloads.keys import SETS, hosts_of


def read(connection: NodeConnection) -> dict[str, set[str]]:
    """Return the nodes of each unit, including former members."""
    return host_records.set_hosts(below(connection, SETS))


def members(connection: NodeConnection, status: ClusterStatus, unit: str) -> set[str]:
    """Return the current members that are recorded as hosts of the unit."""
    return {node for node in read(connection).get(unit, ()) if status.member(node)}


def unit_named(connection: NodeConnection, word: str, node: str) -> str | None:
    """Return the unit that the user means, if `node` is recorded as one of its hosts."""
    units = sorted(unit for unit, nodes in read(connection).items() if node in nodes)
    ip = survey.ip_in(word)
    for unit in units:
        if unit in {word, f"{word}.service", f"{word}.target"} or (ip and ip_of(unit) == ip):
            return unit
    if not units:
        return None
    try:
        unit = survey.unit_named(connection, word)
    except Failure as failure:
        if failure.code != ExitCode.NOT_FOUND:
            raise
        return None
    return unit if unit in units else None


def delete(connection: NodeConnection, unit: str, node: str) -> None:
    if node in below(connection, hosts_of(unit)):
        conditional.write(connection, {}, Delete(hosts_of(unit) + node))
