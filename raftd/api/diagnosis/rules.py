"""`findings`: what is wrong with the services, the jobs and the turn to reboot."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from raftd.api.diagnosis.workloads import PART, REBOOT, SUCCESS, Claim, Run, Workloads
from raftd.findings import CLUSTER, Finding, finding
from raftd.node.admin.reports import ClusterStatus
from raftd.quantities import duration

RUNS, WAITS, HELD = "runs", "waits", "is held"
"""How an agent's state begins if the unit has not failed on its host."""
START_MS = 90_000
"""systemd's default limit for a start."""
SILENCE_MS = 15_000
REBOOT_MS = 30 * 60_000


def findings(workloads: Workloads, status: ClusterStatus, now_ms: int) -> Iterator[Finding]:
    """`now_ms` is by the leader's clock, like the times in the store."""
    for unit, claims in workloads.units.items():
        yield from _service(unit, claims, status, now_ms)
    for job, run in workloads.jobs.items():
        yield from _job(job, run, status, now_ms)
    turn, members = workloads.turn, {each.name for each in status.members}
    if turn and turn.node in members and (age_ms := now_ms - turn.since_ms) > REBOOT_MS:
        cause = f"has had the turn to reboot for {duration(age_ms)}, so no other host can"
        command, is_other = "journalctl -e -u raftd-reboot", turn.node != status.node
        yield finding("reboot-stuck", turn.node, cause, command, turn.node, blocks=is_other)
    for key in workloads.damaged:
        cause, command = f"the value of {key} makes no sense", f"raftctl kv delete {quote(key)}"
        if key == REBOOT.decode():
            yield finding("reboot-stuck", CLUSTER, cause, command)
        else:
            yield finding("job-failed", key.split("/", 2)[2], cause, command)


def _service(
    unit: str, claims: list[Claim], status: ClusterStatus, now_ms: int
) -> Iterator[Finding]:
    agents, journal = "systemctl status --all 'raftd-elect@*'", f"journalctl -e -u {quote(unit)}"
    if not claims:
        yield finding("service-down", unit, "runs nowhere: no host runs its agent", agents)
        return
    node, state, since_ms = claims[0]
    is_here = node == status.node
    if any(each.node == node and each.state.startswith(HELD) for each in claims):
        cause, command = f"is held on {node}, and does not fail over", "raftctl units resume"
        yield finding("service-held", unit, cause, f"{command} {quote(unit)}", blocks=is_here)
        return
    if state.startswith(PART):  # the findings of that set count
        return
    # If it fails everywhere, each new attempt must not end the finding for a moment.
    is_doubtful = now_ms - since_ms > START_MS or (claims[1:] and all(map(_has_failed, claims[1:])))
    if not state.startswith(RUNS) and (state != WAITS or is_doubtful):
        if state == WAITS:
            state = f"has been starting for {duration(now_ms - since_ms)}"
        cause = f"runs nowhere; {_states([Claim(node, state, 0), *claims[1:]])}"
        failed = next((each.node for each in claims if "has failed" in each.state), node)
        yield finding("service-down", unit, cause, journal, failed)
        return
    if state not in {RUNS, WAITS}:
        yield finding("service-ailing", unit, _states(claims[:1]), journal, node)
    answering = {each.name for each in status.members if each.reachable}
    standbys = [each for each in claims[1:] if each.node in answering]
    broken = [each for each in standbys if _has_failed(each)]
    why = f"{_states(broken)}; repair it there, then restart its raftd-elect@ service"
    if len(broken) < len(standbys):
        if broken:
            yield finding("standby-broken", unit, why, journal, broken[0].node)
    elif len(status.members) > 1:
        cause = f"cannot fail over from {node}; {why if broken else 'no other host runs its agent'}"
        command, host = (journal, broken[0].node) if broken else (agents, None)
        host = host or min(answering - {node}, default=None)
        yield finding("service-no-standby", unit, cause, command, host, blocks=is_here)


def _has_failed(standby: Claim) -> bool:
    return not standby.state.startswith((WAITS, HELD, PART))


def _states(claims: list[Claim]) -> str:
    return "; ".join(f"on {each.node}: {each.state}" for each in claims)


def _job(job: str, run: Run, status: ClusterStatus, now_ms: int) -> Iterator[Finding]:
    age_ms = now_ms - run.started_ms
    which = f"the run that began on {run.node} {duration(age_ms)} ago"
    if run.result is None and (why := _why_lost(run, status)):
        cause = f"{which} has no end: {why}; to repeat it, delete its record and start it again"
        yield finding("job-lost", job, cause, f"raftctl kv delete {quote(f'raftd/jobs/{job}')}")
    elif run.result not in {None, SUCCESS}:
        command = f"journalctl --since @{run.started_ms // 1000}"
        yield finding("job-failed", job, f"{which} failed: {run.result}", command, run.node)
    if age_ms >= 2 * run.every_ms:
        cause = f"has not run for {duration(age_ms)}; its period is {duration(run.every_ms)}"
        yield finding("job-overdue", job, cause, "systemctl list-timers --all")


def _why_lost(run: Run, status: ClusterStatus) -> str | None:
    member = next((each for each in status.members if each.name == run.node), None)
    if member is None:
        return f"{run.node} is no longer a member"
    if run.has_rebooted:
        return f"{run.node} has rebooted"
    if not member.reachable and (member.last_contact_ms or 0) >= SILENCE_MS:
        return f"{run.node} does not answer"
    return "its raftctl has ended" if run.node == status.node and _has_ended(run.process) else None


def _has_ended(process: str) -> bool:
    """False if the process is in another namespace, where it cannot be seen."""
    space, _, pid = process.partition(":")
    with suppress(OSError, ValueError, OverflowError):
        if int(space) == Path("/proc/self/ns/pid").stat().st_ino:
            try:
                os.kill(int(pid), 0)
            except ProcessLookupError:
                return True
    return False
