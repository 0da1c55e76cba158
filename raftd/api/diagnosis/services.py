"""Findings about whether an elected service runs, and whether it can fail over."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from shlex import quote

from msgspec.structs import replace

from raftd.api.diagnosis.service_facts import SHOW_FENCES, ServiceFacts, describe, joined_members
from raftd.findings import CRITICAL, Finding, by_host, finding
from raftd.quantities import duration
from raftd.workloads import agents, vetoes
from raftd.workloads.agents import CLAIMING, FENCE_MISSING
from raftd.workloads.condition import DOWN_MS, Condition
from raftd.workloads.services import FLAP_COUNT, FLAP_WINDOW_S, Candidate
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop


def findings(facts: ServiceFacts) -> Iterator[Finding]:
    if facts.is_down:
        yield _down(facts)
    if facts.service.is_held:
        yield _held(facts)
    if facts.service.stop is None:
        yield from _flapping(facts)
    else:
        yield from _not_stopped(facts, facts.service.stop)
    yield from _failed_notifications(facts)
    yield from _failed_side_jobs(facts)
    if not facts.has_working_holder:
        return
    if facts.condition is Condition.SLOW:
        yield _slow(facts)
    if facts.condition is Condition.AILING or facts.holder_report.failure:
        yield _ailing(facts)
    if not facts.service.is_held:
        yield from _standbys(facts)
    yield from _failed_preflights(facts)


def _down(facts: ServiceFacts) -> Finding:
    if facts.condition is Condition.ABANDONED:
        return _abandoned(facts)
    if facts.condition is Condition.HOST_GONE:
        return _host_gone(facts)
    if facts.condition is Condition.LEFT_OVER:
        node = facts.holder.node
        cause = f"the service is down until the lease of a previous agent on {node} expires"
        return finding("service-down", facts.unit, cause, "raftctl units")
    return _failed(facts)


def _abandoned(facts: ServiceFacts) -> Finding:
    if facts.status.restore_wait_ms:
        cause = "the service is down until the wait after the restore or recovery has ended"
        return finding("service-down", facts.unit, cause, "raftctl status")
    cause = (
        "the service is down: no agent has requested its lock. If the service is retired, run"
        f" `raftctl units forget {facts.quoted_unit}`"
    )
    command, host = _show_missing_agent(facts, running=set())
    return finding("service-down", facts.unit, cause, command, host)


def _host_gone(facts: ServiceFacts) -> Finding:
    node = facts.holder.node
    is_member = node in joined_members(facts.status)
    why = "does not respond" if is_member else "was removed from the cluster"
    cause = f"the service may be down: {node} holds its lock but {why}"
    if facts.service.is_held:
        force = f"`raftctl units resume --force {facts.quoted_unit}`"
        cause += f". If that host is dead, power it off and end maintenance mode: {force}"
    elif not is_member:
        cause += ". The lock is released when its lease expires"
    if is_member:
        return finding("service-down", facts.unit, cause, "raftctl doctor", node)
    return finding("service-down", facts.unit, cause, "raftctl units")


def _failed(facts: ServiceFacts) -> Finding:
    """Return the finding for a service that has failed, or whose start or stop is overdue."""
    holder, *others = facts.service.candidates
    is_overdue = facts.condition is Condition.OVERDUE
    if is_overdue:
        holder = holder._replace(state=_describe_change(facts))
    # A host that has tried to start the service has the more useful journal.
    failed = [candidate for candidate in facts.service.candidates if candidate.has_failed]
    culprit = min(failed, key=lambda candidate: candidate.cannot_start, default=holder)
    if culprit.cannot_start and is_overdue:
        culprit = holder
    cause = f"the service is down; {_describe_states(facts, [holder, *others])}"
    cause += _grace_advice(facts, facts.service.candidates)
    return finding("service-down", facts.unit, cause, _show_failure(facts, culprit), culprit.node)


def _held(facts: ServiceFacts) -> Finding:
    node = facts.holder.node
    cause = (
        f"the service is in maintenance mode on {node} and will not fail over. Resume it only"
        " after the maintenance, because raftd may then start, restart or move it"
    )
    command = f"raftctl units resume {facts.quoted_unit}"
    return finding("service-held", facts.unit, cause, command, involved=[node])


def _not_stopped(facts: ServiceFacts, stop: Stop) -> Iterator[Finding]:
    """Report a service that is, or may be, still active after `raftctl units stop`."""
    request = f"{stop.by} has stopped the service, but"
    holder = next(iter(facts.service.candidates), None)
    claim = facts.record.claim
    if stop.is_in_effect(holder) and claim.in_use:
        cause = f"{request} {claim.node} has not released {vetoes.describe(claim.in_use)}"
        command = f"raftctl units record {facts.quoted_unit}"
        yield finding("service-not-stopped", facts.unit, cause, command)
    if holder is None or stop.is_in_effect(holder):
        return
    is_overdue = abs(facts.now_ms - stop.time_ms) > DOWN_MS
    if is_overdue or stop.confirmed or holder.status is QueueStatus.STUCK:
        if facts.holder_report.phase == agents.STOPPING and holder.status.is_running:
            holder = holder._replace(state="is still stopping")
        cause = f"{request} it may still be active; {_describe_states(facts, [holder])}"
        if facts.holder_report.phase and not facts.holder_report.machine:
            cause += ". That agent is from raftd 0.7, and ignores the request: upgrade raftd there"
        command = _show_agent_journal(facts)
        yield finding("service-not-stopped", facts.unit, cause, command, holder.node)


def _slow(facts: ServiceFacts) -> Finding:
    node = facts.holder.node
    cause = f"the service is unavailable; on {node}: {_describe_change(facts)}"
    cause += _grace_advice(facts, [facts.holder])
    return finding("service-slow", facts.unit, cause, "systemctl list-jobs", node)


def _ailing(facts: ServiceFacts) -> Finding:
    holder = facts.holder
    command = _show_journal(facts, holder)
    is_stuck = not any(standby.status is QueueStatus.WAITS for standby in facts.standbys)
    is_failing_check = holder.status is QueueStatus.AILING
    if not is_failing_check:
        holder = holder._replace(state=facts.holder_report.failure)
    cause = f"the service is unhealthy; {_describe_states(facts, [holder])}"
    if is_stuck:
        cause += ", and no standby is eligible"
    warning = finding("service-ailing", facts.unit, cause, command, holder.node)
    if is_stuck and is_failing_check:
        return replace(warning, severity=CRITICAL)
    return warning


def _flapping(facts: ServiceFacts) -> Iterator[Finding]:
    nodes = facts.service.flaps
    if len(nodes) >= FLAP_COUNT:
        cause = (
            f"the service is flapping: its health check has moved or restarted it {len(nodes)}"
            f" times in {duration(FLAP_WINDOW_S * 1000)}, after failing on"
            f" {', '.join(sorted(set(nodes)))}. Fix the cause, then run"
            f" `raftctl units reset-failed {facts.quoted_unit}`"
        )
        yield finding("service-flapping", facts.unit, cause, _show_agent_journal(facts), nodes[-1])


def _failed_notifications(facts: ServiceFacts) -> Iterator[Finding]:
    if problems := facts.reported("notify-failed", facts.service.candidates):
        advice = f"Fix the command, then run `systemctl reload {facts.quoted_agent}`"
        cause = f"{describe(problems)}. {advice}"
        yield facts.finding_of("notify-failed", problems, cause, _show_agent_journal(facts))


def _failed_side_jobs(facts: ServiceFacts) -> Iterator[Finding]:
    if facts.service.candidates and (jobs := facts.holder_report.failed_jobs):
        node = facts.holder.node
        cause = f"the service stays on {node}, but a side job has failed: {', '.join(jobs)}"
        command = f"journalctl -e -u {quote(jobs[0])}"
        yield finding("side-job-failed", facts.unit, cause, command, node)


def _standbys(facts: ServiceFacts) -> Iterator[Finding]:
    if facts.record.data_node and facts.service.standbys:
        return  # `service-local-data` explains why none of them is eligible.
    faulty = [standby for standby in facts.standbys if facts.service.is_faulty(standby)]
    has_eligible = len(faulty) < len(facts.standbys)
    if has_eligible and faulty:
        cause = f"a standby is not eligible; {_describe_faults(facts, faulty)}"
        command = _show_failure(facts, faulty[0])
        yield finding("standby-broken", facts.unit, cause, command, faulty[0].node)
    if not has_eligible and len(facts.status.members) > 1:
        yield _no_standby(facts, faulty)


def _failed_preflights(facts: ServiceFacts) -> Iterator[Finding]:
    failures = {}
    for standby in facts.standbys:
        if failure := facts.service.report(standby).preflight_failure:
            failures[standby.node] = failure
    if not failures:
        return
    nodes = sorted(failures)
    listed = by_host((node, failures[node]) for node in nodes)
    involved = []
    # A standby without a result is assumed to pass.
    if facts.service.works_only_on_holder(facts.status.responding - failures.keys()):
        involved.append(facts.holder.node)
        where = "on every standby that could take over"
    else:
        where = "on a standby"
    cause = (
        f"a failover may fail, because the preflight command fails {where}; {listed}. Repair the"
        " service there, or correct the command, which must work without the set's disks and"
        " addresses"
    )
    command = _show_agent_journal(facts)
    yield finding("preflight-failed", facts.unit, cause, command, nodes[0], involved=involved)


def _no_standby(facts: ServiceFacts, faulty: list[Candidate]) -> Finding:
    """Return the finding for a service without an eligible standby.

    Any standby in the queue may still take over, for example after a repair that raftd has not
    seen. Only an empty queue proves that the service cannot fail over."""
    node = facts.holder.node
    host: str | None
    if faulty:
        faults = _describe_faults(facts, faulty)
        cause = f"a failover from {node} may fail, because no standby is eligible; {faults}"
        command = _show_failure(facts, faulty[0])
        host = faulty[0].node
    elif facts.service.standbys:
        silent = ", ".join(standby.node for standby in facts.service.standbys)
        cause = f"a failover from {node} may fail, because there is no response from {silent}"
        command = "raftctl status"
        host = None
    else:
        cause = f"the service cannot fail over from {node}; no other agent has requested its lock"
        command, host = _show_missing_agent(facts, running={node})
    return finding("service-no-standby", facts.unit, cause, command, host, involved=[node])


def _describe_faults(facts: ServiceFacts, faulty: list[Candidate]) -> str:
    """Say what is wrong with the standbys, and how to make them eligible."""
    text = f"{_describe_states(facts, faulty)}; fix the problem there"
    if any(standby.status is QueueStatus.BROKEN for standby in faulty):
        text += f", then run `raftctl units reset-failed {facts.quoted_unit}`"
        text += _grace_advice(facts, faulty)
    return text


def _describe_states(facts: ServiceFacts, candidates: Iterable[Candidate]) -> str:
    """List the statuses, with what the reports add about a failing check."""
    states = []
    for candidate in candidates:
        report = facts.service.report(candidate)
        state = candidate.state
        if candidate.status is QueueStatus.UNFIT and report.check == agents.CHECK_PENDING:
            state = "its check has no result yet"
        elif candidate.status in {QueueStatus.UNFIT, QueueStatus.AILING} and report.check_failure:
            state += f" ({report.check_failure})"
        states.append(f"on {candidate.node}: {state}")
    return "; ".join(states)


def _describe_change(facts: ServiceFacts) -> str:
    report = facts.holder_report
    phase = report.phase if report.is_busy and report.phase != CLAIMING else "starting"
    return f"has been {phase} for {duration(facts.service.changing_ms(facts.now_ms))}"


def _grace_advice(facts: ServiceFacts, candidates: Iterable[Candidate]) -> str:
    """Return a sentence to append if a start has never passed its check, or an empty string."""
    has_missed = any(facts.service.report(candidate).missed_grace for candidate in candidates)
    return f". {agents.grace_advice(facts.quoted_unit)}" if has_missed else ""


def _show_missing_agent(facts: ServiceFacts, running: set[str]) -> tuple[str, str | None]:
    """Return the command that shows why an agent is missing, and the host to run it on. Only a
    host that has had the agent qualifies, because other members may be mere witnesses."""
    without_agent = facts.status.responding - running
    for node in facts.service.former:
        if node in without_agent:
            return f"systemctl status {facts.quoted_agent}", node
    return "raftctl units", None


def _show_failure(facts: ServiceFacts, candidate: Candidate) -> str:
    """Return the command that shows why the set does not run on the candidate's host."""
    if facts.service.report(candidate).fence == FENCE_MISSING:
        return SHOW_FENCES
    if candidate.is_vetoed and facts.record.protects_data:
        return f"raftctl units record {facts.quoted_unit}"
    if candidate.cannot_start:
        return f"systemctl status {facts.quoted_unit}"
    return _show_journal(facts, candidate)


def _show_journal(facts: ServiceFacts, candidate: Candidate) -> str:
    """Return the command that shows the set's journal. The agent logs a check's output."""
    has_check = facts.service.report(candidate).values.get("check", "none") != "none"
    if has_check or candidate.status in {QueueStatus.UNFIT, QueueStatus.AILING}:
        return f"{_show_agent_journal(facts)} -u {facts.quoted_unit}"
    return f"journalctl -e -u {facts.quoted_unit}"


def _show_agent_journal(facts: ServiceFacts) -> str:
    return f"journalctl -e -u {facts.quoted_agent}"
