"""Moves elected services off a member that is about to be removed, and reports the result.

The member's agents cannot renew their leases after the removal. Without a switchover, their sets
would stop only when the leases expire, and start elsewhere after that. No failure in this module
prevents the removal.

A change of voters also restarts the TTL of every session (raftd.node.sessions.voter), including
that of a dead holder. Membership changes therefore wait for pending failovers.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from shlex import quote

from raftctl.diagnosis.switchover_warnings import SwitchoverWarnings
from raftd.client import calls
from raftd.client.values import Delete, Put, Txn
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import conditional, lease_calls, node_calls, records, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.survey import Survey
from raftd.workloads import vetoes
from raftd.workloads.condition import Service
from raftd.workloads.keys import MOVES, place_of
from raftd.workloads.services import Candidate, agent_of
from raftd.workloads.status import QueueStatus

MOVE_TIMEOUT_S = 30.0
"""How long to wait for the switchovers, unless --timeout is given."""

Holders = dict[str, Candidate]


def queued_by(connection: NodeConnection, node: str) -> Holders:
    """Return the holder of each service that the node holds or is a standby for.

    This does not require a quorum."""
    try:
        queues = survey.units(connection, stale=True)
    except Failure as failure:
        if failure.code == ExitCode.NO_QUORUM:  # The node is overloaded or slow.
            warning = f"warning: cannot determine which services run on {node}: {failure}"
            print(f"raftctl: {clean(warning)}", file=sys.stderr)
        return {}
    holders = {}
    for unit, queue in sorted(queues.items()):
        if any(candidate.node == node for candidate in queue):
            holders[unit] = queue[0]
    return holders


def pending_failovers(connection: NodeConnection) -> Holders:
    """Return the holders that seem to be dead, and whose locks a standby is waiting for."""
    try:
        queues = survey.units(connection, stale=True)
        answering = _answering(connection) if queues else set()
    except Failure:
        connection.close()  # a response may still be in flight
        return {}
    pending = {}
    for unit, queue in sorted(queues.items()):
        holder, *standbys = queue
        seems_dead = holder.node not in answering or Service(queue, {}).is_left_over
        if not seems_dead or holder.status.is_held or holder.status is QueueStatus.STOPPED:
            continue
        if any(standby.works and standby.node in answering for standby in standbys):
            pending[unit] = holder
    return pending


def await_failovers(connection: NodeConnection, pending: Holders) -> Holders:
    """Wait a limited time for the pending failovers, and return all holders afterwards."""
    try:
        ids = {holder.lease for holder in pending.values()}
        leases = connection.do(lease_calls.leases(stale=True))
        ttls_s = [leases[lease].ttl_ms / 1000 for lease in ids if lease in leases]
        seconds = connection.timeout or max(MOVE_TIMEOUT_S, 2 * max(ttls_s, default=0))
        what = f"waiting up to {seconds:g} s for {', '.join(pending)} to fail over"
        print(clean(f"{what}, because a membership change would delay that"), file=sys.stderr)
        end = time.monotonic() + seconds
        while time.monotonic() < end and pending_failovers(connection):
            time.sleep(survey.POLL_S)
        return {unit: queue[0] for unit, queue in survey.units(connection, stale=True).items()}
    except Failure:
        connection.close()
        return {}


def _answering(connection: NodeConnection) -> set[str]:
    return connection.do(node_calls.status()).responding


def dequeue(connection: NodeConnection, node: str) -> None:
    """Take a removed node's standbys out of the queues. A lock that passed to one of them would be
    unused until its lease expires. A standby that has already become the holder keeps its lock."""
    with suppress(Failure):
        for unit, (holder, *standbys) in survey.units(connection, stale=True).items():
            leases = [standby.lease for standby in standbys if standby.node == node]
            places = [Delete(place_of(unit, lease)) for lease in leases]
            if places and not holder.status.is_held:
                conditional.write(connection, {}, *places, only_if=[survey.is_queued(unit, holder)])


def cleanup(node: str, units: Holders) -> str:
    """Describe what remains to be done on the host of a removed member."""
    commands = ", ".join(f"`raftctl units remove {quote(each)}`" for each in units)
    return clean(
        f"to retire the host of {node}, run"
        f" {commands or '`raftctl units remove` for any service that is left'} there,"
        f" then `systemctl disable --now raftd@{node}`, save a copy of its data directory,"
        " and delete the directory"
    )


def move_away(connection: NodeConnection, node: str, units: Holders) -> Holders:
    """Try to move these services off the node, and return their holders afterwards."""
    end = time.monotonic() + (connection.timeout or MOVE_TIMEOUT_S)
    holders = dict(units)
    try:
        answering = _answering(connection)
        moving = _ask(connection, node, answering) if node in answering else []
        while moving:
            cluster = Survey(connection)
            for unit in moving:
                holder = cluster.runs(unit)
                if holder is not None:
                    holders[unit] = holder
            is_overdue = time.monotonic() >= end
            if is_overdue or not any(_is_moving(cluster, unit, node) for unit in moving):
                break
            time.sleep(survey.POLL_S)
    except Failure:
        connection.close()  # a response may still be in flight
    return holders


def _ask(connection: NodeConnection, node: str, answering: set[str]) -> list[str]:
    """Request a switchover of each service that has an eligible standby. Return those services."""
    cluster = Survey(connection)
    targets = {}
    for unit, (holder, *_) in cluster.units.items():
        target = cluster.next(unit)
        if holder.node != node or cluster.is_held(unit) or unit in cluster.stops or target is None:
            continue
        if target.works and target.node in answering and target.node not in cluster.drained:
            targets[unit] = target.node
    warnings = SwitchoverWarnings(connection, cluster.units)
    for unit, name in targets.items():
        warnings.warn_about_preflight(unit, name)
        warnings.warn_about_lost_units(unit, node, name)
        connection.do(calls.txn(Txn([], [Put(f"{MOVES}{unit}", name)])))
    return list(targets)


def _is_moving(cluster: Survey, unit: str, node: str) -> bool:
    """Return whether the switchover of `unit` away from `node` is still in progress."""
    holder = cluster.runs(unit)
    if holder is None:
        return False
    if holder.node == node:
        return unit in cluster.moves
    return holder.status is QueueStatus.WAITS  # The new holder has yet to start the service.


def manual_steps(connection: NodeConnection, node: str, units: Holders) -> list[str]:
    """Describe the services that do not start elsewhere if their holder `node` is removed."""
    steps = []
    for unit, holder in units.items():
        if holder.node != node:
            continue
        try:
            record = records.read(connection, unit, stale=True)
        except Failure:
            connection.close()  # a response may still be in flight
            break
        hazards = record.needs.unaccepted(record.claim.in_use)
        if record.data_node == node:
            steps.append(
                f"no other host starts {unit} until you copy {', '.join(record.needs.local_data)}"
                f" from {node}, and run {vetoes.command(unit, '--data-on', 'NODE')}"
            )
        elif hazards and record.claim.node == node:
            steps.append(
                f"a removed member cannot release {vetoes.describe(hazards)}: if {unit} has not"
                f" moved first, power {node} off, and run"
                f" {vetoes.command(unit, '--confirm-off', node)}"
            )
    return [clean(step) for step in steps]


def describe(node: str, units: Holders, *, is_removed: bool) -> list[str]:
    """Return one sentence for each service that `node` holds or held."""
    return [clean(_message(*each, node, is_removed=is_removed)) for each in units.items()]


def _message(unit: str, holder: Candidate, node: str, *, is_removed: bool) -> str:
    if holder.status is QueueStatus.STOPPED:
        return f"{unit} stays stopped"
    if holder.node != node:
        return f"{unit} has moved to {holder.node}"
    if holder.status.is_held:
        if not is_removed:
            return f"{unit} is held on {node}: first run `raftctl units resume {unit}`"
        force = f"`raftctl units resume --force {unit}`"
        return (
            f"{unit} stays held on {node}: stop it there or power that host off, then run {force}"
        )
    if not is_removed:
        return f"{unit} is on {node}: removing the member interrupts it"
    return (
        f"{unit} stays on {node} until its lease expires; then it stops, and starts where"
        f" {agent_of(unit)} can start it"
    )
