"""Reads and changes the records of the hosts that have a job: see raftd.workloads.host_records.

All functions raise Failure.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from raftd.client.values import Delete, Item, Put
from raftd.ha.cluster import conditional, keys, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.jobs import drop_in
from raftd.workloads import host_records
from raftd.workloads.host_records import MARK_SUFFIX, MARKS, JobHost, job_key
from raftd.workloads.keys import JOB_HOSTS, JOBS

ROOT = Path("/")
_TIMEOUT_S = 2.0
"""Limits each call of a command whose main work needs no quorum, or is waiting to begin."""


def read(
    connection: NodeConnection, start: str = "", *, stale: bool = False
) -> dict[str, dict[str, JobHost]]:
    """Return the nodes of each job whose name begins with `start`, including former members."""
    items = _below(connection, JOB_HOSTS, start, stale=stale)
    runs = _below(connection, JOBS, start, stale=True) if items else {}
    return host_records.job_hosts(items, runs)


def register(connection: NodeConnection, job: str, *, stale: bool) -> None:
    """Record that this host has the job. This writes nothing if the record is up to date."""
    with _briefly(connection):
        node = connection.do(node_calls.version()).node
        if services := drop_in.units_of(job):
            host = JobHost(services[0])
            _unmark(job)  # The mark would hide the loss of the drop-in.
        else:
            host = JobHost(is_marked=_mark(job, node))
        recorded = read(connection, job, stale=stale).get(job, {})
        if recorded.get(node) != host:
            conditional.write(connection, {}, Put(job_key(job, node), host.encode()))
            _delete_retired(connection)


def unregister(
    connection: NodeConnection, service: str, job: str | None, *, dry_run: bool
) -> dict[str, bool]:
    """Delete this host's records of the jobs of a service. `job` is the one that its drop-in has
    named. A job without a drop-in has the service's name without its suffix.

    Return those jobs, each with whether another member has it."""
    with _briefly(connection):
        node = connection.do(node_calls.version()).node
        is_shared = {}
        for name, hosts in read(connection).items():
            own = hosts.get(node)
            is_named = own is not None and service in {own.service, f"{name}.service"}
            # Another service may still start the same job.
            if not (is_named or name == job) or set(drop_in.units_of(name)) - {service}:
                continue
            members = {member.name for member in connection.do(node_calls.status()).members}
            is_shared[name] = not members.isdisjoint(hosts.keys() - {node})
            if not dry_run:
                nodes = [node] if is_shared[name] else hosts
                conditional.write(connection, {}, *(Delete(job_key(name, n)) for n in nodes))
                _unmark(name)
        return is_shared


def _delete_retired(connection: NodeConnection) -> None:
    """Delete the keys that no longer count, because the record of their job was deleted."""
    items = _below(connection, JOB_HOSTS, "", stale=True)
    current = host_records.job_hosts(items, _below(connection, JOBS, "", stale=True))
    for name, item in items.items():
        job, _, node = name.partition("/")
        if node not in current.get(job, {}):
            conditional.write(connection, {item.key: item.modified}, Delete(item.key))


def _below(connection: NodeConnection, prefix: str, start: str, *, stale: bool) -> dict[str, Item]:
    items = keys.items(connection, prefix + start, stale=stale)
    return {item.key.removeprefix(prefix): item for item in items}


@contextmanager
def _briefly(connection: NodeConnection) -> Iterator[None]:
    timeout = connection.timeout
    connection.timeout = min(connection.seconds, _TIMEOUT_S)
    connection.close()
    try:
        yield
    finally:
        connection.timeout = timeout
        connection.close()  # A response may still be in flight.


def _mark(job: str, node: str) -> bool:
    """Leave the job's file for the node, and return whether the node will find it."""
    if not (ROOT / f"run/systemd/units/invocation:raftd@{node}.service").is_symlink():
        return False
    path = ROOT / MARKS / f"{job}{MARK_SUFFIX}"
    try:
        if not path.exists():
            path.parent.mkdir(exist_ok=True)
            path.parent.chmod(0o755)
            path.touch()
    except OSError:
        return False
    return True


def _unmark(job: str) -> None:
    with suppress(OSError):
        (ROOT / MARKS / f"{job}{MARK_SUFFIX}").unlink()
