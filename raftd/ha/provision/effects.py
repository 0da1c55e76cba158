"""What a plan would drop, stop or endanger. No result quotes a command or a URL."""

from __future__ import annotations

import re

from raftd.ha.base.failure import refuse
from raftd.ha.local.files import Files
from raftd.ha.local.settings import KINDS
from raftd.ha.local.settings_review import check_digest, in_effect
from raftd.ha.provision.plan import Plan
from raftd.ha.provision.request import flat
from raftd.ha.systemd.unit import ip_of
from raftd.ha.systemd.unit_set import Graph, comparable
from raftd.workloads import agents
from raftd.workloads.agents import Report


def dropped(plan: Plan) -> list[str]:
    """Return the IP addresses, and the names of the settings, that the set loses."""
    ips = sorted(set(map(ip_of, plan.former)) - set(map(ip_of, plan.names)))
    old, new = plan.old_table, plan.table
    names = [key for key in old if key not in new]
    if "check" in old and "check" in new:
        names += [f"check.{key}" for key in old["check"] if key not in (*new["check"], *KINDS)]
    return [*ips, *names] if plan.changes else []


def stopped(plan: Plan, graph: Graph, *, is_standby: bool) -> list[str]:
    """Return the running units that stop on this host."""
    names = [*plan.former, *(plan.names if plan.starts_agent and is_standby else ())]
    for name in names:  # the list grows by the units that systemd stops with them
        users = [each for each in graph[name].pulled_by if name in graph[each].requires]
        names.extend(sorted({*users, *graph[name].parts} - {*names, *plan.names}))
    return [each for each in names if not graph[each].has_ended]


def differences(plan: Plan, graph: Graph, holder: Report) -> list[str]:
    """Describe how this host would differ from the holder."""
    own = Report(
        agents.WAITING,
        tuple(comparable(graph, plan.members)),
        fence=agents.FENCE_ON if plan.settings.margins.fences else "",
        in_effect=in_effect(plan.settings, plan.names),
    )
    digests = {holder.check_digest, check_digest(plan.settings.check)} - {""}
    return agents.differences(holder, own) + ["checks another port or path"] * (len(digests) > 1)


def prevent_outage(plan: Plan, failure: str | None) -> None:
    """Refuse a change after which the agent would stop the set, or could not start it again.
    `failure` is why the check fails, unless this host is a standby."""
    check, old, new = plan.settings.check, flat(plan.old_table), flat(plan.table)
    if new.get("fence") and not old.get("fence") and not Files(plan.unit).has_watchdog_daemon():
        refuse(
            f"a fenced {plan.unit} cannot start without a watchdog: first run a command such as"
            " `systemctl enable --now raftd-fence@watchdog0`, or use --force"
        )
    if check is None or not plan.changes:
        return
    for ip in set(map(ip_of, plan.former)) - set(map(ip_of, plan.names)):
        if re.search(rf"\b{re.escape(ip)}\b", check.target):
            refuse(f"the check needs {ip}, which would be dropped: change it too, or use --force")
    is_new = plan.starts_agent or any(old.get(key) != new.get(key) for key in (*KINDS, "standby"))
    if failure and is_new and not check.runs_on_standbys(plan.names):
        refuse(
            f"the check fails ({failure}), so raftd would stop {plan.unit}, which is running:"
            " correct the check or the service, or use --force"
        )
