"""Findings about a service that does not fail over automatically, in order to protect its data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftd.api.diagnosis.service_facts import ServiceFacts
from raftd.findings import Finding, finding
from raftd.workloads import vetoes
from raftd.workloads.set_records import Risk


def findings(facts: ServiceFacts, blocked_reboots: Mapping[str, str]) -> Iterator[Finding]:
    """`blocked_reboots` has the ID of the boot in which each node last could not reboot."""
    if not facts.has_working_holder or len(facts.status.members) < 2:
        return
    node = facts.holder.node
    directories = _pinned_data(facts)
    if directories:
        cause = vetoes.no_failover(facts.record, directories, node)
        yield finding("service-local-data", facts.unit, cause, _show(facts), involved=[node])
    else:
        yield from _unrecorded_data(facts)
        yield from _manual_failover(facts)
    if directories and blocked_reboots.get(node) == facts.holder_report.boot:
        cause = (
            f"the host needs a reboot, which would interrupt {facts.unit}, because its data is on a"
            " local disk. Reboot the host at a time when that outage is acceptable"
        )
        yield finding("reboot-blocked", node, cause, "raftctl reboot --accept-outage", node)
    yield from _agents_without_record(facts)


def _pinned_data(facts: ServiceFacts) -> list[str]:
    """Return the directories that keep the service on its holder."""
    if facts.record.data_node == facts.holder.node:
        return list(facts.record.needs.pinned_data)
    # If each standby has another file system at a mount point, the holder's disk is a local one.
    differing = [facts.service.report(standby).local_data for standby in facts.service.standbys]
    if differing and all(differing):
        return sorted(set().union(*differing))
    return []


def _unrecorded_data(facts: ServiceFacts) -> Iterator[Finding]:
    """Report the local data of a holder whose agent is from raftd 0.7, and writes no record."""
    if facts.holder_report.machine:
        return
    directories = facts.holder_report.local_data
    is_accepted = Risk.LOCAL_DATA in facts.record.needs.accepted
    if directories and facts.service.standbys and not is_accepted:
        node = facts.holder.node
        cause = (
            f"the data in {', '.join(directories)} on {node} does not move with the service, so"
            f" another host would start without it. {vetoes.LOCAL_DATA_ADVICE}. If each host should"
            f" have its own data, run {vetoes.command(facts.unit, '--accept', Risk.LOCAL_DATA)}"
        )
        yield finding("service-local-data", facts.unit, cause, _show(facts))


def _manual_failover(facts: ServiceFacts) -> Iterator[Finding]:
    record = facts.record
    hazards = record.needs.unaccepted(record.claim.in_use)
    if hazards and not record.is_claim_unknown and facts.service.standbys:
        cause = vetoes.manual_failover(record, hazards)
        yield finding("service-manual-failover", facts.unit, cause, _show(facts))


def _agents_without_record(facts: ServiceFacts) -> Iterator[Finding]:
    """Report the standbys that would start the service although its record forbids that."""
    for standby in facts.standbys:
        report = facts.service.report(standby)
        if report.phase and not report.machine and facts.record.is_contested_for(standby.node):
            cause = (
                f"the agent on {standby.node} is from raftd 0.7, and would take over without regard"
                " to the service's data. Upgrade raftd there, then reload the agent"
            )
            command = f"systemctl reload {facts.quoted_agent}"
            yield finding(
                "service-setup", facts.unit, cause, command, standby.node, never_muted=True
            )


def _show(facts: ServiceFacts) -> str:
    return f"raftctl units record {facts.quoted_unit}"
