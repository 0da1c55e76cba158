"""`Survey`: tells other raftctl commands which hosts run units, and which would run them next."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from ipaddress import ip_interface
from shlex import quote
from typing import TypeVar

from raftd.client.values import Compare, Delete
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional, lease_calls, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below, revisions
from raftd.ha.systemd.unit import elected_name, ip_of
from raftd.workloads import agents, preferences, services, set_records, stops
from raftd.workloads.keys import (
    AGENTS,
    DRAINED,
    HOLDERS,
    MOVES,
    PREFERENCES,
    SERVICES,
    SETS,
    STOPS,
    UNITS,
    hosts_of,
    place_of,
    report_of,
)
from raftd.workloads.preferences import Preference
from raftd.workloads.services import Candidate, agent_of
from raftd.workloads.status import QueueStatus

T = TypeVar("T")

POLL_S = 0.2
NODE_CHECK_S = 20.0
"""If a move takes longer than this, the health of the source node is checked."""


class Survey:
    """The state of all elected units at one time.

    `units` has the candidates for each unit, starting with the holder. `moves` has the requested
    target node of each pending move. `drained` has the names of the drained nodes. `stops` has the
    request for each unit that an administrator has stopped."""

    def __init__(self, connection: NodeConnection) -> None:
        """Read the state from the cluster. Raises Failure."""
        self.moves = below(connection, MOVES)
        self.drained = set(below(connection, DRAINED))
        self.stops = stops.decode_all(below(connection, STOPS))
        self._preferences = below(connection, PREFERENCES)
        self.units = units(connection)
        self._connection = connection

    def preference(self, unit: str) -> Preference:
        return preferences.decode(self._preferences.get(unit, ""))

    def runs(self, unit: str) -> Candidate | None:
        return next(iter(self.units.get(unit, ())), None)

    def next(self, unit: str) -> Candidate | None:
        """Return the candidate that would take the unit over from its current holder."""
        able = [each for each in self.units[unit][1:] if not each.cannot_start]
        return services.choose(
            able, self.moves.get(unit), self.drained, self.preference(unit).nodes
        )

    def is_held(self, unit: str) -> bool:
        return any(each.status.is_held for each in self.units.get(unit, ())[:1])

    def is_stopped(self, unit: str) -> bool:
        """Return whether an administrator has stopped the unit, and the stop has taken effect."""
        return unit in self.stops and self.stops[unit].is_in_effect(self.runs(unit))

    def stays(self, unit: str) -> bool:
        """Return whether the current holder will keep the unit."""
        if self.is_held(unit) or self.units[unit][0].status in {
            QueueStatus.STUCK,
            QueueStatus.PART,
        }:
            return True
        if services.better(self.units[unit], self.moves.get(unit), self.drained) is None:
            return True
        # A standby that ignores the record, or has yet to read it, still looks eligible.
        return self.units[unit][0].status.is_running and bool(pinned_data(self._connection, unit))


def refuse_if_stopped(unit: str, stopped: Collection[str]) -> None:
    if unit in stopped:
        refuse(f"{unit} is stopped: first run `raftctl units start {quote(unit)}`")


def pinned_data(connection: NodeConnection, unit: str) -> tuple[str, ...]:
    """Return the recorded local data that keeps the unit on one host. Raises Failure."""
    needs = below(connection, f"{SETS}{unit}/").get("needs", "")
    return set_records.decode_needs(needs).pinned_data


def locks(connection: NodeConnection, *, stale: bool = False) -> dict[str, list[Candidate]]:
    """Return the queue for each lock, including those of the sets' further units."""
    return connection.do(lease_calls.candidates(stale=stale))


def units(connection: NodeConnection, *, stale: bool = False) -> dict[str, list[Candidate]]:
    return {
        unit: services.merge_hold(candidates)
        for unit, candidates in locks(connection, stale=stale).items()
        if not services.is_only_part(candidates)
    }


def reports(
    connection: NodeConnection, queues: Mapping[str, list[Candidate]]
) -> dict[tuple[str, str], agents.Report]:
    """Return the candidates' reports by unit and node. A missing one is empty. Raises Failure."""
    if not queues:
        return {}
    stored = below(connection, AGENTS, stale=True)
    by_candidate = {}
    for unit, queue in queues.items():
        for candidate in queue:
            key = report_of(unit, candidate.lease).removeprefix(AGENTS)
            by_candidate[unit, candidate.node] = agents.decode(stored.get(key, ""))
    return by_candidate


def queue_of(name: str, found: Mapping[str, list[Candidate]]) -> list[Candidate]:
    """Return the unit's candidates from a result of `units`. Raises Failure if it has none."""
    if name not in found:
        message = f"no host runs {name} or is a standby for it: run `raftctl units` to list units"
        raise Failure(message, ExitCode.NOT_FOUND)
    return found[name]


