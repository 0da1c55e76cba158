"""Finds outages: the intervals in which an elected unit ran on no host.

They are derived from the history of the agents' keys: the status in the queue, and the phase in the
report. Times are those of log entries, so they come from one clock. All reads are stale, so they
work without a quorum.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any, NamedTuple

from raftctl.diagnosis.explain import leaders
from raftctl.diagnosis.explain.moves import history, text
from raftctl.diagnosis.explain.records import Records
from raftd.ha.agent.holder import STEADY_S
from raftd.ha.base.failure import Failure
from raftd.ha.base.formats import duration, moment
from raftd.ha.cluster.session import Session
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.workloads import agents
from raftd.workloads.keys import AGENTS, UNITS
from raftd.workloads.status import Status

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Event

SEARCHED = 20_000
"""The maximum number of changes that are searched in a unit's queue, and again in its reports."""
_LATE_MS = 2000
"""A lease may expire this much later than its TTL."""
_CLOCK_FACTOR = 1.12
"""The voters multiply the TTL and the grace period by this factor, to allow for slewed clocks."""
_GRACE_MS = 10_000
"""The start or stop of a node extends a direct lease by this time."""


class Outage(NamedTuple):
    """An interval from when the set stopped on `previous` until it resumed on `node`.

    `end_ms` and `node` are None while the outage is ongoing."""

    previous: str
    start_ms: int
    earliest_ms: int | None
    """This equals `start_ms` if the agent recorded the stop. Otherwise the set stopped at some time
    between the two. None if that time has no known bound."""
    end_ms: int | None = None
    node: str | None = None

    def as_json(self, now_ms: int) -> dict[str, Any]:
        return self._asdict() | {"duration_ms": self._until(now_ms) - self.start_ms}

    def in_words(self, now_ms: int) -> str:
        least = duration(self._until(now_ms) - self.start_ms)
        end = "(ongoing)" if self.end_ms is None else f"until {moment(self.end_ms)}"
        when = f"from {moment(self.start_ms)} {end}"
        if self.earliest_ms == self.start_ms:
            return f"{when}, for {least}"
        length = f"at least {least}"
        if self.earliest_ms is not None:
            length = f"{least} to {duration(self._until(now_ms) - self.earliest_ms)}"
        return f"{when}, for {length}: it began earlier, but {self.previous} could not record when"

    def _until(self, now_ms: int) -> int:
        return max(self.start_ms, now_ms) if self.end_ms is None else self.end_ms


def outages(session: Session, unit: str, records: Records, *, is_elected: bool) -> list[Outage]:
    """Return the unit's outages, the oldest first. A unit that no longer `is_elected` has no
    ongoing outage. Raises Failure."""
    events: list[Event] = []
    complete_from = 0
    for prefix in (UNITS, AGENTS):
        found = list(islice(history(session, f"{prefix}{unit}/", prefix=True), SEARCHED))
        if len(found) == SEARCHED:
            complete_from = max(complete_from, found[-1]["revision"] + 1)
        events += found
    events = [each for each in events if each["revision"] >= complete_from]
    ttl_ms = _ttl_ms(unit)
    return [
        _bounded(outage, ttl_ms, records) if has_expired else outage
        for outage, has_expired in _replay(sorted(events, key=lambda each: each["revision"]))
        if is_elected or outage.end_ms is not None
    ]


class _Agent(NamedTuple):
    """The contents of one agent's queue key and report key, which share a lease."""

    node: str
    status: Status = Status.WAITS
    phase: str = ""

    @property
    def serves(self) -> bool:
        """Whether the set is in service on this agent's host.

        The status stays RUNS during a restart and a stop. Agents of raftd 0.2 report no phase."""
        is_up = self.status.is_running or self.status is Status.HELD
        return is_up and self.phase not in {agents.RESTARTING, agents.STOPPING}


