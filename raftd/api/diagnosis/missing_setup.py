"""The finding for a member whose host should have a set or a job, and lacks it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from shlex import quote
from typing import NamedTuple

from raftd.api.diagnosis.reading import Workloads
from raftd.findings import Finding, finding
from raftd.workloads import host_records, keys
from raftd.workloads.host_records import Inventory


class _Missing(NamedTuple):
    """One workload that a host lacks."""

    text: str
    removal: str
    """The command that removes it from the host."""
    sources: set[str]
    """The members on whose hosts `raftctl setup` includes it."""
    is_by_cron: bool = False


def findings(workloads: Workloads, inventories: Mapping[str, Inventory]) -> Iterator[Finding]:
    """Yield a finding for each incomplete host. `inventories` has only current members. It omits
    those that do not respond or cannot examine their hosts, about which nothing is known."""
    for node in inventories:
        missing = [*_sets(node, workloads, inventories), *_jobs(node, workloads, inventories)]
        if missing:
            yield _finding(node, missing)


def _sets(
    node: str, workloads: Workloads, inventories: Mapping[str, Inventory]
) -> Iterator[_Missing]:
    names = [key.removeprefix(keys.SETS) for key in workloads.set_keys if key.startswith(keys.SETS)]
    for unit, nodes in sorted(host_records.set_hosts(names).items()):
        service = workloads.units.get(unit)
        if service is None or node not in nodes:  # A retired service is missing nowhere.
            continue
        sources = {name for name, inventory in inventories.items() if unit in inventory.sets}
        has_agent = any(candidate.node == node for candidate in service.candidates)
        if node not in sources and not has_agent:
            yield _Missing(unit, f"raftctl units remove {quote(unit)}", sources)


def _jobs(
    node: str, workloads: Workloads, inventories: Mapping[str, Inventory]
) -> Iterator[_Missing]:
    own = inventories[node]
    for job, hosts in sorted(workloads.job_hosts.items()):
        if node not in hosts:
            continue
        service = hosts[node].service
        removal = f"raftctl once --uninstall {quote(service or job)}"
        if own.lacks(job, hosts[node]):
            sources = {name for name, other in inventories.items() if other.services_of(job)}
            yield _Missing(f"the job {job}", removal, sources, is_by_cron=not service)
        elif own.services_of(job) and not own.has_timer(job):
            # A job need not have a timer, so only another host can show that one is missing.
            sources = {name for name, other in inventories.items() if other.has_timer(job)}
            if sources:
                yield _Missing(f"an enabled timer for the job {job}", removal, sources)


def _finding(node: str, missing: list[_Missing]) -> Finding:
    listed = ", ".join(workload.text for workload in missing)
    cause = f"the host lacks what was set up for this member: {listed}"
    sources = [source for workload in missing for source in sorted(workload.sources)]
    if sources:
        cause += ". Restore it with the script that `raftctl setup` prints on another host"
    if any(workload.is_by_cron for workload in missing):
        cause += ". Restore a cron job's line by hand; the job counts again after its next start"
    cause += f". To give up a workload there instead, remove it, as with `{missing[0].removal}`"
    if sources:
        command = f"ssh {quote(max(sources, key=sources.count))} raftctl setup | sh"
    elif missing[0].removal.startswith("raftctl units"):
        command = "raftctl units"
    else:
        command = "raftctl jobs"
    return finding("setup-missing", node, cause, command, node)