def elected(connection: NodeConnection) -> set[str]:
    """Return the units that have an agent, or that have not been retired. Raises Failure."""
    recorded = [*below(connection, SERVICES, stale=True), *below(connection, STOPS, stale=True)]
    return {*units(connection, stale=True), *recorded}


def unit_named(connection: NodeConnection, word: str) -> str:
    """Return the full name of the elected unit that the user means. An IP address, with or without
    its prefix length, stands for the set that contains it. NAME stands for NAME.service, unless
    only NAME.target is elected. Raises Failure."""
    if not (ip := ip_in(word)):
        name, target = elected_name(word), f"{word}.target"
        try:
            if name != word and elected(connection) & {name, target} == {target}:
                return target
        except Failure:
            connection.close()  # A command that needs the node reconnects, and reports the error.
        return name
    recorded = elected(connection)
    matches = {name for name in recorded if ip_of(name) == ip}
    if not matches:  # The address may be part of another unit's set, which only its reports show.
        for key, value in below(connection, AGENTS, stale=True).items():
            if ip in map(ip_of, agents.decode(value).units):
                matches.add(key.rpartition("/")[0])
    if len(matches) > 1:
        message = f"{' and '.join(sorted(matches))} contain {ip}: specify one of these units"
        raise Failure(message, ExitCode.USAGE)
    if matches:
        return matches.pop()
    if f"{word}.service" in recorded:
        return elected_name(word)  # a service that is named after an address
    message = f"no elected unit has the address {ip}: run `raftctl units` to list units"
    raise Failure(message, ExitCode.NOT_FOUND)


def ip_in(word: str) -> str:
    """Return the canonical form of an IP address, or an empty string for any other word."""
    try:
        return str(ip_interface(word.replace("-", "/")).ip)
    except ValueError:
        return ""


def forget(connection: NodeConnection, name: str, *, keeps_needs: bool = False) -> bool:
    """Delete the records of a unit that has no agent, and return whether it had any. Raises
    Failure, with the status COMPARE_FAILED if an agent has appeared or a record has changed.

    With `keeps_needs`, the set's needs and claim stay, for hosts whose agents are only absent."""
    records = revisions(connection, hosts_of(name) if keeps_needs else f"{SETS}{name}/")
    for prefix in (SERVICES, HOLDERS, PREFERENCES, MOVES, STOPS):
        key = prefix + name
        if modified := revisions(connection, key).get(key):
            records[key] = modified
    if not records:
        return False

    has_no_agent = Compare(UNITS + name, held=0)
    queue = locks(connection).get(name, [])
    if services.is_only_part(queue):  # No agent of the unit can run while another set has its lock.
        has_no_agent = is_queued(name, queue[0])
    deletions = [Delete(key) for key in records]
    if not conditional.write(connection, records, *deletions, only_if=[has_no_agent]):
        message = f"{name} has just been elected or changed: check `raftctl units`, and try again"
        raise Failure(message, ExitCode.COMPARE_FAILED)
    return True


def is_queued(name: str, candidate: Candidate) -> Compare:
    """Return the condition that the candidate is still in the queue for the unit's lock."""
    return Compare(place_of(name, candidate.lease), ">", created=0)


def withdraw_move(connection: NodeConnection, name: str, node: str) -> None:
    """Delete the request for a move that was refused, so that it does not happen later."""
    with suppress(Failure):
        conditional.write_if_value(connection, node, Delete(MOVES + name))


def until(
    connection: NodeConnection,
    evaluate: Callable[[Survey], T | None],
    node: str,
    leaving: Collection[str],
) -> T:
    """Repeat the survey until `evaluate` returns a result other than None, and return that result.

    The units in `leaving` should move off `node`. Raises Failure if that node is too unhealthy to
    pass the request on to its agents."""
    check_at = time.monotonic() + NODE_CHECK_S
    while True:
        cluster = Survey(connection)
        result = evaluate(cluster)
        if result is not None:
            return result
        if time.monotonic() >= check_at:
            check_at = time.monotonic() + NODE_CHECK_S
            for unit in leaving:
                holder = cluster.runs(unit)
                if holder is not None and holder.node == node:
                    _check_node(connection, node, unit)
        time.sleep(POLL_S)


def _check_node(connection: NodeConnection, node: str, unit: str) -> None:
    """Raise Failure if the node reports a problem. A node that applies no entries keeps its agent's
    lease alive, but the agent sees no new requests."""
    for member in connection.do(node_calls.status()).members:
        if member.name == node and member.reachable and member.problem:
            message = (
                f"the agent of {unit} cannot see this request until {node} has recovered:"
                f" {member.problem}. The request stays in force, and will then move {unit}."
                " Run `raftctl doctor` for advice. If `raftctl units` lists a standby, you can also"
                f" run `systemctl restart {quote(agent_of(unit))}` on {node}, which interrupts"
                f" {unit} and makes it fail over"
            )
            raise Failure(message, ExitCode.OUTCOME_UNKNOWN)
