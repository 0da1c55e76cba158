"""`raftctl drain` and `raftctl undrain`: move leadership and services off a node, and allow them
back."""

from __future__ import annotations

import sys
from contextlib import suppress

import click

from raftctl.commands.ha import drain_note, drain_strict, drain_targets
from raftctl.commands.ha.eviction import HELD, NO_STANDBY, Eviction
from raftctl.diagnosis.contact import Contact
from raftctl.diagnosis.switchover_warnings import SwitchoverWarnings
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_members
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import node_calls, survey
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.survey import Survey
from raftd.ha.reboot import turns
from raftd.workloads.drain_notes import MAX_REASON, DrainNote
from raftd.workloads.keys import DRAIN_REQUESTED, DRAINED
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

_EXAMPLES = """
raftctl drain           the local node, for example before an upgrade
raftctl drain node2     another node
raftctl drain --strict  fail unless it is safe to power the host off
raftctl drain --reason "disk swap"
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("name", required=False, shell_complete=complete_members)
@click.option("--force", is_flag=True, help="Drain even if no other voter can become the leader.")
@click.option(
    "--strict",
    is_flag=True,
    help="Fail unless the node's services run on other hosts and the node is safe to stop.",
)
@click.option(
    "--reason",
    default="",
    metavar="TEXT",
    help="Record why the node is drained, for `raftctl status` and `raftctl events`.",
)
@pass_connection
def drain(
    connection: CommandConnection, name: str | None, force: bool, strict: bool, reason: str
) -> None:
    """Move leadership and services off a node for maintenance.

    NAME defaults to the local node. If the node is the leader, it transfers leadership. Its elected
    services (see `raftctl units`) switch over to other nodes, and the command waits until they run
    there.

    The node stays drained, even across restarts, until you run `raftctl undrain`. A drained node
    still votes and replicates all data, but it becomes the leader or runs a service only if no
    other node can. `raftctl status` shows it as drained, and who drained it.

    By default, the command succeeds even if a service cannot move. With --strict, the exit status
    is 6 if a service stays on the node, if it does not run or fails its health check on its new
    host, or if the quorum or a replicated disk needs the node. The node stays drained, so you can
    fix the cause and repeat the command. However, --strict refuses before it drains the node if a
    service works there, and all standbys fail its preflight command or lack its local data or one
    of its addresses or mounts.

    --strict also waits for the jobs of `raftctl once` that are running on the node's host. If a job
    is overdue, or outlasts a --timeout that you specify, the exit status is 6.

    If the node is running but the leader cannot reach it, the command closes the leases of its
    services, which makes the node's host stop them. It refuses, with exit status 6, if one of these
    services has a shared disk or an unprotected container, but no fencing.
    """
    if len(reason) > MAX_REASON:
        message = f"it has {len(reason)} characters: shorten it to at most {MAX_REASON}"
        raise click.BadParameter(message, param_hint="--reason")
    run_drain(connection, name, force=force, strict=strict, reason=reason.strip())


def run_drain(
    connection: CommandConnection,
    name: str | None = None,
    *,
    force: bool = False,
    strict: bool = False,
    for_reboot: bool = False,
    reason: str = "",
) -> None:
    """Drain a node and print the result. Only a drain `for_reboot` ends with the reboot's turn."""
    before: dict[str, list[Candidate]] = {}
    with suppress(Failure):  # a service may already have moved when the node responds
        before = survey.units(connection, stale=True)
    warnings = SwitchoverWarnings(connection, before)
    _refuse_unstoppable_sets(connection, name, before, warnings)
    route = drain_targets.choose(connection, name, before, warnings)
    if strict:
        drain_strict.refuse_outages(connection, route)
    note = DrainNote(began=drain_note.revision(connection), for_reboot=for_reboot, reason=reason)
    with drain_targets.moves_requested(connection, route):
        who, eviction = _drain_node(connection, name, before, force=force)
    drain_targets.warn(route, warnings)
    if not for_reboot:
        turns.keep_drained(connection, who)
    drain_note.record(connection, who, note)
    if not connection.json:
        connection.printer.lines([clean(_describe_leadership(connection, who))])
    units = _move_units(connection, who, before, eviction)
    for unit, holder in units:
        warnings.warn_about_lost_units(unit, who, holder.node)
    reasons: list[str] = []
    if strict:
        connection.printer.flush()
        reasons, units, *_ = drain_strict.wait(connection, who, dict(units))
        drain_strict.warn_about_return(connection, who)
    if connection.json:
        rows = [
            {"unit": unit, "node": holder.node, "state": holder.state} for unit, holder in units
        ]
        verdict = {"safe_to_stop": not reasons, "reasons": reasons} if strict else {}
        connection.printer.json({"name": who, "drained": True, "units": rows, **verdict})
    else:
        for unit, holder in units:
            message = _describe_unit(unit, holder, who, before.get(unit, []), eviction)
            connection.printer.lines([clean(message)])
    if reasons:
        connection.printer.flush()
        message = f"{who} is drained, but not safe to stop: {'; '.join(reasons)}"
        remedy = f"Run `raftctl doctor` for advice, or `raftctl undrain {who}` to cancel the drain"
        raise Failure(f"{message}. {remedy}", ExitCode.REFUSED)
    if strict and not connection.json:
        connection.printer.lines([clean(f"{who} is safe to stop")])