def _replay(events: Iterable[Event]) -> Iterator[tuple[Outage, bool]]:
    """Yield each outage, and whether it was noticed only because a lease expired."""
    known: dict[str, _Agent] = {}
    serving: _Agent | None = None
    current: tuple[Outage, bool] | None = None
    is_unobserved = False  # the set is in maintenance mode, and its agent has gone
    for _, group in groupby(events, key=lambda each: each["revision"]):
        changes, before = list(group), dict(known)
        for each in changes:
            _apply(each, known)
        time_ms = changes[0]["time_ms"]
        lease = next((lease for lease, agent in known.items() if agent.serves), None)
        if lease is not None:
            if current is not None:
                if lease in before and _was_steady(before[lease], known[lease]):
                    time_ms -= int(STEADY_S * 1000)
                end_ms = max(time_ms, current[0].start_ms)
                yield current[0]._replace(end_ms=end_ms, node=known[lease].node), current[1]
            serving, current, is_unobserved = known[lease], None, False
        elif serving is not None and _is_unobserved(known):
            is_unobserved = True
        elif serving is not None:
            has_expired = not is_unobserved and len(known) < len(before)
            earliest_ms = None if is_unobserved or has_expired else time_ms
            current = Outage(serving.node, time_ms, earliest_ms), has_expired
            serving = None
    if current is not None:
        yield current


def _apply(event: Event, known: dict[str, _Agent]) -> None:
    key, value = text(event["key"]), event.get("value")
    lease = key.rpartition("/")[2].removesuffix(".json")
    agent = known.get(lease, _Agent(event["node"]))
    if value is None:
        known.pop(lease, None)
    elif key.startswith(UNITS):
        known[lease] = agent._replace(status=Status.of(text(value)))
    else:
        known[lease] = agent._replace(phase=agents.decode(text(value)).phase)


def _was_steady(before: _Agent, after: _Agent) -> bool:
    """Return whether a restart has completed. Agents report that only after STEADY_S of uptime."""
    return (before.phase, after.phase) == (agents.RESTARTING, agents.RUNNING)


def _is_unobserved(known: dict[str, _Agent]) -> bool:
    """Return whether the set is in maintenance mode without an agent to report on it."""
    statuses = {each.status for each in known.values()}
    return Status.HELD_SILENT in statuses and Status.HELD_STOPPED not in statuses


def _bounded(outage: Outage, ttl_ms: int, records: Records) -> Outage:
    """Estimate the start of an outage whose first sign is the expiry of the holder's lease.

    The holder stopped at most one TTL and one grace period earlier. Only a leader can expire a
    lease, so any time without a leader is added. No set outlasts its lease without a majority."""
    start_ms, end_ms = outage.start_ms, outage.start_ms
    earliest_ms = end_ms - round(ttl_ms * _CLOCK_FACTOR) - _LATE_MS
    restarts = [each.time_ms for each in records if each.kind in {"started", "stopping"}]

    def grace_ms(from_ms: int) -> int:
        return _GRACE_MS * any(from_ms - _GRACE_MS <= each <= end_ms for each in restarts)

    earliest_ms -= round(grace_ms(earliest_ms) * _CLOCK_FACTOR)
    for each in reversed(leaders.changes(records)):
        if each.leader and each.previous and earliest_ms <= each.time_ms <= end_ms:
            if each.no_writes_ms is None:
                return outage._replace(start_ms=start_ms)
            lost_ms = each.time_ms - each.no_writes_ms
            lease_ms = ttl_ms + grace_ms(lost_ms - ttl_ms)
            earliest_ms = min(earliest_ms, lost_ms - round(lease_ms * _CLOCK_FACTOR) - _LATE_MS)
            if each.cause.code == "no-quorum" or outage.previous in each.cause.nodes:
                start_ms = min(start_ms, lost_ms + lease_ms)
    return outage._replace(start_ms=start_ms, earliest_ms=earliest_ms)


def _ttl_ms(unit: str) -> int:
    """Return the TTL that the unit's set has on this host, because the history records no TTLs."""
    try:
        chosen = settings.load(unit)
    except Failure:
        chosen = settings.Settings()
    return int(chosen.margins_for([each.name for each in Files(unit).members()]).ttl_s * 1000)
