"""Finds outages: the intervals in which an elected unit ran on no host, or failed its check.

They are derived from the history of the agents' keys: the status in the queue, the report, and the
reason for a stop. Times are those of log entries, so they come from one clock. All reads are stale,
so they work without a quorum.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any, NamedTuple

from raftctl.diagnosis.explain import leaders
from raftctl.diagnosis.explain.moves import history, is_expiry, lease_of, text
from raftctl.diagnosis.explain.records import Records
from raftd.ha.agent.holder import STEADY_S
from raftd.ha.base.failure import Failure
from raftd.ha.base.formats import duration, moment
from raftd.ha.base.margins import CLOCK_FACTOR
from raftd.ha.cluster.session import Session
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.quantities import duration_s
from raftd.workloads import agents, services
from raftd.workloads.keys import AGENTS, SERVICES, UNITS
from raftd.workloads.status import Status

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Event

SEARCHED = 20_000
"""The maximum number of changes that are searched in a unit's queue, and again in its reports."""
_LATE_MS = 2000
"""A lease may expire this much later than its TTL."""
_GRACE_MS = 10_000
"""The start or stop of a node extends a direct lease by this time."""

# The causes of outages that began before anything was recorded.
CHECK, SILENT = "check", "silent"


class Outage(NamedTuple):
    """An interval from when the set stopped on `previous` until it resumed on `node`.

    `end_ms` and `node` are None while the outage is ongoing."""

    previous: str
    start_ms: int
    earliest_ms: int | None
    """This equals `start_ms` if the agent recorded the stop or its last passing probe. Otherwise
    the outage began at some time between the two. None if that time has no known bound."""
    end_ms: int | None = None
    node: str | None = None
    code: str | None = None
    """CHECK if the health check failed, or SILENT if `previous` stopped responding."""

    def as_json(self, now_ms: int) -> dict[str, Any]:
        return self._asdict() | {"duration_ms": self._until(now_ms) - self.start_ms}

    def in_words(self, now_ms: int) -> str:
        end = "(ongoing)" if self.end_ms is None else f"until {moment(self.end_ms)}"
        when = f"from {moment(self.start_ms)} {end}, for {self.length(now_ms)}"
        is_exact = self.earliest_ms == self.start_ms
        if self.code == SILENT:
            return f"{when}: {self.previous} stopped responding, and its lease expired"
        if self.code == CHECK:
            start = "counted from the last passing probe" if is_exact else "it began earlier"
            return f"{when}: the check failed on {self.previous} ({start})"
        if is_exact:
            return when
        return f"{when}: it began earlier, but {self.previous} could not record when"

    def length(self, now_ms: int) -> str:
        """Describe the duration as one value, a range or a lower bound."""
        least = duration(self._until(now_ms) - self.start_ms)
        if self.earliest_ms is None:
            return f"at least {least}"
        most = duration(self._until(now_ms) - self.earliest_ms)
        return least if least == most else f"{least} to {most}"

    def _until(self, now_ms: int) -> int:
        return max(self.start_ms, now_ms) if self.end_ms is None else self.end_ms


def outages(session: Session, unit: str, records: Records, *, is_elected: bool) -> list[Outage]:
    """Return the unit's outages, the oldest first. A unit that no longer `is_elected` has no
    ongoing outage. Raises Failure."""
    events: list[Event] = []
    complete_from = 0
    for key in (f"{UNITS}{unit}/", f"{AGENTS}{unit}/", f"{SERVICES}{unit}"):
        found = list(islice(history(session, key, prefix=key.endswith("/")), SEARCHED))
        if len(found) == SEARCHED:
            complete_from = max(complete_from, found[-1]["revision"] + 1)
        events += found
    events = [each for each in events if each["revision"] >= complete_from]
    events.sort(key=lambda each: each["revision"])
    replayed = _replay(events, _ttl_ms(unit), records)
    return [each for each in replayed if is_elected or each.end_ms is not None]