def _refuse_unstoppable_sets(
    connection: CommandConnection,
    name: str | None,
    before: dict[str, list[Candidate]],
    warnings: SwitchoverWarnings,
) -> None:
    """Refuse the drain if it would stop a service that could then not leave the node."""
    for unit, (holder, *_) in before.items():
        has_outside_mounts = warnings.report(unit, holder.node).outside_mounts
        if has_outside_mounts and holder.node == (name or connection.do(node_calls.status()).node):
            warnings.refuse_if_unstoppable(unit, holder.node)


def _describe_leadership(connection: CommandConnection, who: str) -> str:
    try:
        leader = Contact(connection).status.leader
    except Failure:
        return f"{who} is drained"
    if leader == who:
        return f"{who} is drained, but stays the leader until another voter can take over"
    return f"{who} is drained: it is not the leader"


def _describe_unit(
    unit: str, holder: Candidate, who: str, before: list[Candidate], eviction: Eviction
) -> str:
    """Say where a service is now. `before` is its queue from before the drain of `who`."""
    if holder.node != who:
        return f"{unit} {holder.state} on {holder.node}"
    why = eviction.staying.get(unit, HELD if holder.status.is_held else NO_STANDBY)
    message = f"{unit} stays on {who}, because {why}"
    # An agent that has released the lock rejoins the queue with a new lease.
    if before and before[0].status.is_running and before[0].lease != holder.lease:
        message += "; it was interrupted by an attempt to move it"
    return message


def _drain_node(
    connection: CommandConnection,
    name: str | None,
    before: dict[str, list[Candidate]],
    *,
    force: bool,
) -> tuple[str, Eviction]:
    """Drain the node, or leave a request for a node that the leader cannot reach. Return the node's
    name, and the eviction for its services."""
    if name is not None and before:
        eviction = Eviction(connection, name)
        contact = eviction.fetch_contact()
        holders = [queue[0] for queue in before.values()]
        renews = any(holder.node == name and holder.status.is_running for holder in holders)
        if contact.is_partitioned(name) or (renews and contact.misses_requests(name)):
            cluster = Survey(connection)
            eviction.plan(cluster, cluster.units)  # any refusal must precede the first change
            if name not in cluster.drained:
                _put_key(connection, name, DRAIN_REQUESTED)
            return name, eviction
    who = connection.do(node_calls.drain(name, force=force))
    if survey.units(connection, stale=True):
        # The node also writes this key, but slightly later.
        try:
            _put_key(connection, who, "")
        except Failure as failure:
            raise Failure(
                f"{who} is drained, but its services move only when it can write to the cluster"
                f" again. Run `raftctl drain {who}` on a host that can write, or cancel the drain"
                f" with `raftctl undrain` on {who}",
                failure.code,
            ) from failure
    return who, Eviction(connection, who)


