"""`raftctl units add` and `set`: set up or change the failover of a set on this host."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from shlex import quote
from typing import Any

import click

from raftctl.commands.ha import units_report
from raftctl.output.command_session import CommandSession
from raftctl.parsing.completion import (
    complete_disks,
    complete_interfaces,
    complete_services,
    complete_units,
)
from raftctl.parsing.options import Command, pass_session
from raftd.ha.base import text
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import survey
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.session import fetch_status
from raftd.ha.provision import adding, conflicts, effects, existing, own_files, request, trials
from raftd.ha.provision.plan import Plan, agent_unit, make
from raftd.ha.provision.request import Request
from raftd.ha.systemd.unit import ip_of
from raftd.ha.systemd.unit_set import Graph
from raftd.workloads.agents import Report, local_data_advice
from raftd.workloads.keys import DISKS
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

_PAUSE_S = 10
_WITHOUT_SETTING = ("address", "disk", "remove_address", "no_check", "no_preflight", "no_notify")
"""The options of `set` that change something, and are not in `request.OPTIONS`."""
_EXAMPLES = """
raftctl units add 192.0.2.10/24 --check http://localhost/
raftctl units add nginx --address 192.0.2.10/24 --ttl 3s
raftctl units add nginx --preflight 'nginx -t'
raftctl units add postgresql --disk shop --address 192.0.2.10/24
raftctl units add 192.0.2.10/24 2001:db8::10/64 --name web
"""
_SET_EXAMPLES = """
raftctl units set nginx --ttl 5s
raftctl units set nginx --address 192.0.2.11/24
raftctl units set nginx --remove-address 192.0.2.10
raftctl units set postgresql --check-grace 10min
raftctl units set nginx --no-check --ttl default
"""
_OPTIONS = (
    click.option(
        "--address",
        multiple=True,
        metavar="ADDRESS",
        help="Move this floating address with UNIT. Can be repeated.",
    ),
    click.option(
        "--interface",
        metavar="NAME",
        shell_complete=complete_interfaces,
        help="Use this interface (default: the one in the address's network).",
    ),
    click.option(
        "--disk",
        multiple=True,
        metavar="NAME",
        shell_complete=complete_disks,
        help="Mount this replicated disk before UNIT starts. Can be repeated.",
    ),
    click.option("--check", "http", metavar="URL", help="Check the health with an HTTP request."),
    click.option(
        "--check-tcp", "tcp", metavar="[HOST:]PORT", help="Check that a TCP port is open."
    ),
    click.option(
        "--check-command", "command", metavar="COMMAND", help="Check with a shell command."
    ),
    click.option(
        "--check-grace", "grace", metavar="TIME", help="Allow a start this long to pass the check."
    ),
    click.option(
        "--preflight",
        metavar="COMMAND",
        help="Test each standby with a shell command, which must work without the set's disks and"
        " addresses. A failure is only a warning.",
    ),
    click.option(
        "--exclusive/--no-exclusive",
        default=None,
        help="Use only the one host on which the check passes, such as a database primary.",
    ),
    click.option(
        "--ttl",
        metavar="TIME",
        help="Set the TTL, and thus the failover time (default: 15s, or 2.4s for addresses).",
    ),
    click.option(
        "--stop-time", metavar="TIME", help="Allow an emergency stop this long (default: 4s)."
    ),
    click.option(
        "--fence/--no-fence",
        default=None,
        help="Let a watchdog reset the host if the set cannot stop in time.",
    ),
    click.option(
        "--notify",
        metavar="COMMAND",
        help="Run a shell command after the set has started or stopped.",
    ),
    click.option(
        "--force",
        is_flag=True,
        help="Skip the probe of a new address, and accept a failing check or a missing watchdog.",
    ),
    click.option("--dry-run", is_flag=True, help="Validate and show the changes, but make none."),
)


def _shared_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("words", nargs=-1, metavar="UNIT|ADDRESS...", shell_complete=complete_services)
@click.option("--name", metavar="NAME", help="Group addresses without a service as NAME.target.")
@click.option(
    "--replace", is_flag=True, help="Drop the existing addresses and settings that you omit."
)
@_shared_options
@pass_session
def add(session: CommandSession, /, **given: Any) -> None:
    """Set up failover for a service or a floating address.

    Run the same command as root on each host that may run the service. Start with the host that has
    the service's data: the first host keeps the service running, and the other hosts stop it and
    become standbys. Data moves with the service only on a replicated disk (--disk). The command
    warns if the service keeps data in a local directory.

    UNIT is a systemd service or target. ADDRESS is an unused IPv4 or IPv6 address with the prefix
    length of its network, and optionally an interface: 192.0.2.10/24 or 192.0.2.10/24/eth1.

    The command changes only this host. It writes the drop-ins and the settings file, disables the
    service and its triggers, and enables the agent. Files that you wrote or edited are never
    overwritten.

    If you repeat the command, it refuses to drop an address or a setting. To change only one thing,
    use `raftctl units set`. With --replace, the command drops the addresses and settings that you
    omit, but keeps disks. At a terminal, you have 10 seconds to press Ctrl-C before the command
    drops a live address or stops a service with local data.

    The exit status is 6 if the setup is refused, which changes nothing, and 1 if the service fails
    to start. It is 5 if this host lacks the service or a copy of a disk.
    """
    asked = request.for_units(given["words"], given["address"], given["interface"], given["name"])
    asked = request.with_settings(asked, given)._replace(may_drop=given["replace"])
    status = fetch_status(session)
    with own_files.locked():
        _change(session, status, asked, given, may_pause=os.isatty(2))


@click.command("set", cls=Command, examples=_SET_EXAMPLES)
@click.argument("unit", shell_complete=complete_units)
@click.option(
    "--remove-address",
    multiple=True,
    metavar="ADDRESS",
    help="Stop and remove this floating address. Can be repeated.",
)
@click.option("--no-check", is_flag=True, help="Remove the health check.")
@click.option("--no-preflight", is_flag=True, help="Remove the preflight command.")
@click.option("--no-notify", is_flag=True, help="Remove the notify command.")
@_shared_options
@pass_session
def set_(session: CommandSession, /, unit: str, **given: Any) -> None:
    """Change the addresses or settings of an elected service.

    Run the same command as root on each host of UNIT. It changes only what you specify, and the
    service keeps running. To reset a TIME, specify the word "default". A running service keeps its
    old TTL, stop time and fencing until you move it.

    The exit status is 5 if UNIT is not set up on this host. It is 6 if the change is refused, for
    example because it contradicts a file that you edited. A refusal changes nothing.
    """
    is_named = any(given[option] for option in _WITHOUT_SETTING)
    added = request.address_units(given["address"], given["interface"])
    if not is_named and all(given[each] is None for each in request.OPTIONS):
        raise click.UsageError("Specify what to change, as in --ttl 5s.")
    status = fetch_status(session)
    with own_files.locked():
        asked = existing.changed(unit, added, given["remove_address"])
        _change(session, status, request.with_settings(asked, given), given)


def _change(
    session: CommandSession,
    status: Mapping[str, Any],
    asked: Request,
    given: Mapping[str, Any],
    *,
    may_pause: bool = False,
) -> None:
    """Validate and apply a request, and print the result."""
    node, force, dry_run = status["node"], given["force"], given["dry_run"]
    graph = adding.current_graph(asked.unit, may_reload=not dry_run)
    plan = _plan(session, asked, graph, given["disk"])
    preflight_failure = trials.try_preflight(plan)  # first, because it can take long
    queue = survey.units(session).get(asked.unit, [])
    if plan.changes:
        conflicts.check(session, status, plan, probes=not force)
    is_standby = bool(queue) and queue[0].node != node
    failure = trials.try_check(plan)
    if not force:
        effects.prevent_outage(plan, None if is_standby else failure)
    # A standby is about to stop its service. With a mount, the next start may use other data.
    data = [] if any(m.role == "mount" for m in plan.members) else adding.local_data(plan)
    stopped = effects.stopped(plan, graph, is_standby=is_standby)
    if may_pause and not dry_run and _pause(plan, stopped, data):
        _change(session, status, asked, given)  # the cluster may have changed meanwhile
        return
    holder = adding.report(session, plan.unit, queue[0]) if is_standby else Report()
    differences = effects.differences(plan, graph, holder)
    warnings = list(units_report.about_old_setup(plan, asked.removed or ()))
    if plan.changes and not dry_run:
        adding.apply(plan, graph, is_standby=is_standby)
    can_queue = (plan.has_agent or plan.starts_agent) and not status.get("restore_wait_ms")
    if settles := plan.changes and not dry_run and can_queue:
        queue = adding.settle(session, plan, node)
        is_syncing = adding.is_syncing(plan)
        failure = trials.try_check(plan) if failure is None else failure
    held = adding.holders_data(session, plan, queue[0], node) if queue else []
    found = units_report.result(plan, queue, failure, preflight_failure)
    found |= {"dry_run": dry_run, "local_data": held or data, "differences": differences}
    found |= {"dropped": effects.dropped(plan), "stopped": [ip_of(n) or n for n in stopped]}
    warnings += units_report.about_hosts(plan, queue, status)
    warnings += units_report.about_settings(plan, found)
    warnings += units_report.about_preflight(preflight_failure)
    if held or data:
        warnings.append(local_data_advice(held or data, queue[0].node if held else node))
    lease_warnings = []
    if plan.has_agent and queue and not queue[0].status.is_held:
        lease_warnings = units_report.about_lease(session, plan, queue[0], found["ttl_ms"])
    warnings += lease_warnings
    own = next((each for each in queue if each.node == node), None)
    fails = settles and (own is None or (plan.starts_agent and _has_failed(own) and not is_syncing))
    step = "" if fails else units_report.next_step(plan, found, status)
    facts = list(units_report.facts(plan, found, is_pending=bool(lease_warnings)))
    units_report.report(session, found | {"warnings": warnings}, facts, step)
    if fails:
        state = "has no agent in the queue" if own is None else own.state
        journal = f"journalctl -u {quote(agent_unit(plan.unit))} -u {quote(plan.unit)}"
        raise Failure(f"{plan.unit} is set up on this host, but {state}: see `{journal}`")


def _plan(session: CommandSession, asked: Request, graph: Graph, disks: Sequence[str]) -> Plan:
    """Return the plan for a request with these replicated disks. Raises Failure."""
    if disks:
        asked = request.with_disks(asked, disks, below(session, DISKS))
    plan = make(asked, graph)
    if not asked.may_drop:
        effects.prevent_losses(plan)
    return plan


def _has_failed(own: Candidate) -> bool:
    return own.status in {Status.FAILED, Status.BROKEN, Status.CANNOT_START}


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
