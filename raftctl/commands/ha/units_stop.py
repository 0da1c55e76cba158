"""`raftctl units stop` and `raftctl units start`: stop a set on all hosts, and start it again.

raftd/workloads/stops.py describes the request.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from shlex import quote
from typing import Any

import click

from raftctl.commands.ha.units_hold import awaited_holder
from raftctl.diagnosis.contact import Contact
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_recorded_units
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Compare, Delete, Put
from raftd.ha.base import formats, text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional, records, survey
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.survey import Survey
from raftd.workloads import stops, vetoes
from raftd.workloads.condition import DOWN_MS, Service
from raftd.workloads.keys import HOLDS, MOVES, STOPS, UNITS
from raftd.workloads.services import Candidate, agent_of
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop

WAIT_S = DOWN_MS / 1000 + 10
"""How long a stop or a start may take, unless --timeout is given."""
_PATIENCE_S = 5.0
"""How long an agent may need for its first report, or to notice that it has become eligible."""
_NOTICE_S = 2.0
"""How long a holder may need to report that it has begun to stop the set."""


@click.command(cls=Command, examples="raftctl units stop nginx")
@click.argument("unit", shell_complete=complete_recorded_units)
@pass_connection
def stop(connection: CommandConnection, unit: str) -> None:
    """Stop UNIT on all hosts until `raftctl units start`.

    You can run this command on any host. It stops the whole set, including its addresses and
    mounts. No host starts the set again, even after a reboot or a failover. A stopped set raises no
    alarm and blocks no reboot. `raftctl status` and `raftctl units` show who has stopped it.

    The command waits until the set has stopped, for at most 100 seconds or the --timeout that you
    specify. It is not an error if UNIT is already stopped.

    The exit status is 6 in maintenance mode, or if an agent of UNIT is from raftd 0.7. It is 9 if
    the stop cannot be confirmed. The request then stays in force.
    """
    name = survey.unit_named(connection, unit)
    cluster = Survey(connection)
    _check_elected(connection, cluster, name)
    _check_agents(connection, name)
    if name not in cluster.stops:
        _request(connection, name)
    cluster = _await_stop(connection, name)
    message = f"{name} is stopped until you run `raftctl units start {quote(name)}`"
    if connection.json:
        connection.printer.json({"unit": name, "node": None, "stopped": as_json(name, cluster)})
    else:
        connection.printer.lines([text.clean(message)])


@click.command(cls=Command, examples="raftctl units start nginx")
@click.argument("unit", shell_complete=complete_recorded_units)
@pass_connection
def start(connection: CommandConnection, unit: str) -> None:
    """Start UNIT again after `raftctl units stop`.

    You can run this command on any host. UNIT starts on its preferred host, or else on the host
    that ran it last, if that host is eligible. The command waits until UNIT is running, for at most
    100 seconds or the --timeout that you specify. It is not an error if UNIT is already running.

    The exit status is 1 if no host can start UNIT, and 9 if the start has not finished in time. In
    both cases, raftd keeps trying. The exit status is 6 in maintenance mode.
    """
    name = survey.unit_named(connection, unit)
    cluster = Survey(connection)
    _check_elected(connection, cluster, name)
    if name in cluster.stops:
        connection.do(calls.delete(STOPS + name, prefix=False))
        if not cluster.is_stopped(name):
            time.sleep(_NOTICE_S)  # The holder may have seen the request, but not reported that.
    node = _await_start(connection, name).node
    if connection.json:
        connection.printer.json({"unit": name, "node": node, "stopped": None})
    else:
        connection.printer.lines([text.clean(f"{node} runs {name}")])


def as_json(name: str, cluster: Survey) -> dict[str, Any] | None:
    """Return the JSON object for the request to stop a unit, or None if there is no request."""
    if name not in cluster.stops:
        return None
    return cluster.stops[name]._replace(confirmed=cluster.is_stopped(name))._asdict()


def describe(name: str, cluster: Survey) -> str:
    """Say who has stopped a unit, and how to start it again."""
    verb = "has stopped" if cluster.is_stopped(name) else "is stopping"
    command = f"raftctl units start {quote(name)}"
    return f"{cluster.stops[name].by} {verb} {name}; to start it again, run `{command}`"


def _check_elected(connection: CommandConnection, cluster: Survey, name: str) -> None:
    """Raise Failure unless the unit is the elected unit of a set, with or without agents."""
    for holder in survey.locks(connection).get(name, [])[:1]:
        if holder.status is QueueStatus.PART and name not in cluster.stops:
            refuse(f"{name} {holder.state}: stop or start that set instead")
    if name not in cluster.units and name not in survey.elected(connection):
        message = f"{name} is not an elected unit: run `raftctl units` to list the units"
        raise Failure(message, ExitCode.NOT_FOUND)


def _check_agents(connection: CommandConnection, name: str) -> None:
    """Refuse unless each agent has reported that it obeys the request."""
    for elapsed_s in _polls(connection):
        queue = survey.units(connection).get(name, [])
        if any(candidate.status.is_held for candidate in queue):
            _refuse_hold(name)
        old_nodes, unreported_nodes = _doubtful_agents(connection, name, queue)
        if old_nodes:
            refuse(
                f"cannot stop {name}, because its agent on {' and '.join(old_nodes)} is from raftd"
                " 0.7 and would ignore the request: upgrade raftd there, and run"
                f" `systemctl reload {quote(agent_of(name))}`"
            )
        if not unreported_nodes:
            return
        if elapsed_s >= _PATIENCE_S:
            break
    refuse(
        f"cannot stop {name}, because its agent on {' and '.join(unreported_nodes)} has not"
        " reported its version: try again, or run `raftctl doctor` for advice"
    )


def _doubtful_agents(
    connection: CommandConnection, name: str, queue: list[Candidate]
) -> tuple[list[str], list[str]]:
    """Return the nodes whose agents are from raftd 0.7, and those whose agents have no report."""
    reports = survey.reports(connection, {name: queue})
    nodes = {candidate.node for candidate in queue if candidate.status is not QueueStatus.PART}
    old_nodes = []
    unreported_nodes = []
    for node in sorted(nodes):
        report = reports[name, node]
        if report.machine:  # Agents of raftd 0.7 do not report this field.
            continue
        if report.phase:
            old_nodes.append(node)
        else:
            unreported_nodes.append(node)
    return old_nodes, unreported_nodes


def _request(connection: CommandConnection, name: str) -> None:
    """Store the request, unless another administrator has just done so."""
    awaited_holder(connection, name, force=False)
    node = Contact(connection).status.node
    by = formats.who(os.getuid(), node, sudo_user=os.environ.get("SUDO_USER", ""))
    request = Put(STOPS + name, stops.encode(Stop(by, int(time.time() * 1000))))
    is_first = Compare(STOPS + name, absent=True)
    is_not_held = Compare(HOLDS + name, absent=True)
    # A pending move would otherwise take effect at the next start.
    changes = (request, Delete(MOVES + name))
    is_written = conditional.write(connection, {}, *changes, only_if=[is_first, is_not_held])
    if not is_written and name in below(connection, HOLDS):
        _refuse_hold(name)


def _refuse_hold(name: str) -> None:
    refuse(f"{name} is in maintenance mode: first run `raftctl units resume {quote(name)}`")


def _await_stop(connection: CommandConnection, name: str) -> Survey:
    """Wait until the set has stopped, and return the state at that time. Raises Failure."""
    for _ in _polls(connection):
        cluster = Survey(connection)
        if name not in cluster.stops:
            message = f"{name} was not stopped, because another administrator has just started it"
            raise Failure(message, ExitCode.COMPARE_FAILED)
        holder = cluster.runs(name)
        if cluster.is_stopped(name):
            _check_released(connection, name)
            return cluster
        if holder is None:
            _confirm_without_agents(connection, name, cluster.stops[name])
        elif holder.status is QueueStatus.STUCK:
            raise _unconfirmed(name, f"{holder.node} {holder.state}")
    if holder is None:
        raise _unconfirmed(name, "no host has its lock")
    reason = Contact(connection).why_unconfirmed(holder.node)
    raise _unconfirmed(name, reason or f"{holder.node} has not finished stopping it")


def _confirm_without_agents(connection: CommandConnection, name: str, request: Stop) -> None:
    """Confirm the request if no host has the lock. An agent that comes later sees the request."""
    confirmation = Put(STOPS + name, stops.encode(request._replace(confirmed=True)))
    exists = Compare(STOPS + name, ">", created=0)
    has_no_agent = Compare(UNITS + name, held=0)
    conditional.write(connection, {}, confirmation, only_if=[exists, has_no_agent])


def _check_released(connection: CommandConnection, name: str) -> None:
    """Raise Failure if the last holder may still use what the expiry of a lease does not stop."""
    record = records.read(connection, name)
    if hazards := record.claim.in_use:
        reason = f"{record.claim.node} has not released {vetoes.describe(hazards)}"
        raise _unconfirmed(name, reason)


def _unconfirmed(name: str, reason: str) -> Failure:
    message = (
        f"cannot confirm that {name} has stopped, because {reason}. The request stays in force:"
        " run `raftctl doctor` for advice, or this command again to keep waiting"
    )
    return Failure(message, ExitCode.OUTCOME_UNKNOWN)


def _await_start(connection: CommandConnection, name: str) -> Candidate:
    """Wait until the set runs, and return its holder. Raises Failure."""
    hopeful_s = 0.0
    for elapsed_s in _polls(connection):
        cluster = Survey(connection)
        queue = cluster.units.get(name, [])
        if name in cluster.stops:
            message = f"{name} was not started, because another administrator has just stopped it"
            raise Failure(message, ExitCode.COMPARE_FAILED)
        if cluster.is_held(name):
            _refuse_hold(name)
        if queue and _is_serving(connection, name, queue[0]):
            return queue[0]
        if any(candidate.works for candidate in queue):
            hopeful_s = elapsed_s
        elif elapsed_s - hopeful_s >= _PATIENCE_S:
            states = "; ".join(f"on {host.node}: {host.state}" for host in queue)
            raise Failure(
                f"{name} is no longer stopped, but no host has started it"
                f" ({states or 'it has no agent'}): run `raftctl doctor` for advice"
            )
    message = f"{name} is no longer stopped, but is not running yet: see `raftctl units`"
    raise Failure(message, ExitCode.OUTCOME_UNKNOWN)


def _is_serving(connection: CommandConnection, name: str, holder: Candidate) -> bool:
    """Return whether the holder runs the set. Its status alone does not change during a stop."""
    report = survey.reports(connection, {name: [holder]})[name, holder.node]
    return Service([holder], {holder.lease: report}).says_it_runs


def _polls(connection: CommandConnection) -> Iterator[float]:
    """Yield the elapsed time at short intervals, at least once, until the command's timeout."""
    began = time.monotonic()
    yield 0.0
    while (elapsed_s := time.monotonic() - began) < (connection.timeout or WAIT_S):
        time.sleep(survey.POLL_S)
        yield elapsed_s
