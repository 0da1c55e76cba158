"""What a plan would drop, stop or endanger. No result quotes a command or a URL."""

from __future__ import annotations

import re
from shlex import quote

from raftd.ha.base.failure import refuse
from raftd.ha.local.files import Files
from raftd.ha.local.settings import KINDS
from raftd.ha.local.settings_review import check_digest, in_effect
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.plan import Plan
from raftd.ha.provision.request import flat
from raftd.ha.systemd.unit import ip_of
from raftd.ha.systemd.unit_set import Graph, comparable
from raftd.workloads import agents
from raftd.workloads.agents import Report


def dropped(plan: Plan) -> list[str]:
    """Return the IP addresses, and the names of the settings, that the set loses."""
    if not plan.changes:
        return []
    lost_settings = [key for key in plan.old_table if key not in plan.table]
    if "check" in plan.old_table and "check" in plan.table:
        lost_keys = [key for key in plan.old_table["check"] if key not in plan.table["check"]]
        # If the kind of the check changes, as from tcp to http, the set still has a check.
        lost_settings += [f"check.{key}" for key in lost_keys if key not in KINDS]
    return sorted(dropped_ips(plan)) + lost_settings


def prevent_losses(plan: Plan) -> None:
    """Refuse a plan that would drop an address or a setting, for `add` without --replace."""
    # Only --exclusive drops `required = false`, which makes the check stricter.
    losses = [name for name in dropped(plan) if name != "check.required"]
    if OwnFiles(plan.unit).settings in plan.kept:
        losses = sorted(dropped_ips(plan))  # The administrator's own file decides the settings.
    if losses:
        refuse(
            f"{plan.unit} is already set up on this host, and this command would drop"
            f" {', '.join(losses)}. To change only what you specify, use"
            f" `raftctl units set {quote(plan.unit)}`. To drop what you omit, use"
            " `raftctl units add --replace`"
        )


def dropped_ips(plan: Plan) -> set[str]:
    """Return the IP addresses that leave the set. One whose prefix length or interface changes gets
    another unit, but stays in the set."""
    former_ips = {ip_of(unit) for unit in plan.former}
    future_ips = {ip_of(unit) for unit in plan.names}
    return former_ips - future_ips


def stopped(plan: Plan, graph: Graph, *, is_standby: bool) -> list[str]:
    """Return the running units that stop on this host. These are the addresses that leave the set,
    the whole set if this host becomes a standby, and other units that systemd stops with them."""
    stopping = list(plan.former)
    if plan.starts_agent and is_standby:
        stopping += plan.names
    for name in stopping:  # The list grows, so that the loop also visits the added units.
        unit = graph[name]
        dependents = {user for user in unit.pulled_by if name in graph[user].requires}
        dependents.update(unit.parts)
        stopping.extend(sorted(dependents.difference(stopping, plan.names)))
    return [name for name in stopping if not graph[name].has_ended]


def differences(plan: Plan, graph: Graph, holder: Report) -> list[str]:
    """Describe how this host's set and settings would differ from those in the holder's report."""
    own_report = Report(
        phase=agents.WAITING,
        units=tuple(comparable(graph, plan.members)),
        fence=agents.FENCE_ON if plan.settings.margins.fences else "",
        in_effect=in_effect(plan.settings, plan.names),
    )
    descriptions = agents.differences(holder, own_report)
    # A digest is empty if there is no check, or if the check could contain a secret.
    own_digest = check_digest(plan.settings.check)
    if own_digest and holder.check_digest and own_digest != holder.check_digest:
        descriptions.append("checks another port or path")
    return descriptions


def prevent_outage(plan: Plan, failure: str | None) -> None:
    """Refuse a change after which the agent would stop the set, or could not start it again.

    `failure` is the reason why the check has just failed on this host. It is empty if the check has
    passed, and None if the check was not tried or this host is a standby."""
    old_values = flat(plan.old_table)
    new_values = flat(plan.table)
    enables_fence = new_values.get("fence") and not old_values.get("fence")
    if enables_fence and not Files(plan.unit).has_watchdog_daemon():
        refuse(
            f"a fenced {plan.unit} cannot start without a watchdog: first run a command such as"
            " `systemctl enable --now raftd-fence@watchdog0`, or use --force"
        )
    check = plan.settings.check
    if check is None or not plan.changes:
        return
    for ip in dropped_ips(plan):
        if re.search(rf"\b{re.escape(ip)}\b", check.target):
            refuse(
                f"the check needs {ip}, which would be dropped: change it too, or use --force,"
                f" after which a failing check stops {plan.unit}"
            )
    # If the agent already runs the same check, this change is not what would stop the set.
    changes_check = any(old_values.get(key) != new_values.get(key) for key in (*KINDS, "standby"))
    is_new_check = plan.starts_agent or changes_check
    if failure and is_new_check and not check.runs_on_standbys(plan.names):
        refuse(
            f"the check fails ({failure}), so raftd would stop {plan.unit}, which is running:"
            " correct the check or the service, or use --force"
        )
