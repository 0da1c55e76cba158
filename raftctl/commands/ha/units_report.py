"""The output of `raftctl units add`, `set` and `remove`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from shlex import quote
from typing import Any, NamedTuple

from raftctl.output.command_connection import CommandConnection
from raftd.ha.base import formats, text
from raftd.ha.base.margins import CLOCK_FACTOR
from raftd.ha.cluster import lease_calls
from raftd.ha.local.files import Files
from raftd.ha.local.settings_review import full_pgrep
from raftd.ha.provision.plan import Plan, agent_unit
from raftd.ha.systemd.unit import disk_of, ip_of
from raftd.reports import ClusterStatus
from raftd.workloads import stored_json
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus

_MIN_STOP_S = 4.0
_STEPS = {
    "written": ("Wrote", "Would write"),
    "deleted": ("Deleted", "Would delete"),
    "kept": ("Kept", "Would keep"),
    "disabled": ("Disabled", "Would disable"),
    "enabled": ("Enabled", "Would enable"),
    "accepted": ("Accepted", "Would accept"),
    "dropped": ("Dropped", "Would drop"),
    "stopped": ("Stopped", "Would stop"),
}


class _NotifyState(NamedTuple):
    """The part of an agent's saved state that says how its last notify command has failed."""

    failure: str = ""


def report(
    connection: CommandConnection,
    found: Mapping[str, Any],
    more: Sequence[tuple[str, str]],
    step: str,
) -> None:
    """Print the result of a command: the changes, other facts, warnings and a next step."""
    if connection.json:
        connection.printer.json({**found, "next_step": step})
        return
    rows = [(_STEPS[key][found["dry_run"]], each) for key in _STEPS for each in found.get(key, ())]
    rows += [*more, *(("Warning", each) for each in found["warnings"]), ("Next", step)]
    width = max(len(label) for label, _ in rows)
    connection.printer.lines(
        text.clean(f"{label:<{width}}  {line}") for label, line in rows if line
    )


def result(
    plan: Plan,
    queue: Sequence[Candidate],
    failure: str | None,
    preflight_failure: str | None,
    accepted: Sequence[str] = (),
) -> dict[str, Any]:
    """Return the JSON object that describes the changes of `plan`, and the set afterwards.

    `failure` is why the health check fails, "" if it passes, and None if it was not run.
    `preflight_failure` is the same for the preflight command. `accepted` are the new risks."""
    margins = plan.settings.margins_for(plan.names)
    enabled = [agent_unit(plan.unit)] if plan.enables_agent or plan.starts_agent else []
    hosts = [{"node": candidate.node, "state": candidate.state} for candidate in queue]
    return {
        "unit": plan.unit,
        "changed": plan.changes or bool(accepted),
        "accepted": list(accepted),
        "written": sorted(map(str, plan.writes)),
        "deleted": sorted(map(str, plan.deletes)),
        "kept": sorted(map(str, plan.kept)),
        "disabled": plan.disables,
        "enabled": enabled,
        "addresses": list(filter(None, map(ip_of, plan.names))),
        "disks": list(map(disk_of, plan.disks)),
        "node": queue[0].node if queue else None,
        "hosts": hosts,
        "ttl_ms": round(margins.ttl_s * 1000),
        "failover_ms": round((margins.ttl_s * CLOCK_FACTOR + margins.tick_s / 2) * 1000),
        "check": _trial(failure),
        "preflight": _trial(preflight_failure),
    }


def _trial(failure: str | None) -> dict[str, Any] | None:
    """Return the JSON object for one run of a health check or a preflight command."""
    if failure is None:
        return None
    return {"passes": not failure, "failure": failure or None}


def facts(
    plan: Plan, found: Mapping[str, Any], *, is_pending: bool, is_automatic: bool = True
) -> Iterator[tuple[str, str]]:
    """Yield the rows about the set. `is_pending` means that the holder keeps older settings."""
    if not found["changed"]:
        yield "Unchanged", f"{plan.unit} is already set up on this host"
    yield "Addresses", ", ".join(found["addresses"])
    yield "Disks", ", ".join(found["disks"])
    if check := found["check"]:
        yield "Check", "passes on this host" if check["passes"] else f"fails: {check['failure']}"
    elif plan.settings.check is not None:
        yield "Check", "not tried, because the service does not run here or the check uses pgrep -f"
    if plan.settings.preflight:
        yield "Preflight", _describe_preflight(found["preflight"])
    for index, each in enumerate(found["hosts"]):
        state = "starts" if index == 0 and each["state"] == QueueStatus.WAITS else each["state"]
        yield "Standby" if index else "Holder", f"{each['node']}: {state}"
    for each in found["differences"]:
        yield "Differs", f"compared with the holder, this host {each}"
    failover = f"about {formats.duration(found['failover_ms'])} after a host fails"
    if is_pending:
        failover += ", once the holder uses these settings"
    yield "Failover", failover if is_automatic else "not automatic after a host fails"


def _describe_preflight(trial: Mapping[str, Any] | None) -> str:
    if trial is None:
        return "not tried, because its pgrep -f would find this command"
    if trial["passes"]:
        return "passes on this host; on standbys, it runs without the set's disks and addresses"
    return f"fails: {trial['failure']}"


def about_preflight(failure: str | None) -> Iterator[str]:
    if failure:
        yield (
            f"the preflight command fails on this host ({failure}): run it as root to see why. It"
            " must work without the set's disks and addresses"
        )


