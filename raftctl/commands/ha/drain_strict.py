"""The checks of `drain --strict`. Before the drain, `refuse_outages` protects working services.
Afterwards, `wait` decides whether the node can be stopped without an outage."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection, Iterator
from typing import NamedTuple

from raftctl.commands.ha.drain_targets import Route
from raftctl.output.command_connection import CommandConnection
from raftd.ha.base.failure import refuse
from raftd.ha.base.text import clean
from raftd.ha.cluster import findings, node_calls, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.survey import Survey
from raftd.ha.reboot import turns, work
from raftd.ha.reboot.steps import why_unsafe_to_stop
from raftd.reports import ClusterStatus
from raftd.workloads import agents, disks, services
from raftd.workloads.condition import DOWN_MS, Service
from raftd.workloads.finding_codes import Effect
from raftd.workloads.jobs import is_overdue
from raftd.workloads.keys import AGENTS, DISKS, SERVICES, report_of
from raftd.workloads.services import Candidate, Move
from raftd.workloads.status import QueueStatus

_JOB_POLL_S = 1.0


class Verdict(NamedTuple):
    reasons: list[str]
    """Why the node must not be stopped. The list is empty if stopping is safe."""
    holders: list[tuple[str, Candidate]]
    """The services that the drain has moved or that are among the reasons, with their holders."""
    is_moving: bool
    """A service that is among the reasons is still starting or moving."""
    jobs: list[str]
    """The jobs that are among the reasons, unless they are overdue and may never finish."""


def refuse_outages(connection: CommandConnection, route: Route) -> None:
    """Refuse the drain if it would take a working service to an unsuitable standby."""
    if not route.obstacles:
        return
    if connection.json:
        result = {"name": route.node, "drained": route.is_drained, "units": []}
        connection.printer.json({**result, "safe_to_stop": False, "reasons": route.obstacles})
        connection.printer.flush()
    refuse(
        f"refused to drain {route.node}, so nothing has moved: {'; '.join(route.obstacles)}. Run"
        " `raftctl doctor` for advice. To accept the risk, drain without --strict"
    )


def wait(connection: NodeConnection, node: str, had: Collection[str]) -> Verdict:
    """Wait until the node can be stopped, or until the timeout has passed without progress.

    Without --timeout, a running job counts as progress until it is overdue. `had` lists the
    services that the node held when the drain began. Raises Failure."""
    end = time.monotonic() + connection.seconds
    limit = end + DOWN_MS / 1000  # hosts can take turns at a failing start indefinitely
    announced: set[str] = set()
    while (verdict := _examine(connection, node, had)).reasons:
        now = time.monotonic()
        if verdict.is_moving:
            end = min(now + connection.seconds, limit)
        waits_for_jobs = connection.timeout is None and len(verdict.jobs) == len(verdict.reasons)
        if now >= end and not waits_for_jobs:
            break
        for job in sorted(set(verdict.jobs) - announced):
            print(clean(f"raftctl: waiting for the job {job} on {node}"), file=sys.stderr)
        announced.update(verdict.jobs)
        time.sleep(survey.POLL_S if now < end else _JOB_POLL_S)
    return verdict


def warn_about_return(connection: NodeConnection, node: str) -> None:
    """Print what could keep the node from coming back. The maintenance may be meant to fix it."""
    status = connection.do(node_calls.status())
    for finding in findings.with_effect(status, Effect.REFUSES_REBOOT):
        if node in {finding.subject, finding.host}:
            message = f"{node} may not come back after a stop: {findings.message(finding)}"
            print(clean(f"raftctl: warning: {message}"), file=sys.stderr)


def _examine(connection: NodeConnection, node: str, had: Collection[str]) -> Verdict:
    status = connection.do(node_calls.status())
    found, moves = Survey(connection), below(connection, SERVICES)
    reports = {AGENTS + key: agents.decode(each) for key, each in below(connection, AGENTS).items()}
    # A unit keeps its record if it was elected separately before it joined another set.
    parts = {unit for each in reports.values() for unit in each.units}
    reasons, holders, is_moving = [], [], False
    for unit in sorted({*found.units, *moves.keys() - parts}):
        queue = found.units.get(unit, [])
        if found.is_stopped(unit):
            continue
        if unit not in had and not _involves(node, queue, moves.get(unit, "")):
            continue
        own = {e.lease: reports.get(report_of(unit, e.lease), agents.Report()) for e in queue}
        if why := _why_not_elsewhere(node, Service(queue, own), status.responding):
            reasons.append(f"{unit} {why}")
            is_moving |= bool(queue) and (
                queue[0].status is QueueStatus.WAITS or not found.stays(unit)
            )
        if queue and (why or unit in had):
            holders.append((unit, queue[0]))
    if why := why_unsafe_to_stop(status, node):
        reasons.append(why)
    reasons += _stale_disks(connection, status, node)
    now_ms = turns.agreed_ms(status, int(time.time() * 1000))
    jobs = []
    for job, run in work.running_jobs(connection, node, now_ms):
        reasons.append(f"the job {job} is running on {node}")
        if not is_overdue(run, now_ms):
            jobs.append(job)
    return Verdict(reasons, holders, is_moving, jobs)


def _stale_disks(connection: NodeConnection, status: ClusterStatus, node: str) -> Iterator[str]:
    """Yield the findings about disks whose only current copy may be on the node. A service whose
    own disk has failed uses that copy over the network."""
    for finding in findings.with_effect(status, Effect.FAILS_STRICT_DRAIN):
        is_needed = finding.blocks_reboot
        if node != status.node:  # that field is only about the responding node
            disk = disks.decode_all(below(connection, DISKS), {}).get(finding.subject)
            is_needed = disk is not None and node in disk.record.hosts
        if is_needed:
            yield findings.message(finding)


def _involves(node: str, queue: list[Candidate], record: str) -> bool:
    """Return whether the node holds a service, has just given it up, or could take it over.

    The record of the last move lets a repeated drain find the services of the first drain."""
    move = services.decode(Move(), record)
    if node == (move.node or move.before) or any(each.node == node for each in queue[:1]):
        return True
    if not queue or queue[0].status.is_held:
        return False
    return node == move.before or any(each.node == node and each.works for each in queue)


def _why_not_elsewhere(node: str, service: Service, responding: Collection[str]) -> str | None:
    """Return why a service does not count as running on another host, or None if it does."""
    if not service.candidates:
        return "has no agent on any host"
    holder = service.candidates[0]
    if holder.node == node:
        return f"is in maintenance mode on {node}" if service.is_held else f"is still on {node}"
    if holder.node not in responding or service.is_left_over:
        return f"may be down, because its agent on {holder.node} does not respond"
    if holder.status in {QueueStatus.WAITS, QueueStatus.RUNS}:
        return None if service.says_it_runs else f"is starting or stopping on {holder.node}"
    # The set that contains a part is examined separately.
    is_fine = holder.status in {QueueStatus.HELD, QueueStatus.PART}
    return None if is_fine else f"on {holder.node} {holder.state}"
