"""Findings about the configuration and the addresses of an elected service."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftd.api.diagnosis.service_facts import SHOW_FENCES, Problem, ServiceFacts, describe
from raftd.findings import Finding, finding
from raftd.workloads import agents
from raftd.workloads.agents import FENCE_MISSING, UNFENCED
from raftd.workloads.condition import Service


def findings(facts: ServiceFacts) -> Iterator[Finding]:
    yield from _foreign_disks(facts)
    if not facts.has_working_holder:
        return
    yield from _address_conflicts(facts)
    yield from _unreachable_addresses(facts)
    yield from _unfenced(facts)
    yield from _unprotected_workloads(facts)
    yield from _differing_standbys(facts)
    yield from _configuration(facts)


def unused_files(units: Mapping[str, Service]) -> Iterator[Finding]:
    """Report the settings files that belong to no elected unit on any host."""
    hosts: dict[str, set[str]] = {}
    for service in units.values():
        for candidate in service.candidates:
            for file in service.report(candidate).unused_files:
                hosts.setdefault(file, set()).add(candidate.node)
    for file, nodes in hosts.items():
        name = file.removesuffix(".toml")
        if name not in units and f"{name}.service" not in units:
            cause = (
                f"this file in /etc/raftd/units on {', '.join(sorted(nodes))} has no effect: no"
                " elected unit has its name. Rename the file and reload the agent, or remove it"
                " if no service needs these settings"
            )
            yield finding("settings-unused", file, cause, "raftctl units", min(nodes))


def _foreign_disks(facts: ServiceFacts) -> Iterator[Finding]:
    for candidate in facts.service.candidates:
        if units := facts.service.report(candidate).foreign_disks:
            cause = (
                "the service uses a DRBD resource that raftd does not manage"
                f" ({', '.join(units)}), so a failover can lose acknowledged writes. See"
                " ha/disks.md in raftd's manual"
            )
            yield finding(
                "replica-setup",
                facts.unit,
                cause,
                "drbdadm dump all",
                candidate.node,
                never_muted=True,
            )


def _address_conflicts(facts: ServiceFacts) -> Iterator[Finding]:
    if conflicts := facts.holder_report.conflicts:
        node = facts.holder.node
        others = "; ".join(f"the device {mac} also has {ip}" for ip, mac in conflicts)
        cause = f"the service runs on {node}, but {others}"
        yield finding("address-conflict", facts.unit, cause, "ip neighbour", node)


def _unreachable_addresses(facts: ServiceFacts) -> Iterator[Finding]:
    holder = facts.holder
    report_of = facts.service.report
    probers = [other for other in facts.standbys if report_of(other).probed_lease == holder.lease]
    faults = []
    for ip, control in facts.holder_report.control_of.items():
        nodes = sorted(prober.node for prober in probers if ip in report_of(prober).unreachable)
        if nodes:
            names = " and ".join(nodes)
            faults.append(f"{names} can reach {holder.node} at {control}, but not at {ip}")
    if faults:
        cause = (
            f"a floating address is unreachable: {'; '.join(faults)}. Allow the address in the"
            " firewall, and in the anti-spoofing filter of the hypervisor, switch or cloud."
            " See ha/addresses.md in raftd's manual"
        )
        yield finding("address-unreachable", facts.unit, cause, "ip neighbour", probers[0].node)


def _unfenced(facts: ServiceFacts) -> Iterator[Finding]:
    if facts.holder_report.fence in {UNFENCED, FENCE_MISSING} and facts.service.says_it_runs:
        node = facts.holder.node
        cause = (
            f"the service runs on {node} without the fencing that its configuration requires."
            " Make sure that a raftd-fence@ service works on that host, then restart the set,"
            " which interrupts the service"
        )
        yield finding("service-unfenced", facts.unit, cause, SHOW_FENCES, node)


def _unprotected_workloads(facts: ServiceFacts) -> Iterator[Finding]:
    """Report the hosts on which a container could outlive the lock."""
    if problems := facts.reported("service-unprotected", [facts.holder, *facts.standbys]):
        cause = (
            f"the service could run on two hosts; {describe(problems)}."
            " See ha/containers.md in raftd's manual"
        )
        command = f"systemctl cat {facts.quoted_unit}"
        yield facts.finding_of("service-unprotected", problems, cause, command)


def _differing_standbys(facts: ServiceFacts) -> Iterator[Finding]:
    problems = []
    for standby in facts.standbys:
        differences = agents.differences(facts.holder_report, facts.service.report(standby))
        if differences:
            problems.append(Problem(standby.node, " and ".join(differences)))
    if problems:
        listed = "; ".join(f"on {problem.node}: {problem.text}" for problem in problems)
        cause = f"the set differs from the one on {facts.holder.node}; {listed}"
        yield facts.finding_of("standby-differs", problems, cause, _show_set(facts))


def _configuration(facts: ServiceFacts) -> Iterator[Finding]:
    problems = facts.reported("service-setup", [facts.holder, *facts.standbys])
    obstacles = facts.holder_report.obstacles
    if obstacles and facts.service.says_it_runs:
        text = f"a restart would fail: {', '.join(obstacles)}"
        problems.append(Problem(facts.holder.node, text, never_muted=True))
    if facts.holder_report.outside_mounts:
        text = agents.outside_mount_advice(facts.holder_report)
        problems.append(Problem(facts.holder.node, text, never_muted=True))
    if problems:
        problems.sort(key=lambda problem: not problem.never_muted)  # The dangers come first.
        yield facts.finding_of("service-setup", problems, describe(problems), _show_set(facts))


def _show_set(facts: ServiceFacts) -> str:
    return f"raftctl units show {facts.quoted_unit}"