def about_hosts(plan: Plan, queue: Sequence[Candidate], status: ClusterStatus) -> Iterator[str]:
    node, check = status.node, plan.settings.check
    excused = QueueStatus.UNFIT if check and (check.exclusive or not check.required) else None
    unable = {each.node for each in queue[1:] if not each.works and each.status is not excused}
    if status.restore_wait_ms:
        yield f"{plan.unit} cannot start until the wait after the restore or recovery has ended"
    elif len({node, *(each.node for each in queue)} - unable) < 2:
        lack = "no eligible standby" if unable else "no standby"
        yield f"{plan.unit} has {lack} at present, so the loss of one host would stop it"
    if check and (warning := full_pgrep(check)):
        yield f"{plan.unit}: {warning}"
    if any(each.node == node and each.status is QueueStatus.BROKEN for each in queue):
        yield f"after a repair, run `raftctl units reset-failed {quote(plan.unit)} {node}`"
    if status.failures_tolerated < 1:
        yield (
            f"the loss of one host would cost the cluster its quorum, and stop {plan.unit}:"
            " the cluster needs at least three healthy voters"
        )
    if any(member.name == node and member.drained for member in status.members):
        yield f"{node} is drained, so any other host takes precedence: see `raftctl undrain`"


def about_settings(plan: Plan, found: Mapping[str, Any]) -> Iterator[str]:
    margins, check = plan.settings.margins_for(plan.names), plan.settings.check
    stop_s = round(margins.term_s - margins.kill_s, 2)
    if not margins.only_addresses and margins.stop_s is None and stop_s < _MIN_STOP_S:
        yield (
            f"this TTL leaves {plan.unit} only {stop_s:g} s to stop in a network partition before"
            " it is killed: keep the default TTL for a service that stores data"
        )
    fails = _fails(found["check"])
    if check is not None and check.runs_on_standbys(plan.names) and fails and not check.exclusive:
        yield f"{plan.unit} moves to, or stays on, another host if the check passes there"
    if check is not None and not check.runs_on_standbys(plan.names):
        if margins.only_addresses:
            yield "the check does not run on standbys: check localhost, not the floating address"
        if check.required and fails:
            yield f"raftd stops and restarts {plan.unit} for as long as its check fails"


def about_old_setup(plan: Plan, removed: Collection[str]) -> Iterator[str]:
    for ip in sorted({*removed} - {*map(ip_of, plan.former)}):
        yield f"{plan.unit} does not have the address {ip} on this host"
    last = stored_json.decode(_NotifyState(), Files(plan.unit).state("notify")).failure
    if last and plan.changes and plan.table.get("notify") == plan.old_table.get("notify"):
        yield f"{last}. This change clears that finding, but not its cause"


def about_lease(
    connection: CommandConnection, plan: Plan, holder: Candidate, ttl_ms: int
) -> list[str]:
    """Name the settings that take effect only with the holder's next lease."""
    old = [
        f"{key} setting"
        for key in ("stop_time", "fence")
        if plan.table.get(key) != plan.old_table.get(key)
    ]
    lease = connection.do(lease_calls.leases(stale=True)).get(holder.lease)
    if lease is not None and lease.ttl_ms != ttl_ms:
        old.insert(0, f"TTL of {formats.duration(lease.ttl_ms)}")
    until = "until you move the set with `raftctl units move`"
    return [f"{holder.node} keeps its {' and its '.join(old)} {until}"] if old else []


def _fails(trial: Mapping[str, Any] | None) -> bool:
    return trial is not None and not trial["passes"]


def _repeat_advice(outcome: Mapping[str, Any], others: Sequence[str]) -> str:
    """Advise repeating a change on the other hosts, with a condition if it may be a mistake."""
    repeat = f"make the same change on {', '.join(others)}"
    if _fails(outcome["check"]) or _fails(outcome["preflight"]):
        return f"find out why the check or command fails here, before you {repeat}"
    if outcome["dropped"] or outcome["differences"]:
        return f"if this result is what you intended, {repeat}; otherwise, correct it here"
    return f"{repeat}, unless you already have"


def next_step(plan: Plan, outcome: Mapping[str, Any], status: ClusterStatus) -> str:
    """Return what the administrator should do next. `outcome` has the fields of `result`."""
    if outcome["dry_run"] and outcome["changed"]:
        return "run the command without --dry-run"
    if not (plan.has_agent or plan.starts_agent):
        return f"the agent is stopped: run `systemctl start {quote(agent_unit(plan.unit))}`"

    with_agent = {host["node"] for host in outcome["hosts"]}
    if plan.has_agent and plan.changes:
        others = sorted(with_agent - {status.node})
        if others:
            return _repeat_advice(outcome, others)

    members = {member.name for member in status.members}
    without_agent = sorted(members - with_agent - {status.node})
    has_both_copies = outcome["disks"] and len(outcome["hosts"]) >= 2  # A disk has two copies.
    if without_agent and not has_both_copies:
        same = "the same command" if plan.starts_agent else "the command from `raftctl units show`"
        hosts = f"the other hosts that may take over: {', '.join(without_agent)}"
        if outcome["disks"]:
            hosts = "the host that has the other copy of the disk"
        return f"run {same} on {hosts}"

    return _last_step(plan, outcome)


def _last_step(plan: Plan, outcome: Mapping[str, Any]) -> str:
    """Return what the administrator should do when all hosts have the set."""
    name = ip_of(outcome["unit"]) or outcome["unit"].removesuffix(".service")
    if any(host["state"] == QueueStatus.STOPPED for host in outcome["hosts"]):
        return (
            f"the set is stopped on all hosts: to start it, run `raftctl units start {quote(name)}`"
        )
    is_ready = plan.changes and not outcome["differences"] and not _fails(outcome["preflight"])
    for standby in outcome["hosts"][1:]:
        if is_ready and standby["state"] == QueueStatus.WAITS:
            return f"test a switchover with `raftctl units move {quote(name)} {standby['node']}`"
    return "verify the setup with `raftctl doctor`"