class _Agent(NamedTuple):
    """The contents of one agent's queue key and report key, which share a lease."""

    node: str
    status: Status = Status.WAITS
    phase: str = ""
    check: str = ""
    passed_ms: int | None = None
    """When the last passing probe began, if the check fails and the agent has reported the time."""
    written_ms: int = 0
    """When the agent last wrote one of its keys."""
    ttl_ms: int = 0
    """The TTL in the agent's report, or 0."""
    is_isolated: bool = False
    """Another node has recorded the set's stop, because the agent's own node could not write."""

    @property
    def fails_check(self) -> bool:
        return self.status is Status.AILING or self.check == agents.CHECK_FAILS

    @property
    def serves(self) -> bool:
        """Whether the set is in service on this agent's host.

        The status stays RUNS during a restart and a stop. Agents of raftd 0.2 report no phase."""
        is_up = self.status.is_running or self.status is Status.HELD
        is_changing = self.phase in {agents.RESTARTING, agents.STOPPING}
        return is_up and not is_changing and not self.fails_check


def _replay(events: Iterable[Event], ttl_ms: int, records: Records) -> Iterator[Outage]:
    """Yield the outages that the changes of a unit's keys show. The last one may be ongoing.

    The changes of one revision are applied together, because they happened atomically."""
    known: dict[str, _Agent] = {}  # the agents by their leases
    holder = ""  # the lease of the last agent that served
    node = ""  # the node of that agent
    since_ms = 0  # when the set last came into service
    current: Outage | None = None
    is_unobserved = False  # the set is in maintenance mode, and its agent has gone
    for _, group in groupby(events, key=lambda event: event["revision"]):
        changes = list(group)
        before = dict(known)
        for change in changes:
            _apply(change, known)
        time_ms = changes[0]["time_ms"]
        serving = [lease for lease, agent in known.items() if agent.serves]
        if serving:
            holder = serving[0]
            node = known[holder].node
            if current is not None:
                if holder in before and _was_steady(before[holder], known[holder]):
                    time_ms -= int(STEADY_S * 1000)
                since_ms = max(time_ms, current.start_ms)
                yield current._replace(end_ms=since_ms, node=node)
            since_ms = since_ms or time_ms
            current = None
            is_unobserved = False
        elif holder and current is None:
            if _is_unobserved(known):
                is_unobserved = True
            elif is_unobserved or holder in known:
                earliest_ms = None if is_unobserved else time_ms
                current = Outage(node, time_ms, earliest_ms)
            else:
                current = _ended_with_lease(before[holder], changes[0], ttl_ms, records)
        current = _refine_start(current, known.get(holder), since_ms)
    if current is not None:
        yield current


def _refine_start(outage: Outage | None, holder: _Agent | None, since_ms: int) -> Outage | None:
    """Date an ongoing outage by the holder's failing check, but not before `since_ms`."""
    if outage is None:
        return None
    return _not_before(_with_check(outage, holder), since_ms)


def _ended_with_lease(holder: _Agent, deletion: Event, ttl_ms: int, records: Records) -> Outage:
    """Return the outage of a holder whose keys showed a running set until their deletion."""
    outage = Outage(holder.node, deletion["time_ms"], None)
    if holder.is_isolated:
        return outage  # it kept renewing its lease, so the TTL is no bound
    if is_expiry(deletion, holder.node):
        outage = outage._replace(code=SILENT)
    outage = _bounded(outage, holder.ttl_ms or ttl_ms, records)
    return _not_before(outage, holder.written_ms)


def _apply(event: Event, known: dict[str, _Agent]) -> None:
    key, value, lease = text(event["key"]), event.get("value"), lease_of(event)
    agent = known.get(lease, _Agent(event["node"]))._replace(written_ms=event["time_ms"])
    if key.startswith(SERVICES):
        _apply_move(services.decode(services.Move(), text(value)), event["node"], known)
    elif value is None:
        known.pop(lease, None)
    elif key.startswith(UNITS):
        known[lease] = agent._replace(status=Status.of(text(value)))
    else:
        report = agents.decode(text(value))
        if report.check != agent.check:  # later reports repeat the age that the first one had
            age_ms = report.last_pass_ms if report.check == agents.CHECK_FAILS else 0
            agent = agent._replace(passed_ms=event["time_ms"] - age_ms if age_ms > 0 else None)
        with suppress(KeyError, ValueError):
            agent = agent._replace(ttl_ms=round(duration_s(report.values["ttl"]) * 1000))
        known[lease] = agent._replace(phase=report.phase, check=report.check)


