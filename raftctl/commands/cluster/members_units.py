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

from raftctl.diagnosis.lost_units import LostUnits
from raftd.client import calls
from raftd.client.values import Compare, Delete, Put, Txn
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import survey
from raftd.ha.cluster.session import Session, fetch_status
from raftd.ha.cluster.survey import Survey
from raftd.workloads.condition import Service
from raftd.workloads.keys import MOVES, place_of
from raftd.workloads.services import Candidate, agent_of
from raftd.workloads.status import Status

MOVE_TIMEOUT_S = 30.0
"""How long to wait for the switchovers, unless --timeout is given."""

Holders = dict[str, Candidate]


def queued_by(session: Session, node: str) -> Holders:
    """Return the holder of each service that the node has. This does not require a quorum."""
    try:
        found = survey.units(session, stale=True)
    except Failure as failure:
        if failure.code == ExitCode.NO_QUORUM:  # The node is overloaded or slow.
            warning = f"warning: cannot determine which services run on {node}: {failure}"
            print(f"raftctl: {clean(warning)}", file=sys.stderr)
        return {}
    return {unit: q[0] for unit, q in sorted(found.items()) if any(c.node == node for c in q)}


def pending_failovers(session: Session) -> Holders:
    """Return the holders that seem to be dead, and whose locks a standby is waiting for."""
    try:
        found = survey.units(session, stale=True)
        answering = _answering(session) if found else set()
    except Failure:
        session.close()  # a response may still be in flight
        return {}
    return {
        unit: queue[0]
        for unit, queue in sorted(found.items())
        if (queue[0].node not in answering or Service(queue, {}).is_left_over)
        and not queue[0].status.is_held
        and any(each.works and each.node in answering for each in queue[1:])
    }


def await_failovers(session: Session, pending: Holders) -> Holders:
    """Wait a limited time for the pending failovers, and return all holders afterwards."""
    try:
        ids = {each.lease for each in pending.values()}
        ttls_s = [e["ttl_ms"] / 1000 for id_, e in survey.leases(session).items() if id_ in ids]
        seconds = session.timeout or max(MOVE_TIMEOUT_S, 2 * max(ttls_s, default=0))
        what = f"waiting up to {seconds:g} s for {', '.join(pending)} to fail over"
        print(clean(f"{what}, because a membership change would delay that"), file=sys.stderr)
        end = time.monotonic() + seconds
        while time.monotonic() < end and pending_failovers(session):
            time.sleep(survey.POLL_S)
        return {unit: queue[0] for unit, queue in survey.units(session, stale=True).items()}
    except Failure:
        session.close()
        return {}


def _answering(session: Session) -> set[str]:
    return {each["name"] for each in fetch_status(session)["members"] if each["reachable"]}


def dequeue(session: Session, node: str) -> None:
    """Take a removed node's standbys out of the queues. A lock that passed to one of them would be
    unused until its lease expires. A standby that has already become the holder keeps its lock."""
    with suppress(Failure):
        for unit, (holder, *standbys) in survey.units(session, stale=True).items():
            places = [Delete(place_of(unit, e.lease)) for e in standbys if e.node == node]
            if places and not holder.status.is_held:
                is_ahead = Compare(place_of(unit, holder.lease), ">", created=0)
                survey.do(session, calls.txn(Txn([is_ahead], places)))


def cleanup(node: str, units: Holders) -> str:
    """Describe what remains to be done on the host of a removed member."""
    commands = ", ".join(f"`raftctl units remove {quote(each)}`" for each in units)
    return clean(
        f"to retire the host of {node}, run"
        f" {commands or '`raftctl units remove` for any service that is left'} there,"
        f" then `systemctl disable --now raftd@{node}`, and delete its data directory"
    )


def move_away(session: Session, node: str, units: Holders) -> Holders:
    """Try to move these services off the node, and return their holders afterwards."""
    end = time.monotonic() + (session.timeout or MOVE_TIMEOUT_S)
    try:
        answering = _answering(session)
        moving = _ask(session, node, answering) if node in answering else []
        while moving:
            found = Survey(session)
            units = units | {unit: now for unit in moving if (now := found.runs(unit))}
            if time.monotonic() >= end or not any(_moves(found, each, node) for each in moving):
                break
            time.sleep(survey.POLL_S)
    except Failure:
        session.close()  # a response may still be in flight
    return units


def _ask(session: Session, node: str, answering: set[str]) -> list[str]:
    """Request a switchover of each service that has an eligible standby. Return those services."""
    found, targets = Survey(session), {}
    for unit, (holder, *_) in found.units.items():
        target = found.next(unit)
        if holder.node != node or found.is_held(unit) or target is None:
            continue
        if target.works and target.node in answering and target.node not in found.drained:
            targets[unit] = target.node
    lost = LostUnits(session, found.units)
    for unit, name in targets.items():
        lost.warn(unit, node, name)
        survey.do(session, calls.txn(Txn([], [Put(f"{MOVES}{unit}", name)])))
    return list(targets)


def _moves(found: Survey, unit: str, node: str) -> bool:
    holder = found.runs(unit)
    if holder is None:
        return False
    return unit in found.moves if holder.node == node else holder.status is Status.WAITS


def describe(node: str, units: Holders, *, is_removed: bool) -> list[str]:
    """Return one sentence for each service that `node` holds or held."""
    return [clean(_message(*each, node, is_removed=is_removed)) for each in units.items()]


def _message(unit: str, holder: Candidate, node: str, *, is_removed: bool) -> str:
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
