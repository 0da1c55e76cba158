"""`raftctl units add`: sets up failover for a service or for floating addresses on this host."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Any

import click

from raftctl.output.command_session import CommandSession
from raftctl.parsing.completion import complete_disks, complete_interfaces, complete_services
from raftctl.parsing.options import Command, pass_session
from raftd.ha.base import formats, text
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import CLOCK_FACTOR
from raftd.ha.cluster import survey
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.session import fetch_status
from raftd.ha.local.settings_review import false_match
from raftd.ha.provision import adding, conflicts, own_files, request
from raftd.ha.provision.plan import Plan, agent_unit, make
from raftd.ha.systemd.unit import disk_of, ip_of
from raftd.workloads.agents import local_data_advice
from raftd.workloads.keys import DISKS
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

_MIN_STOP_S = 4.0
_STEPS = {
    "written": ("Wrote", "Would write"),
    "deleted": ("Deleted", "Would delete"),
    "kept": ("Kept", "Would keep"),
    "disabled": ("Disabled", "Would disable"),
    "enabled": ("Enabled", "Would enable"),
}
_EXAMPLES = """
raftctl units add 192.0.2.10/24 --check http://localhost/
raftctl units add nginx --address 192.0.2.10/24 --ttl 3s
raftctl units add postgresql --disk shop --address 192.0.2.10/24
raftctl units add 192.0.2.10/24 2001:db8::10/64 --name web
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("words", nargs=-1, metavar="UNIT|ADDRESS...", shell_complete=complete_services)
@click.option(
    "--address",
    multiple=True,
    metavar="ADDRESS",
    help="Move this floating address with UNIT. Can be repeated.",
)
@click.option(
    "--interface",
    metavar="NAME",
    shell_complete=complete_interfaces,
    help="Use this interface (default: the one in the address's network).",
)
@click.option(
    "--disk",
    multiple=True,
    metavar="NAME",
    shell_complete=complete_disks,
    help="Mount this replicated disk before UNIT starts. Can be repeated.",
)
@click.option("--name", metavar="NAME", help="Group addresses without a service as NAME.target.")
@click.option("--check", "http", metavar="URL", help="Check the health with an HTTP request.")
@click.option("--check-tcp", "tcp", metavar="[HOST:]PORT", help="Check that a TCP port is open.")
@click.option("--check-command", "command", metavar="COMMAND", help="Check with a shell command.")
@click.option(
    "--exclusive",
    is_flag=True,
    help="The check passes on only one host, such as a database primary. Never use another host.",
)
@click.option(
    "--ttl",
    metavar="TIME",
    help="Set the TTL, which determines the failover time (default: 15s, or 2.4s for addresses).",
)
@click.option(
    "--force",
    is_flag=True,
    help="Skip the probe for another device with the address, and accept a failing check.",
)
@click.option("--dry-run", is_flag=True, help="Validate and show the changes, but make none.")
@pass_session
def add(session: CommandSession, /, force: bool, dry_run: bool, **given: Any) -> None:
    """Set up failover for a service or a floating address.

    Run the same command as root on each host that may run the service. Start with the host that has
    the service's data: the first host keeps the service running, and the other hosts stop it and
    become standbys. Data moves with the service only on a replicated disk (--disk). The command
    warns if the service keeps data in a local directory.

    UNIT is a systemd service or target. ADDRESS is an unused IPv4 or IPv6 address with the prefix
    length of its network, and optionally an interface: 192.0.2.10/24 or 192.0.2.10/24/eth1.

    The command changes only this host. It writes the drop-ins and the settings file, disables the
    service and its triggers, and enables the agent. To change the setup, repeat the command with
    all options that should apply. Only disks are kept if you omit them. Files that you wrote or
    edited are never overwritten.

    The exit status is 6 if the setup is refused, which changes nothing, and 1 if the service fails
    to start. It is 5 if this host lacks the service or a copy of a disk.
    """
    asked = request.for_units(given["words"], given["address"], given["interface"], given["name"])
    checks = {kind: given[kind] for kind in ("http", "tcp", "command")}
    asked = request.with_settings(asked, given["ttl"], checks, exclusive=given["exclusive"])
    status = fetch_status(session)
    with own_files.locked():
        if given["disk"]:
            asked = request.with_disks(asked, given["disk"], below(session, DISKS))
        queue = survey.units(session).get(asked.unit, [])
        graph = adding.current_graph(asked.unit, may_reload=not dry_run)
        plan, node = make(asked, graph), status["node"]
        if plan.changes:
            conflicts.check(session, status, plan, probes=not force)
        is_standby = bool(queue) and queue[0].node != node
        failure = adding.try_check(plan)
        if failure and not (force or is_standby):
            adding.protect_running_set(plan, failure)
        # A standby is about to stop its service. With a mount, the next start may use other data.
        data = [] if any(m.role == "mount" for m in plan.members) else adding.local_data(plan)
        if applies := plan.changes and not dry_run:
            adding.apply(plan, graph, is_standby=is_standby)
            queue = adding.settle(session, plan, node)
            is_syncing = adding.is_syncing(plan)
            failure = adding.try_check(plan) if failure is None else failure
    held = adding.holders_data(session, plan, queue[0], node) if queue else []
    found = _result(plan, queue, failure) | {"dry_run": dry_run, "local_data": held or data}
    found["warnings"] = [*_about_hosts(plan, queue, status), *_about_settings(plan, found)]
    if held or data:
        found["warnings"].append(local_data_advice(held or data, queue[0].node if held else node))
    if not plan.starts_agent and queue and not queue[0].status.is_held:
        held_ms = survey.leases(session).get(queue[0].lease, {}).get("ttl_ms")
        if held_ms not in {None, found["ttl_ms"]}:
            old = f"{queue[0].node} keeps its TTL of {formats.duration(held_ms)}"
            found["warnings"].append(f"{old} until you move the set with `raftctl units move`")
    own = next((each for each in queue if each.node == node), None)
    fails = applies and (own is None or (plan.starts_agent and _has_failed(own) and not is_syncing))
    report(session, found, list(_facts(plan, found)), "" if fails else _next_step(found, status))
    if fails:
        state = "has no agent in the queue" if own is None else own.state
        journal = f"journalctl -u {quote(agent_unit(plan.unit))} -u {quote(plan.unit)}"
        raise Failure(f"{plan.unit} is set up on this host, but {state}: see `{journal}`")