def _apply_move(move: services.Move, writer: str, known: dict[str, _Agent]) -> None:
    for lease, agent in known.items():
        if move.node or agent.node != move.before:
            continue
        # This is the only sign of a service's failed check from an agent of raftd 0.4 or earlier.
        check = agents.CHECK_FAILS if move.reason.startswith(services.FAILED_CHECK) else agent.check
        known[lease] = agent._replace(check=check, is_isolated=writer != agent.node)


def _with_check(outage: Outage, holder: _Agent | None) -> Outage:
    """If the holder's check fails, count from its last passing probe, or from an unknown time."""
    if holder is None or not holder.fails_check:
        return outage
    if holder.passed_ms is None:
        return outage if outage.code else outage._replace(code=CHECK, earliest_ms=None)
    start_ms = min(outage.start_ms, holder.passed_ms)
    return outage._replace(code=CHECK, start_ms=start_ms, earliest_ms=start_ms)


def _not_before(outage: Outage, time_ms: int) -> Outage:
    """Limit an estimated start to a time at which the set is known to have been in service."""
    earliest_ms = None if outage.earliest_ms is None else max(outage.earliest_ms, time_ms)
    return outage._replace(start_ms=max(outage.start_ms, time_ms), earliest_ms=earliest_ms)


def _was_steady(before: _Agent, after: _Agent) -> bool:
    """Return whether a restart has completed. Agents report that only after STEADY_S of uptime."""
    return (before.phase, after.phase) == (agents.RESTARTING, agents.RUNNING)


def _is_unobserved(known: dict[str, _Agent]) -> bool:
    """Return whether the set is in maintenance mode without an agent to report on it."""
    statuses = {each.status for each in known.values()}
    return Status.HELD_SILENT in statuses and Status.HELD_STOPPED not in statuses


def _bounded(outage: Outage, ttl_ms: int, records: Records) -> Outage:
    """Estimate the start of an outage whose first sign is the end of the holder's lease.

    The holder stopped at most one TTL and one grace period earlier. Only a leader can expire a
    lease, so any time without a leader is added. No set outlasts its lease without a majority.
    A holder whose lease is known to have expired had been silent for about one TTL, or longer."""
    end_ms, is_silent = outage.start_ms, outage.code == SILENT
    start_ms = end_ms - ttl_ms if is_silent else end_ms
    earliest_ms = end_ms - round(ttl_ms * CLOCK_FACTOR) - _LATE_MS
    restarts = [each.time_ms for each in records if each.kind in {"started", "stopping"}]

    def grace_ms(from_ms: int) -> int:
        return _GRACE_MS * any(from_ms - _GRACE_MS <= each <= end_ms for each in restarts)

    earliest_ms -= round(grace_ms(earliest_ms) * CLOCK_FACTOR)
    for each in reversed(leaders.changes(records)):
        if each.leader and each.previous and earliest_ms <= each.time_ms <= end_ms:
            if each.no_writes_ms is None:
                return outage._replace(start_ms=start_ms)
            lost_ms = each.time_ms - each.no_writes_ms
            lease_ms = ttl_ms + grace_ms(lost_ms - ttl_ms)
            earliest_ms = min(earliest_ms, lost_ms - round(lease_ms * CLOCK_FACTOR) - _LATE_MS)
            if each.cause.code == "no-quorum" or outage.previous in each.cause.nodes:
                start_ms = min(start_ms, lost_ms + lease_ms)
            is_gone = each.cause.code in {"silent", "host-reset"}
            if is_silent and is_gone and each.previous == outage.previous:
                start_ms = min(start_ms, lost_ms)
    return outage._replace(start_ms=start_ms, earliest_ms=earliest_ms)


def _ttl_ms(unit: str) -> int:
    """Return the TTL that the unit's set has on this host, for agents that report no TTL."""
    try:
        chosen = settings.load(unit)
    except Failure:
        chosen = settings.Settings()
    return int(chosen.margins_for([each.name for each in Files(unit).members()]).ttl_s * 1000)
