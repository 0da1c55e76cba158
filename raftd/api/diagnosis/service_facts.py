"""`collect` combines the records of one elected service with the status of the members."""

from __future__ import annotations

from collections.abc import Iterable
from shlex import quote
from typing import NamedTuple

from raftd.findings import Finding, by_host, finding
from raftd.reports import ClusterStatus
from raftd.workloads import clocks
from raftd.workloads.agents import Report
from raftd.workloads.condition import Condition, Service, evaluate
from raftd.workloads.jobs import SILENCE_MS
from raftd.workloads.services import Candidate, agent_of
from raftd.workloads.set_records import SetRecord

SHOW_FENCES = "systemctl status --all 'raftd-fence@*'"
_DOWN = {
    Condition.ABANDONED,
    Condition.HOST_GONE,
    Condition.LEFT_OVER,
    Condition.FAILED,
    Condition.OVERDUE,
}


class Problem(NamedTuple):
    """What is wrong on the host of one node."""

    node: str
    text: str
    never_muted: bool = False


class ServiceFacts(NamedTuple):
    unit: str
    service: Service
    record: SetRecord
    condition: Condition
    standbys: list[Candidate]
    """The standbys whose nodes respond."""
    status: ClusterStatus
    now_ms: int
    """The time on which the members agree."""

    @property
    def is_down(self) -> bool:
        return self.condition in _DOWN

    @property
    def has_working_holder(self) -> bool:
        """Whether an agent of this service has the lock, and the service is not down or stopped."""
        return not self.is_down and self.condition not in {Condition.PART, Condition.STOPPED}

    @property
    def holder(self) -> Candidate:
        """The first candidate, which exists unless the condition is ABANDONED or STOPPED."""
        return self.service.candidates[0]

    @property
    def holder_report(self) -> Report:
        return self.service.report(self.holder)

    @property
    def quoted_unit(self) -> str:
        return quote(self.unit)

    @property
    def quoted_agent(self) -> str:
        return quote(agent_of(self.unit))

    def reported(self, finding_code: str, candidates: Iterable[Candidate]) -> list[Problem]:
        """Return the facts in the reports of these candidates that belong to a finding."""
        problems = []
        for candidate in candidates:
            for fact in self.service.report(candidate).facts:
                if fact.kind.finding == finding_code:
                    never_muted = not fact.kind.can_be_muted
                    problems.append(Problem(candidate.node, fact.text, never_muted))
        return problems

    def finding_of(self, code: str, problems: list[Problem], cause: str, command: str) -> Finding:
        """Return the finding about these problems, with a command for the host of the first."""
        never_muted = any(problem.never_muted for problem in problems)
        return finding(code, self.unit, cause, command, problems[0].node, never_muted=never_muted)


def describe(problems: Iterable[Problem]) -> str:
    return by_host((problem.node, problem.text) for problem in problems)


def collect(
    record: SetRecord, service: Service, status: ClusterStatus, own_ms: int
) -> ServiceFacts:
    """Return the facts about a service. `own_ms` is the time on this node's clock."""
    condition = condition_of(service, status, own_ms)
    responding = status.responding
    standbys = [standby for standby in service.standbys if standby.node in responding]
    now_ms = agreed_ms(status, own_ms)
    return ServiceFacts(record.unit, service, record, condition, standbys, status, now_ms)


def condition_of(service: Service, status: ClusterStatus, own_ms: int) -> Condition:
    """Return the condition of a service. `own_ms` is the time on this node's clock."""
    down = _subjects(status, "member-down")
    gone = {candidate.node for candidate in service.candidates} - joined_members(status)
    for member in status.members:
        if member.name in down and (member.last_contact_ms or 0) >= SILENCE_MS:
            gone.add(member.name)
    return evaluate(service, agreed_ms(status, own_ms), down=down, gone=gone)


def joined_members(status: ClusterStatus) -> set[str]:
    """Return the members that have joined. An agent under any other name is on a removed host."""
    return {member.name for member in status.members} - _subjects(status, "member-not-joined")


def agreed_ms(status: ClusterStatus, own_ms: int) -> int:
    return clocks.agreed_ms(own_ms, (member.clock_ms for member in status.members))


def _subjects(status: ClusterStatus, code: str) -> set[str]:
    return {finding.subject for finding in status.findings if finding.code == code}
