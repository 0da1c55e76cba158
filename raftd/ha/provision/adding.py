"""Applies the plan of `raftctl units add` or `set`, and observes the result. Raises Failure."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.failure import Failure
from raftd.ha.base.programs import JOB_S, ProgramFailed, run
from raftd.ha.cluster import survey
from raftd.ha.cluster.session import Session
from raftd.ha.local.files import Files
from raftd.ha.local.probes import probe
from raftd.ha.local.settings import are_addresses
from raftd.ha.provision.conflicts import in_child
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.plan import Plan, agent_unit
from raftd.ha.systemd.local_data import directories
from raftd.ha.systemd.processes import Groups
from raftd.ha.systemd.storage import find_storage
from raftd.ha.systemd.unit import ip_of, query
from raftd.ha.systemd.unit_set import Graph, lock_names, mount_users
from raftd.workloads import agents
from raftd.workloads.disks import SYNCING
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

TIMEOUT_S = 20.0
"""How long a command waits for an agent to act."""
_FIRST_PROBE_S = 3.0
"""A new agent publishes `Status.UNFIT` until its first probe has passed."""
_FIRST_REPORT_S = 8.0
"""Long enough for a new holder's first two searches for local data."""
_AGENT_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


def systemctl(*words: str) -> None:
    run("systemctl", *words, timeout_s=JOB_S)


def current_graph(name: str, *, may_reload: bool) -> Graph:
    """Return this host's units. Edits must be loaded now, or they would escape the validation."""
    if may_reload and "yes" in run("systemctl", "show", "-P", "NeedDaemonReload", "--", name):
        systemctl("daemon-reload")
    return Graph(query, Files(name).hints())


def polls(seconds: float = TIMEOUT_S) -> Iterator[float]:
    """Yield the elapsed time at short intervals, for this long."""
    began = time.monotonic()
    while (elapsed_s := time.monotonic() - began) < seconds:
        yield elapsed_s
        time.sleep(0.1)


def apply(plan: Plan, graph: Graph, *, is_standby: bool) -> None:
    """Change this host. `is_standby` means that another host already has the lock."""
    own, agent = OwnFiles(plan.unit), agent_unit(plan.unit)
    with own.changing():
        # No agent may start without its settings, and no service may start an unguarded address.
        first = [each for each in plan.writes if each in {own.settings, own.target}]
        for path in first:
            own.write(path, plan.writes[path])
        _save_set(plan, graph)
        systemctl("enable", "--no-reload", "--", agent)
        for path in plan.writes.keys() - first:
            own.write(path, plan.writes[path])
        for path in plan.deletes:
            own.delete(path)
        _disable(plan.disables, own.target.parent)
        systemctl("daemon-reload")
        if plan.has_agent:
            _stop_former_addresses(plan)
            systemctl("reload", "--", agent)
            return
        stop(plan.former)
        _save_set(plan, graph, without=plan.former)
        if plan.starts_agent:
            if is_standby:  # the agent would allow only the time of an emergency stop
                stop([each.name for each in plan.members if each.role != "mount"])
            _start_agent(agent)


def _save_set(plan: Plan, graph: Graph, without: Sequence[str] = ()) -> None:
    """Save the present and future members, so that the next reload of systemd guards them all."""
    files = Files(plan.unit)
    former = [each for each in files.members() if each.name not in {*plan.names, *without}]
    try:
        for _ in polls():
            if files.save([*plan.members, *former], files.other_sets()):
                break
        files.save_users(mount_users(graph, plan.members))
        storage = find_storage(graph, plan.members, files.other_sets(), files.storage_units())
        files.save_storage(storage)
        if not files.is_registered() and not files.permits():
            # An agent that was disabled has left the guard open.
            OwnFiles(plan.unit).pending.with_name(plan.unit).unlink(missing_ok=True)
    except OSError as error:
        raise Failure(f"cannot save the set of {plan.unit}: {error}") from None


def _disable(units: Sequence[str], directory: Path) -> None:
    """Disable units. systemctl also deletes the link to a unit file that is stored elsewhere."""
    names = {*units, *(re.sub(r"@.*\.", "@.", each) for each in units)}
    links = {path: path.readlink() for name in names if (path := directory / name).is_symlink()}
    try:
        for scope in (["--runtime"], []) if units else ():
            systemctl("disable", "--no-reload", *scope, "--", *units)
    finally:
        for path, target in links.items():
            with suppress(FileExistsError):
                path.symlink_to(target)


def stop(units: Sequence[str]) -> None:
    """Stop those of the units that are running."""
    if units and (left := [each.id for each in query(units) if not each.has_ended]):
        systemctl("stop", "--", *left)


def _start_agent(agent: str) -> None:
    try:
        systemctl("start", "--", agent)
    except ProgramFailed as error:
        reason = run("systemctl", "show", "-P", "StatusText", "--", agent).strip()
        raise Failure(f"cannot start {agent}: {reason or error}") from None


