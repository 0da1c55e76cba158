"""Finds work on this host that a reboot must wait for: inhibitor locks, jobs and starts."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from raftd.ha.cluster import survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.ha.jobs import history, losses
from raftd.ha.reboot.this_host import RebootHost
from raftd.ha.systemd.properties import Properties
from raftd.workloads.jobs import Run, is_running
from raftd.workloads.keys import STOPS
from raftd.workloads.status import QueueStatus

_ONCE = re.compile(r"raftctl\b.* once ")


def unfinished(connection: NodeConnection, host: RebootHost, node: str) -> Iterator[str]:
    """Yield a message for each inhibitor lock, job or service that blocks a reboot.

    A job that requested the reboot itself is ignored. Raises Postponed, Failure."""
    if (listed := host.inhibitors()) is not None:
        yield from _inhibitors(listed)
    for name in (*_services(host.busy_services()), *_commands(connection)):
        yield f"the job {name} is running on this host"
    # A standby's fault may show only when the drain makes it start the service.
    stopped = below(connection, STOPS)
    for unit, queue in survey.units(connection).items():
        if unit in stopped:
            continue
        holder = queue[0].status
        is_down = not (holder.is_running or holder.is_held or holder is QueueStatus.PART)
        if is_down and any(
            each.node == node and each.status is QueueStatus.WAITS for each in queue
        ):
            yield f"{unit} is not running on any host yet, and may need this host"


def _inhibitors(listed: str) -> Iterator[str]:
    """Yield a message for each inhibitor lock that blocks a shutdown.

    `systemctl reboot --check-inhibitors=yes` is no substitute: it also refuses while a user is
    logged in, such as the one who ran sudo."""
    try:
        for what, who, why, mode, _, pid in json.loads(listed)["data"][0]:
            if "shutdown" in what.split(":") and mode.startswith("block"):
                yield f'"{who}" (process {pid}) inhibits a shutdown: {why}'
    except (ValueError, LookupError, TypeError):
        yield "cannot read logind's inhibitor locks: check `systemd-inhibit --list`"


def _services(busy: list[Properties]) -> Iterator[str]:
    for service in busy:
        is_own = service["InvocationID"] == os.environ.get("INVOCATION_ID")
        if _ONCE.search(service["ExecCondition"]) and not is_own:
            yield service["Id"]


def running_jobs(connection: NodeConnection, node: str, now_ms: int) -> Iterator[tuple[str, Run]]:
    """Yield the jobs that run on the node's host according to their records, with their runs.

    A job that has started this process is omitted. Raises Failure."""
    known = losses.Losses(connection)
    for name, run in _open_runs(connection):
        awaits_result = bool(run.process or run.service)
        if run.node == node and awaits_result and not known.why(run) and is_running(run, now_ms):
            yield name, run


def _commands(connection: NodeConnection) -> Iterator[str]:
    return (name for name, run in _open_runs(connection) if run.process and losses.is_alive(run))


def _open_runs(connection: NodeConnection) -> Iterator[tuple[str, Run]]:
    """Yield the last run of each job if it has no result, unless it has started this process."""
    for name in history.names(connection):
        try:
            run = history.last_run(connection, name)
        except history.NotAJob:
            continue
        if run is not None and run.result is None and not _is_own(run):
            yield name, run


def _is_own(run: Run) -> bool:
    if not losses.is_alive(run):
        return False
    if run.service:
        return run.invocation == os.environ.get("INVOCATION_ID")
    return run.process.partition(":")[2] in _ancestors()


def _ancestors() -> Iterator[str]:
    pid = str(os.getppid())
    with suppress(OSError):  # there is no process 0
        while True:
            yield pid
            pid = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1].decode()