def _has_failed(own: Candidate) -> bool:
    return own.status in {Status.FAILED, Status.BROKEN, Status.CANNOT_START}


def report(
    session: CommandSession, found: Mapping[str, Any], facts: Sequence[tuple[str, str]], step: str
) -> None:
    """Print the result of `add` or `remove`: the changes, other facts, warnings and a next step."""
    if session.json:
        session.printer.json({**found, "next_step": step})
        return
    rows = [(_STEPS[key][found["dry_run"]], each) for key in _STEPS for each in found.get(key, ())]
    rows += [*facts, *(("Warning", each) for each in found["warnings"]), ("Next", step)]
    width = max(len(label) for label, _ in rows)
    session.printer.lines(text.clean(f"{label:<{width}}  {line}") for label, line in rows if line)


def _result(plan: Plan, queue: Sequence[Candidate], failure: str | None) -> dict[str, Any]:
    margins = plan.settings.margins_for(plan.names)
    return {
        "unit": plan.unit,
        "changed": plan.changes,
        "written": sorted(map(str, plan.writes)),
        "deleted": sorted(map(str, plan.deletes)),
        "kept": sorted(map(str, plan.kept)),
        "disabled": plan.disables,
        "enabled": [agent_unit(plan.unit)] if plan.enables_agent or plan.starts_agent else [],
        "addresses": list(filter(None, map(ip_of, plan.names))),
        "disks": list(map(disk_of, plan.disks)),
        "node": queue[0].node if queue else None,
        "hosts": [{"node": each.node, "state": each.state} for each in queue],
        "ttl_ms": round(margins.ttl_s * 1000),
        "failover_ms": round((margins.ttl_s * CLOCK_FACTOR + margins.tick_s / 2) * 1000),
        "check": None if failure is None else {"passes": not failure, "failure": failure or None},
    }


