"""Findings about one elected service."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from shlex import quote

from msgspec.structs import replace

from raftd.findings import CRITICAL, Finding, finding
from raftd.node.admin.reports import ClusterStatus
from raftd.quantities import duration
from raftd.workloads import agents, clocks
from raftd.workloads.agents import CLAIMING, FENCE_MISSING, UNFENCED
from raftd.workloads.condition import Condition, Service, evaluate
from raftd.workloads.jobs import SILENCE_MS
from raftd.workloads.services import FLAP_COUNT, FLAP_WINDOW_S, Candidate, agent_of
from raftd.workloads.status import Status

_DOWN = {
    Condition.ABANDONED,
    Condition.HOST_GONE,
    Condition.LEFT_OVER,
    Condition.FAILED,
    Condition.OVERDUE,
}
_FENCES = "systemctl status --all 'raftd-fence@*'"


def condition_of(service: Service, status: ClusterStatus, own_ms: int) -> Condition:
    """Return the condition of a service. `own_ms` is the time on this node's clock."""
    members = {each.name: each for each in status.members}
    down = {each.subject for each in status.findings if each.code == "member-down"} & set(members)
    gone = {name for name in down if (members[name].last_contact_ms or 0) >= SILENCE_MS}
    gone |= {each.node for each in service.candidates} - _joined(status)
    return evaluate(service, agreed_ms(status, own_ms), down=down, gone=gone)


def _joined(status: ClusterStatus) -> set[str]:
    """Return the members that have joined. An agent under any other name is on a removed host."""
    invited = {each.subject for each in status.findings if each.code == "member-not-joined"}
    return {each.name for each in status.members} - invited


def findings(unit: str, service: Service, status: ClusterStatus, own_ms: int) -> Iterator[Finding]:
    condition = condition_of(service, status, own_ms)
    words = _ServiceFindings(unit, service, status, agreed_ms(status, own_ms))
    if condition in _DOWN:
        yield words.down(condition)
    if service.is_held:
        yield words.held()
    yield from words.foreign_disks()
    yield from words.flapping()
    yield from words.failed_commands()
    if condition in _DOWN or condition is Condition.PART:
        return
    if condition is Condition.SLOW:
        yield words.slow()
    if condition is Condition.AILING or service.report(service.candidates[0]).failure:
        yield words.ailing()
    if not service.is_held:
        yield from words.standbys()
    yield from words.of_the_holder()
    yield from words.local_data()
    yield from words.unreachable()
    yield from words.unprotected()
    yield from words.of_the_files()


def unused_files(units: Mapping[str, Service]) -> Iterator[Finding]:
    """Report the settings files that belong to no elected unit on any host."""
    hosts: dict[str, set[str]] = {}
    for service in units.values():
        for each in service.candidates:
            for file in service.report(each).unused_files:
                hosts.setdefault(file, set()).add(each.node)
    for file, nodes in hosts.items():
        if (name := file.removesuffix(".toml")) not in units and f"{name}.service" not in units:
            cause = (
                f"this file in /etc/raftd/units on {', '.join(sorted(nodes))} has no effect: no"
                " elected unit has its name. Rename the file and reload the agent, or remove it"
            )
            yield finding("settings-unused", file, cause, "raftctl units", min(nodes))


def agreed_ms(status: ClusterStatus, own_ms: int) -> int:
    return clocks.agreed_ms(own_ms, (each.clock_ms for each in status.members))