def _stop_former_addresses(plan: Plan) -> None:
    """Stop the addresses that have left the set. An earlier stop would count as a failure of the
    set, and after its reload the agent would no longer supervise them."""
    for _ in polls():
        former = [m for m in Files(plan.unit).members() if m.name not in plan.names]
        if not any(each.starts for each in former if each.role == "address"):
            stop([each.name for each in former if each.role == "address"])
            return
    raise Failure(f"the agent of {plan.unit} has not noticed the change: see `raftctl doctor`")


def try_check(plan: Plan) -> str | None:
    """Run the check once. Return why it fails, an empty string if it passes, or None if the result
    would mean nothing. A command's output may contain a password, so it is not returned."""
    if (check := plan.settings.check) is None:
        return None
    if re.search(r"\bpgrep\b.*\s(-\w*f|--full)", check.target):
        return None  # it would find the command line of this process
    if not check.runs_on_standbys(plan.names) and not _is_up(plan, check.target):
        return None

    def work() -> None:
        os.chdir("/")
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.environ.clear()
        os.environ.update(_AGENT_ENVIRONMENT)
        probe(check)()

    status, output = in_child(work, seconds := min(check.timeout_s, TIMEOUT_S))
    if not status:
        return "" if status == 0 else f"no response in {seconds:g} s"
    return f"exit status {status}" if check.kind == "command" or not output else output.strip()


def _is_up(plan: Plan, mentioned_in: str) -> bool:
    """Return whether the elected unit is active, with the addresses that a text mentions."""
    addresses = [each for each in plan.names if ip_of(each) and ip_of(each) in mentioned_in]
    return all(each.is_active for each in query([plan.unit, *addresses]))


def local_data(plan: Plan) -> list[str]:
    """Return the directories in which the set's running processes keep data on this host."""

    def work() -> None:
        pids = [Groups().processes(each.group) for each in plan.members if each.starts]
        os.write(2, "\n".join(directories(pids, plan.names)).encode())

    status, output = in_child(work, IO_TIMEOUT_S)
    return output.splitlines() if status == 0 else []


def holders_data(session: Session, plan: Plan, holder: Candidate, node: str) -> list[str]:
    """Return the holder's local data. A service that has just started gets a moment to open it."""
    if are_addresses(plan.names):
        return []
    if holder.node == node:
        scans = (local_data(plan) for _ in polls(1.0 if plan.starts_agent else 0.1))
        if found := next(filter(None, scans), None):
            # The next host's command knows this data only from the new agent's report.
            for _ in polls(_FIRST_REPORT_S) if plan.starts_agent else ():
                if report(session, plan.unit, holder).local_data:
                    break
            return found
    return [*report(session, plan.unit, holder).local_data]


def report(session: Session, name: str, host: Candidate) -> agents.Report:
    """Return the report of an agent, or an empty one if it is unknown."""
    with suppress(Failure):
        return survey.reports(session, {name: [host]})[name, host.node]
    return agents.Report()


def is_syncing(plan: Plan) -> bool:
    """Return whether this host must wait for a resync, as the standby of a new disk does."""
    return any(Files(plan.unit).disk(each)[0] == SYNCING for each in plan.disks)


def settle(session: Session, plan: Plan, node: str) -> list[Candidate]:
    """Wait until this host runs the set, is a standby, or reports a problem. Return the queue.

    The next host's command then finds this host ahead of it in the queue."""
    queue: list[Candidate] = []
    for elapsed_s in polls():
        with suppress(Failure):  # for example, during an election
            queue = survey.units(session).get(plan.unit, [])
        own = next((each for each in queue if each.node == node), None)
        if own is None or (own.status is Status.UNFIT and elapsed_s < _FIRST_PROBE_S):
            continue
        if plan.has_agent and not _has_adopted(session, plan, own):
            continue
        if own.cannot_start and plan.disks and not is_syncing(plan):
            continue  # just after an import, the hosts have yet to reconnect
        if own is not queue[0] or own.status not in {Status.WAITS, Status.RUNS}:
            break
        if own.status is Status.RUNS and _is_up(plan, " ".join(plan.names)):
            break
    return queue


def _has_adopted(session: Session, plan: Plan, own: Candidate) -> bool:
    """Return whether the agent uses the new settings, and another set may take former addresses."""
    with suppress(Failure, ValueError):
        used = [n for n, queue in survey.locks(session).items() if queue[0].lease == own.lease]
        used += report(session, plan.unit, own).units
        former = {lock for each in plan.former for lock in lock_names(each)}
        is_free = former.difference(*map(lock_names, plan.names)).isdisjoint(used)
        return is_free and json.loads(Files(plan.unit).state("settings")) == plan.table
    return False