def _put_key(connection: CommandConnection, who: str, value: str) -> None:
    connection.do(calls.put(f"{DRAINED}{who}", value, None))


def _move_units(
    connection: CommandConnection, who: str, before: dict[str, list[Candidate]], eviction: Eviction
) -> list[tuple[str, Candidate]]:
    """Wait until other nodes have taken over the services of the node `who`.

    Return each of these services with its current holder.
    """
    if not survey.units(connection, stale=True):
        return []  # a cluster without elected services can be drained even without a quorum
    # A service may have left the node since `before`, or have arrived there.
    leaving: list[str] = []
    for queues in (before, Survey(connection).units):
        for unit, queue in queues.items():
            if queue[0].node == who and unit not in leaving:
                leaving.append(unit)

    def final_holders(cluster: Survey) -> list[tuple[str, Candidate]] | None:
        """Return each service with its holder, or None while a switchover is in progress."""
        active = [unit for unit in leaving if not cluster.is_stopped(unit)]
        holders = [(unit, cluster.units[unit][0]) for unit in active if unit in cluster.units]
        eviction.poll(cluster, leaving)
        for unit, holder in holders:
            if unit not in eviction.staying and _is_moving(cluster, unit, holder, who):
                return None
        return holders

    return survey.until(connection, final_holders, who, leaving)


def _is_moving(cluster: Survey, unit: str, holder: Candidate, drained: str) -> bool:
    """Return whether the switchover of `unit` away from the node `drained` is still in progress."""
    if holder.node == drained:
        return not cluster.stays(unit)
    return holder.status is QueueStatus.WAITS  # The new holder has yet to start the service.


@click.command(cls=Command, examples="raftctl undrain")
@click.argument("name", required=False, shell_complete=complete_members)
@pass_connection
def undrain(connection: CommandConnection, name: str | None) -> None:
    """Return a drained node to service after maintenance.

    The node is eligible again to become the leader and to run elected services. NAME defaults to
    the local node.
    """
    drained = below(connection, DRAINED, stale=True)
    is_only_requested = drained.get(name or "") == DRAIN_REQUESTED
    if name is not None and is_only_requested and Contact(connection).misses_requests(name):
        who = name
        message = f"withdrew the request to drain {who}; a drain that was run on {who} itself stays"
    else:
        who = connection.do(node_calls.undrain(name))
        message = _describe_undrain(who, sorted(drained))
    if _has_drain_key(connection, who):
        try:
            connection.do(calls.delete(f"{DRAINED}{who}", prefix=False))
            drain_note.delete(connection, who)
        except Failure as failure:
            if survey.units(connection, stale=True):  # otherwise the node may do it later
                message += ", but services avoid it until it can write: run `raftctl doctor`"
                raise Failure(message, failure.code) from failure
    if connection.json:
        connection.printer.json({"name": who, "drained": False})
    else:
        connection.printer.lines([clean(message)])


def _describe_undrain(who: str, drained_before: list[str]) -> str:
    if who in drained_before:
        return f"{who} is no longer drained"
    if drained_before:
        return f"{who} is not drained; still drained: {', '.join(drained_before)}"
    return f"{who} is not drained"


def _has_drain_key(connection: CommandConnection, who: str) -> bool:
    """Return whether the store lists the node as drained. Warn if that cannot be determined."""
    if who in below(connection, DRAINED, stale=True):
        return True
    if not survey.units(connection, stale=True):
        return False  # Only a cluster with elected services has requests for a drain.
    try:
        return who in below(connection, DRAINED)
    except Failure:
        message = (
            f"cannot check whether another host has requested a drain of {who}. If so, run"
            f" `raftctl undrain {who}` on that host too"
        )
        print(clean(f"raftctl: warning: {message}"), file=sys.stderr)
        return False
