"""Derives the `Condition` of an elected service, which tells whether its set is available."""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from raftd.workloads import agents
from raftd.workloads.agents import HOLDING, RUNNING, Report, ReportChange
from raftd.workloads.fact_codes import Code
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop

SLOW_MS = 20_000
"""A stop, a start, or both together in a move, should not take longer than this."""
DOWN_MS = 90_000
"""systemd's default limit for a start or a stop."""


class Condition(enum.Enum):
    RUNS = enum.auto()
    AILING = enum.auto()
    """The set is running, but its health check fails."""
    CHANGING = enum.auto()
    """The set has been starting or stopping for at most SLOW_MS."""
    SLOW = enum.auto()
    """The set has been starting or stopping for longer, or is starting after an outage."""
    OVERDUE = enum.auto()
    """The set has been starting or stopping for more than DOWN_MS, or is starting after it has
    failed on all standbys."""
    FAILED = enum.auto()
    HELD = enum.auto()
    STOPPED = enum.auto()
    """An administrator has stopped the set. The stop may still be in progress."""
    HOST_GONE = enum.auto()
    """The host that has the lock is unreachable, or its member was removed."""
    LEFT_OVER = enum.auto()
    """The lock belongs to an earlier agent, as after a reboot, until its lease expires."""
    PART = enum.auto()
    """Another set has the lock, so the condition of that set applies."""
    ABANDONED = enum.auto()
    """No agent is in the queue."""


class Service(NamedTuple):
    """The records in the store about one elected unit."""

    candidates: Sequence[Candidate]
    """The queue after services.merge_hold, starting with the holder. Empty if no agent is left."""
    reports: Mapping[int, Report]
    """The report of each agent, by its lease."""
    changes: Sequence[ReportChange] = ()
    """The latest changes of its reports, newest first. Not needed while `says_it_runs`."""
    failover_ms: int = 0
    """The time of the last move, or 0 if that move was planned."""
    boot: str = ""
    """The boot id of the holder's host, if its node has written one after the holder's report."""
    former: Sequence[str] = ()
    """The nodes whose agents have reported, the latest first. Read only if there is no standby."""
    flaps: Sequence[str] = ()
    """The nodes on which the health check has recently stopped the set, oldest first."""
    stop: Stop | None = None
    """The request of `raftctl units stop`, if there is one."""

    def report(self, candidate: Candidate) -> Report:
        return self.reports.get(candidate.lease, Report())

    @property
    def says_it_runs(self) -> bool:
        """Whether the holder reports a running set. Without a report, the queue decides."""
        if not self.candidates:
            return False
        holder = self.candidates[0]
        return holder.status.is_running and self.report(holder).phase in {"", RUNNING}

    @property
    def is_left_over(self) -> bool:
        """Whether the holder's host has rebooted, or has a newer agent in the queue."""
        holder = self.candidates[0]
        earlier = self.report(holder).boot
        has_rebooted = bool(earlier and self.boot) and earlier != self.boot
        return has_rebooted or any(each.node == holder.node for each in self.standbys)

    @property
    def is_held(self) -> bool:
        return any(each.status.is_held for each in self.candidates[:1])

    @property
    def standbys(self) -> list[Candidate]:
        return [each for each in self.candidates[1:] if each.status is not QueueStatus.PART]

    def is_faulty(self, standby: Candidate) -> bool:
        is_expected = standby.status is QueueStatus.UNFIT and self.report(standby).exclusive
        return standby.has_failed and not is_expected

    def works_only_on_holder(self, suitable: Collection[str]) -> bool:
        """Return whether the service works on its holder, and no standby on one of the `suitable`
        nodes could take over."""
        holder = self.candidates[0]
        if (
            holder.status is not QueueStatus.RUNS
            or self.report(holder).failure
            or self.is_left_over
        ):
            return False
        return all(self.is_faulty(standby) for standby in self.standbys if standby.node in suitable)

    def follows_outage(self, now_ms: int) -> bool:
        """Return whether the current start follows an outage, because nothing shows that the set
        was available until a moment ago."""
        found, holder = agents.last_run(self.changes), self.report(self.candidates[0])
        if found is None:
            return False
        last, end = found
        is_other_set = bool(last.units and holder.units) and last.units != holder.units
        may_be_incomplete = last.texts(Code.SET_INCOMPLETE) or last.texts(Code.UNCODED)
        if last.phase == HOLDING or may_be_incomplete or is_other_set:
            return True  # it may have been stopped, or have lacked its address
        has_vanished = not end.report.phase  # perhaps all hosts were off
        return has_vanished or now_ms - end.time_ms > SLOW_MS

    def changing_ms(self, now_ms: int) -> int:
        """Return how long the set has been stopping or starting, given clocks.agreed_ms."""
        holder = self.candidates[0]
        report, since_ms = self.report(holder), holder.since_ms
        if report.is_busy:
            since_ms = agents.busy_since(self.changes) or since_ms
        elif self.changes and (
            holder.status is not QueueStatus.WAITS or report.phase in {RUNNING, HOLDING}
        ):
            since_ms = self.changes[0].time_ms  # the agent has written one key of the two so far
        # A time in the future is from an earlier leader's wrong clock. It must not hide an outage.
        return abs(now_ms - since_ms)


def evaluate(
    service: Service, now_ms: int, *, down: Collection[str] = (), gone: Collection[str] = ()
) -> Condition:
    """Return the condition of a service.

    The nodes in `down` are unreachable. Those in `gone` have been unreachable for longer than a
    restart of raftd takes, or were removed. `now_ms` is from clocks.agreed_ms."""
    if service.stop is not None and not (service.says_it_runs or service.is_held):
        return Condition.STOPPED
    if not service.candidates:
        return Condition.ABANDONED
    holder = service.candidates[0]
    if holder.node in gone or (holder.node in down and holder.status is QueueStatus.HELD_SILENT):
        return Condition.HOST_GONE
    if service.is_held:
        return Condition.HELD
    return _without_a_hold(service, now_ms)


def _without_a_hold(service: Service, now_ms: int) -> Condition:
    holder = service.candidates[0]
    if holder.status is QueueStatus.PART:
        return Condition.PART
    if service.is_left_over:
        return Condition.LEFT_OVER
    if service.says_it_runs:
        return Condition.RUNS if holder.status is QueueStatus.RUNS else Condition.AILING
    if holder.status in {QueueStatus.WAITS, QueueStatus.RUNS, QueueStatus.AILING}:
        return _while_changing(service, now_ms)
    return Condition.FAILED


def _while_changing(service: Service, now_ms: int) -> Condition:
    changing_ms, standbys = service.changing_ms(now_ms), service.standbys
    # If the set fails on all hosts, a new attempt must not briefly clear the finding.
    fails_elsewhere = bool(standbys) and all(map(service.is_faulty, standbys))
    if changing_ms > DOWN_MS or (
        fails_elsewhere and service.candidates[0].status is QueueStatus.WAITS
    ):
        return Condition.OVERDUE
    is_slow = changing_ms > SLOW_MS or service.follows_outage(now_ms)
    return Condition.SLOW if is_slow else Condition.CHANGING