class _ServiceFindings:
    """Builds the findings about one service."""

    def __init__(self, unit: str, service: Service, status: ClusterStatus, now_ms: int) -> None:
        self._unit = unit
        self._service = service
        self._status = status
        self._now_ms = now_ms
        self._name = quote(unit)
        self._agent = quote(agent_of(unit))
        self._agent_journal = f"journalctl -e -u {self._agent}"
        self._answering = status.responding
        self._standbys = [each for each in service.standbys if each.node in self._answering]

    @property
    def _holder(self) -> Candidate:
        return self._service.candidates[0]

    def down(self, condition: Condition) -> Finding:
        if condition is Condition.ABANDONED and self._status.restore_wait_ms:
            cause = "the service is down until the wait after the restore or recovery has ended"
            return finding("service-down", self._unit, cause, "raftctl status")
        if condition is Condition.ABANDONED:
            forget = f"If the service is retired, run `raftctl units forget {self._name}`"
            cause = f"the service is down: no agent has requested its lock. {forget}"
            return finding("service-down", self._unit, cause, *self._missing_agent(set()))
        holder, *others = self._service.candidates
        if condition is Condition.HOST_GONE:
            host = holder.node if holder.node in _joined(self._status) else None
            why = "does not respond" if host else "was removed from the cluster"
            cause = f"the service may be down: {holder.node} holds its lock but {why}"
            if self._service.is_held:
                force = f"`raftctl units resume --force {self._name}`"
                cause += f". If that host is dead, power it off and end maintenance mode: {force}"
            elif not host:
                cause += ". The lock is released when its lease expires"
            command = "raftctl doctor" if host else "raftctl units"
            return finding("service-down", self._unit, cause, command, host)
        if condition is Condition.LEFT_OVER:
            cause = (
                f"the service is down until the lease of a previous agent on {holder.node} expires"
            )
            return finding("service-down", self._unit, cause, "raftctl units")
        if condition is Condition.OVERDUE:
            holder = holder._replace(state=self._changing())
        failed = [each for each in self._service.candidates if each.has_failed]
        culprit = min(failed, key=lambda each: each.cannot_start, default=holder)
        if culprit.cannot_start and condition is Condition.OVERDUE:
            culprit = holder
        cause = f"the service is down; {self._detailed([holder, *others])}"
        cause += self._grace([holder, *others])
        return finding("service-down", self._unit, cause, self._log_hint(culprit), culprit.node)

    def held(self) -> Finding:
        node, command = self._holder.node, f"raftctl units resume {self._name}"
        cause = f"the service is in maintenance mode on {node} and will not fail over"
        is_here = node == self._status.node
        return finding("service-held", self._unit, cause, command, blocks=is_here)

    def slow(self) -> Finding:
        node = self._holder.node
        cause = f"the service is unavailable; on {node}: {self._changing()}"
        cause += self._grace([self._holder])
        return finding("service-slow", self._unit, cause, "systemctl list-jobs", node)

    def ailing(self) -> Finding:
        holder = self._holder
        is_stuck = not any(each.status is Status.WAITS for each in self._standbys)
        is_failing_check = holder.status is Status.AILING
        if not is_failing_check:
            holder = holder._replace(state=self._service.report(holder).failure)
        cause = f"the service is unhealthy; {self._detailed([holder])}"
        cause += ", and no standby can take over" if is_stuck else ""
        found = finding(
            "service-ailing", self._unit, cause, self._journal(self._holder), holder.node
        )
        return replace(found, severity=CRITICAL) if is_stuck and is_failing_check else found

    def flapping(self) -> Iterator[Finding]:
        if len(nodes := self._service.flaps) >= FLAP_COUNT:
            cause = (
                f"the service is flapping: its health check has moved or restarted it {len(nodes)}"
                f" times in {duration(FLAP_WINDOW_S * 1000)}, after failing on"
                f" {', '.join(sorted(set(nodes)))}. Fix the cause, then run"
                f" `raftctl units reset-failed {self._name}`"
            )
            yield finding("service-flapping", self._unit, cause, self._agent_journal, nodes[-1])

    def failed_commands(self) -> Iterator[Finding]:
        hosts, report = self._service.candidates, self._service.report
        states = [each._replace(state=report(each).notify_failure) for each in hosts]
        if failed := [each for each in states if each.state]:
            cause = f"{_states(failed)}. Fix the command, then run `systemctl reload {self._agent}`"
            yield finding("notify-failed", self._unit, cause, self._agent_journal, failed[0].node)
        if hosts and (jobs := report(self._holder).failed_jobs):
            node, command = self._holder.node, f"journalctl -e -u {quote(jobs[0])}"
            cause = f"the service stays on {node}, but a side job has failed: {', '.join(jobs)}"
            yield finding("side-job-failed", self._unit, cause, command, node)

    def standbys(self) -> Iterator[Finding]:
        node, broken = self._holder.node, [*filter(self._service.is_faulty, self._standbys)]
        why, (command, host) = "no other host runs its agent", self._missing_agent({node})
        if broken:
            why, command, host = self._detailed(broken), self._log_hint(broken[0]), broken[0].node
            why += "; fix the problem there"
            if any(each.status is Status.BROKEN for each in broken):
                why += f", then run `raftctl units reset-failed {self._name}`{self._grace(broken)}"
        if len(broken) < len(self._standbys):
            if broken:
                cause = f"a standby cannot take over; {why}"
                yield finding("standby-broken", self._unit, cause, command, host)
        elif len(self._status.members) > 1:
            cause = f"the service cannot fail over from {node}; {why}"
            is_here = node == self._status.node
            yield finding("service-no-standby", self._unit, cause, command, host, blocks=is_here)

    def of_the_holder(self) -> Iterator[Finding]:
        node, report = self._holder.node, self._service.report(self._holder)
        if report.conflicts:
            others = "; ".join(f"the device {mac} also has {ip}" for ip, mac in report.conflicts)
            cause = f"the service runs on {node}, but {others}"
            yield finding("address-conflict", self._unit, cause, "ip neighbour", node)
        if report.fence in {UNFENCED, FENCE_MISSING} and self._service.says_it_runs:
            cause = (
                f"the service runs on {node} without the fencing that its configuration requires."
                " Make sure that a raftd-fence@ service works on that host, then restart the set"
            )
            yield finding("service-unfenced", self._unit, cause, _FENCES, node)

    def local_data(self) -> Iterator[Finding]:
        if self._service.standbys and (paths := self._service.report(self._holder).local_data):
            cause = (
                f"{agents.local_data_advice(paths, self._holder.node)}. If each host should have"
                f" its own data, run `raftctl mute service-local-data {self._name}`"
            )
            command = f"raftctl units show {self._name}"
            yield finding("service-local-data", self._unit, cause, command, self._holder.node)

    def unreachable(self) -> Iterator[Finding]:
        holder, report = self._holder, self._service.report
        probers = [each for each in self._standbys if report(each).probed_lease == holder.lease]
        faults = [
            f"{' and '.join(nodes)} can reach {holder.node} at {own}, but not at {ip}"
            for ip, own in report(holder).control_of.items()
            if (nodes := sorted(each.node for each in probers if ip in report(each).unreachable))
        ]
        if faults:
            cause = (
                f"a floating address is unreachable: {'; '.join(faults)}. Allow the address in the"
                " firewall, and in the anti-spoofing filter of the hypervisor, switch or cloud."
                " See ha/addresses.md in raftd's manual"
            )
            yield finding("address-unreachable", self._unit, cause, "ip neighbour", probers[0].node)

    def unprotected(self) -> Iterator[Finding]:
        """Report the hosts on which a container could outlive the lock."""
        report = self._service.report
        hosts = (self._holder, *self._standbys)
        has_slice = any(name.endswith(".slice") for each in hosts for name in report(each).units)
        # A standby without a report may have just joined. A holder without one runs a 0.2 agent.
        known = [each for each in hosts if report(each).phase]
        known += [self._holder] if self._service.says_it_runs and self._holder not in known else []
        old = [each.node for each in known if has_slice and not report(each).kills_slices]
        faults: dict[str, list[str]] = {}
        for each in hosts:
            for problem in report(each).unprotected:
                faults.setdefault(problem, []).append(each.node)
        if faults:
            listed = "; ".join(f"on {', '.join(nodes)}: {why}" for why, nodes in faults.items())
            cause = (
                f"the service could run on two hosts; {listed}."
                " See ha/containers.md in raftd's manual"
            )
            command, host = f"systemctl cat {self._name}", next(iter(faults.values()))[0]
            yield finding("service-unprotected", self._unit, cause, command, host)
        elif old:
            cause = (
                f"the service could run on two hosts, because the agent on {', '.join(old)}"
                " is older than 0.4 and does not kill the set's slice. Upgrade raftd there, then"
                " reload the agent"
            )
            command = f"systemctl reload {self._agent}"
            yield finding("service-unprotected", self._unit, cause, command, old[0])

    def foreign_disks(self) -> Iterator[Finding]:
        for each in self._service.candidates:
            if units := self._service.report(each).foreign_disks:
                cause = (
                    "the service uses a DRBD resource that raftd does not manage"
                    f" ({', '.join(units)}), so a failover can lose acknowledged writes. See"
                    " ha/disks.md in raftd's manual"
                )
                yield finding("replica-setup", self._unit, cause, "drbdadm dump all", each.node)

    def of_the_files(self) -> Iterator[Finding]:
        holder, report = self._holder, self._service.report
        show = f"raftctl units show {self._name}"
        differing = [
            each._replace(state=" and ".join(differences))
            for each in self._standbys
            if (differences := agents.differences(report(holder), report(each)))
        ]
        if differing:
            cause = f"the set differs from the one on {holder.node}; {_states(differing)}"
            yield finding("standby-differs", self._unit, cause, show, differing[0].node)
        faults = [each._replace(state=report(each).settings) for each in (holder, *self._standbys)]
        warned: dict[str, list[str]] = {}
        for each in (holder, *self._standbys):
            for warning in report(each).warnings:
                warned.setdefault(warning, []).append(each.node)
        if self._service.says_it_runs and report(holder).obstacles:
            state = f"a restart would fail: {', '.join(report(holder).obstacles)}"
            faults.append(holder._replace(state=state))
        listed = [(each.state, [each.node]) for each in faults if each.state] + [*warned.items()]
        if listed:
            cause = "; ".join(f"on {', '.join(nodes)}: {why}" for why, nodes in listed)
            yield finding("service-setup", self._unit, cause, show, listed[0][1][0])

    def _missing_agent(self, running: set[str]) -> tuple[str, str | None]:
        """Return the command that shows why an agent is missing, and the host to run it on. Only a
        host that has had the agent qualifies, because other members may be mere witnesses."""
        former = [each for each in self._service.former if each in self._answering - running]
        return (f"systemctl status {self._agent}", former[0]) if former else ("raftctl units", None)

    def _grace(self, hosts: Iterable[Candidate]) -> str:
        has_missed = any(self._service.report(each).missed_grace for each in hosts)
        return f". {agents.grace_advice(self._name)}" if has_missed else ""

    def _changing(self) -> str:
        report = self._service.report(self._holder)
        phase = report.phase if report.is_busy and report.phase != CLAIMING else "starting"
        return f"has been {phase} for {duration(self._service.changing_ms(self._now_ms))}"

    def _log_hint(self, candidate: Candidate) -> str:
        """Return the command that shows why the set does not run on the candidate's host."""
        if self._service.report(candidate).fence == FENCE_MISSING:
            return _FENCES
        return (
            f"systemctl status {self._name}" if candidate.cannot_start else self._journal(candidate)
        )

    def _journal(self, candidate: Candidate) -> str:
        """Return the command that shows the set's journal. The agent logs a check's output."""
        has_check = self._service.report(candidate).values.get("check", "none") != "none"
        if has_check or candidate.status in {Status.UNFIT, Status.AILING}:
            return f"{self._agent_journal} -u {self._name}"
        return f"journalctl -e -u {self._name}"

    def _detailed(self, candidates: Iterable[Candidate]) -> str:
        """List the statuses, with what the reports add about a failing check."""

        def detailed(each: Candidate) -> Candidate:
            report = self._service.report(each)
            if each.status is Status.UNFIT and report.check == agents.CHECK_PENDING:
                return each._replace(state="its check has no result yet")
            if each.status in {Status.UNFIT, Status.AILING} and report.check_failure:
                return each._replace(state=f"{each.state} ({report.check_failure})")
            return each

        return _states(map(detailed, candidates))


def _states(candidates: Iterable[Candidate]) -> str:
    return "; ".join(f"on {each.node}: {each.state}" for each in candidates)