def _facts(plan: Plan, found: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    if not plan.changes:
        yield "Unchanged", f"{plan.unit} is already set up on this host"
    yield "Addresses", ", ".join(found["addresses"])
    yield "Disks", ", ".join(found["disks"])
    if check := found["check"]:
        yield "Check", "passes on this host" if check["passes"] else f"fails: {check['failure']}"
    elif plan.settings.check is not None:
        yield "Check", "not tried, because only the agent's result would be meaningful"
    for index, each in enumerate(found["hosts"]):
        state = "starts" if index == 0 and each["state"] == Status.WAITS else each["state"]
        yield "Standby" if index else "Holder", f"{each['node']}: {state}"
    yield "Failover", f"about {formats.duration(found['failover_ms'])} after a host fails"


def _about_hosts(
    plan: Plan, queue: Sequence[Candidate], status: Mapping[str, Any]
) -> Iterator[str]:
    node, check = status["node"], plan.settings.check
    excused = Status.UNFIT if check and (check.exclusive or not check.required) else None
    unable = {each.node for each in queue[1:] if not each.works and each.status is not excused}
    if len({node, *(each.node for each in queue)} - unable) < 2:
        yield f"{plan.unit} has no standby yet, so the loss of one host would stop it"
    if check and (warning := false_match(check, [plan.unit], node)):
        yield f"{plan.unit}: {warning}"
    if status["failures_tolerated"] < 1:
        yield (
            f"the loss of one host would cost the cluster its quorum, and stop {plan.unit}:"
            " the cluster needs at least three healthy voters"
        )
    if any(each["name"] == node and each.get("drained") for each in status["members"]):
        yield f"{node} is drained, so any other host takes precedence: see `raftctl undrain`"


def _about_settings(plan: Plan, found: Mapping[str, Any]) -> Iterator[str]:
    margins, check = plan.settings.margins_for(plan.names), plan.settings.check
    stop_s = round(margins.term_s - margins.kill_s, 2)
    if not margins.only_addresses and margins.stop_s is None and stop_s < _MIN_STOP_S:
        yield (
            f"this TTL leaves {plan.unit} only {stop_s:g} s to stop in a network partition before"
            " it is killed: omit --ttl for a service that stores data"
        )
    if check is not None and not check.runs_on_standbys(plan.names):
        if margins.only_addresses:
            yield "the check does not run on standbys: check localhost, not the floating address"
        if check.required and found["check"] and not found["check"]["passes"]:
            yield f"raftd stops and restarts {plan.unit} for as long as its check fails"


def _next_step(found: Mapping[str, Any], status: Mapping[str, Any]) -> str:
    if found["dry_run"] and found["changed"]:
        return "run the command without --dry-run"
    nodes = [each["node"] for each in found["hosts"]]
    if others := sorted({each["name"] for each in status["members"]} - {*nodes, status["node"]}):
        hosts = f"the other hosts that may take over: {', '.join(others)}"
        if not found["disks"]:
            return f"run the same command on {hosts}"
        if len(nodes) < 2:
            return "run the same command on the host that has the other copy of the disk"
    name = ip_of(found["unit"]) or found["unit"].removesuffix(".service")
    for each in found["hosts"][1:]:
        if each["state"] == Status.WAITS:
            return f"test a switchover with `raftctl units move {quote(name)} {each['node']}`"
    return "verify the setup with `raftctl doctor`"
