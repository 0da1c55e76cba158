"""`change`: validates, applies and reports a request of `raftctl units add` or `set`."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from shlex import quote
from typing import Any, NamedTuple

from raftctl.commands.ha import units_report
from raftctl.output.command_connection import CommandConnection
from raftd.ha.base import text
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import survey
from raftd.ha.cluster.keys import below
from raftd.ha.provision import adding, conflicts, effects, request, trials
from raftd.ha.provision.plan import Plan, agent_unit, make
from raftd.ha.provision.recording import Recording
from raftd.ha.provision.request import Request
from raftd.ha.systemd.unit import ip_of
from raftd.ha.systemd.unit_set import Graph
from raftd.reports import ClusterStatus
from raftd.workloads.agents import Report
from raftd.workloads.keys import DISKS
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

_PAUSE_S = 10


class _Checked(NamedTuple):
    """A plan that may be applied, and what its validation has found out."""

    plan: Plan
    graph: Graph
    recording: Recording
    queue: list[Candidate]
    is_standby: bool
    """Another host has the lock."""
    holder: Report
    """The report of that other host."""
    data: list[str]
    """The directories in which the running service keeps data on this host."""
    check_failure: str | None
    preflight_failure: str | None


def change(
    connection: CommandConnection,
    status: ClusterStatus,
    asked: Request,
    given: Mapping[str, Any],
    *,
    may_pause: bool = False,
) -> None:
    """Validate and apply a request, and print the result."""
    dry_run = given["dry_run"]
    checked = _validate(connection, status, asked, given)
    plan = checked.plan
    stopped = effects.stopped(plan, checked.graph, is_standby=checked.is_standby)
    if may_pause and not dry_run and _pause(plan, stopped, checked.data):
        change(connection, status, asked, given)  # the cluster may have changed meanwhile
        return
    outcome = {
        "dry_run": dry_run,
        "differences": effects.differences(plan, checked.graph, checked.holder),
        "dropped": effects.dropped(plan),
        "stopped": [ip_of(unit) or unit for unit in stopped],
        "warnings": list(units_report.about_old_setup(plan, asked.removed or ())),
    }
    has_failed = False
    if not dry_run:
        checked, has_failed = _apply(connection, status, checked)
    _report(connection, status, checked, outcome, has_failed=has_failed)


def _validate(
    connection: CommandConnection, status: ClusterStatus, asked: Request, given: Mapping[str, Any]
) -> _Checked:
    """Plan the request without changing anything. Raises Failure if it is refused."""
    node = status.node
    graph = adding.current_graph(asked.unit, may_reload=not given["dry_run"])
    plan = _plan(connection, asked, graph, given["disk"])
    preflight_failure = trials.try_preflight(plan)  # first, because it can take long
    queue = survey.units(connection).get(asked.unit, [])
    if plan.changes:
        conflicts.check(connection, status, plan, probes=not given["force"])
    is_standby = bool(queue) and queue[0].node != node
    failure = trials.try_check(plan)
    if not given["force"]:
        effects.prevent_outage(plan, None if is_standby else failure)
    holder = adding.report(connection, plan.unit, queue[0]) if is_standby else Report()
    recording = Recording(connection, plan, graph, given["accept"])
    # A standby is about to stop its service. With a mount, the next start may use other data.
    has_mount = any(member.role == "mount" for member in plan.members)
    data = [] if has_mount else recording.safety.inspect()
    if plan.changes:
        seen_data = [*data, *holder.local_data]
        recording.check(seen_data, node, is_add=asked.removed is None, is_standby=is_standby)
    return _Checked(
        plan, graph, recording, queue, is_standby, holder, data, failure, preflight_failure
    )


def _apply(
    connection: CommandConnection, status: ClusterStatus, checked: _Checked
) -> tuple[_Checked, bool]:
    """Apply the plan. Return the facts afterwards, and whether the set has failed on this host."""
    plan = checked.plan
    recording = checked.recording
    recording.save_accepted()
    if not plan.changes:
        return checked, False
    adding.apply(plan, checked.graph, is_standby=checked.is_standby)
    has_failed = False
    if (plan.has_agent or plan.starts_agent) and not status.restore_wait_ms:
        checked = checked._replace(queue=adding.settle(connection, plan, status.node))
        own = _own_place(checked.queue, status.node)
        if own is None:
            has_failed = True
        elif plan.starts_agent and not adding.is_syncing(plan):
            has_failed = _has_failed(own) and not recording.explains(own)
        if checked.check_failure is None:
            checked = checked._replace(check_failure=trials.try_check(plan))
    if not checked.is_standby:
        recording.remove_dropped()
    return checked, has_failed


def _report(
    connection: CommandConnection,
    status: ClusterStatus,
    checked: _Checked,
    outcome: Mapping[str, Any],
    *,
    has_failed: bool,
) -> None:
    """Print the result. `outcome` has the fields that were determined before the change."""
    plan = checked.plan
    queue = checked.queue
    recording = checked.recording
    node = status.node
    held = adding.holders_data(connection, plan, recording.safety, queue[0], node) if queue else []
    found = units_report.result(
        plan, queue, checked.check_failure, checked.preflight_failure, recording.newly_accepted
    )
    found |= {**outcome, "local_data": held or checked.data}

    warnings = list(outcome["warnings"])
    warnings += units_report.about_hosts(plan, queue, status)
    warnings += units_report.about_settings(plan, found)
    warnings += units_report.about_preflight(checked.preflight_failure)
    failover_limits = recording.warnings(found["local_data"], queue[0].node if held else node)
    warnings += failover_limits
    lease_warnings = []
    if plan.has_agent and queue and not queue[0].status.is_held:
        lease_warnings = units_report.about_lease(connection, plan, queue[0], found["ttl_ms"])
    warnings += lease_warnings

    step = "" if has_failed else units_report.next_step(plan, found, status)
    is_pending = bool(lease_warnings)
    facts = list(
        units_report.facts(plan, found, is_pending=is_pending, is_automatic=not failover_limits)
    )
    units_report.report(connection, found | {"warnings": warnings}, facts, step)
    if has_failed:
        own = _own_place(queue, node)
        state = "has no agent in the queue" if own is None else own.state
        journal = f"journalctl -u {quote(agent_unit(plan.unit))} -u {quote(plan.unit)}"
        raise Failure(f"{plan.unit} is set up on this host, but {state}: see `{journal}`")


def _own_place(queue: Sequence[Candidate], node: str) -> Candidate | None:
    return next((candidate for candidate in queue if candidate.node == node), None)


def _plan(
    connection: CommandConnection, asked: Request, graph: Graph, disks: Sequence[str]
) -> Plan:
    """Return the plan for a request with these replicated disks. Raises Failure."""
    if disks:
        asked = request.with_disks(asked, disks, below(connection, DISKS))
    plan = make(asked, graph)
    if not asked.may_drop:
        effects.prevent_losses(plan)
    return plan


def _has_failed(own: Candidate) -> bool:
    return own.status in {QueueStatus.FAILED, QueueStatus.BROKEN, QueueStatus.CANNOT_START}


def _pause(plan: Plan, stopped: Sequence[str], data: Sequence[str]) -> bool:
    """Give the user time to cancel a change that could be a mistake. Return whether it is one."""
    dropped_ips = [ip_of(unit) for unit in stopped if unit in plan.former]
    if dropped_ips:
        what = f"dropping {', '.join(dropped_ips)}"
        advice = "To change only the options that you specify, use `raftctl units set`."
    elif stopped and data:
        what = f"stopping {plan.unit} on this host"
        advice = f"Another host has its lock, and does not use the data in {', '.join(data)} here."
    else:
        return False
    message = f"raftctl: {what} in {_PAUSE_S} s: press Ctrl-C to cancel. {advice}"
    print(text.clean(message), file=sys.stderr)
    time.sleep(_PAUSE_S)
    return True
