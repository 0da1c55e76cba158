"""Finds outages: the intervals in which an elected unit ran on no host, or failed its check.

They are derived from the history of the agents' keys: the status in the queue, the report, and the
reason for a stop. Times are those of log entries. All reads are stale, so they work without a
quorum.

A change in the history proves only that the set had stopped by then. Neither the time of a write
nor the expiry of a lease limits how much earlier it stopped, because either can be delayed
indefinitely. An upper bound therefore needs an observation by the holder's agent (runs.py).
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby, islice

from raftctl.diagnosis.contact import Contact
from raftctl.diagnosis.explain import runs, stop_requests
from raftctl.diagnosis.explain.agent_keys import AgentKeys, apply_change
from raftctl.diagnosis.explain.history import KeyChange, history
from raftctl.diagnosis.explain.moves import is_expiry
from raftctl.diagnosis.explain.outage import CHECK, SILENT, Outage
from raftctl.diagnosis.explain.suspensions import with_suspensions
from raftd.ha.agent.holder import STEADY_S
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import agents, clocks
from raftd.workloads.keys import AGENTS, BOOTS, SERVICES, STOPS, UNITS
from raftd.workloads.status import QueueStatus

SEARCHED = 20_000
"""The maximum number of changes that are searched in a unit's queue, and again in its reports."""


def current_time_ms(contact: Contact) -> int | None:
    """Return the cluster's time, or None if the local node's history may be outdated."""
    status = contact.status
    if not status.writable or contact.is_partitioned(status.node):
        return None
    ahead_ms = [member.clock_ms for member in status.members]
    return clocks.agreed_ms(time.time_ns() // 1_000_000, ahead_ms)


def outages(connection: NodeConnection, unit: str, *, is_elected: bool) -> list[Outage]:
    """Return the unit's outages, the oldest first. A unit that no longer `is_elected` has no
    ongoing outage. Raises Failure."""
    events: list[KeyChange] = []
    complete_from = 0
    for key in (f"{UNITS}{unit}/", f"{AGENTS}{unit}/", f"{SERVICES}{unit}", BOOTS):
        found = list(islice(history(connection, key, prefix=key.endswith("/")), SEARCHED))
        if len(found) == SEARCHED:
            complete_from = max(complete_from, found[-1].revision + 1)
        events += found
    events = [each for each in events if each.revision >= complete_from]
    events.sort(key=lambda each: each.revision)
    reports = {event: agents.decode(event.text) for event in events if event.key.startswith(AGENTS)}
    corrected = runs.corrected(_replay(events), _reported_runs(events, reports))
    corrected = with_suspensions(corrected, reports)
    stopped = stop_requests.periods(history(connection, f"{STOPS}{unit}", prefix=False))
    corrected = [stop_requests.with_stop(outage, stopped) for outage in corrected]
    return [outage for outage in corrected if is_elected or outage.end_ms is not None]


def _reported_runs(
    events: Iterable[KeyChange], reports: Mapping[KeyChange, agents.Report]
) -> Iterator[runs.Run]:
    restored_ms = 0
    for event in events:
        if _is_restore(event):
            restored_ms = event.time_ms
        if event not in reports:
            continue
        run = runs.run_in(reports[event], event.node, event.time_ms)
        # Other hosts may have run the set in the part of the history that a restore has discarded.
        if run.stopped_ms is None or run.stopped_ms > restored_ms:
            yield run


def _is_restore(event: KeyChange) -> bool:
    """Return whether a restore or recovery has deleted the key."""
    return event.is_deletion and not event.node


def _replay(events: Iterable[KeyChange]) -> list[Outage]:
    """Return the outages that the changes of a unit's keys show. The last one may be ongoing."""
    replay = _Replay()
    for _, changes in groupby(events, key=lambda event: event.revision):
        replay.apply(list(changes))
    if replay.ongoing is None:
        return replay.ended
    return [*replay.ended, replay.ongoing]


class _Replay:
    """The state of a set at one revision of its history."""

    def __init__(self) -> None:
        self.ended: list[Outage] = []
        self.ongoing: Outage | None = None
        self._agents: dict[str, AgentKeys] = {}
        """The agents by their leases."""
        self._holder = ""
        """The lease of the last agent that served."""
        self._node = ""
        """The node of that agent."""
        self._since_ms = 0
        """When the set last came into service."""
        self._is_unobserved = False
        """The set is in maintenance mode, and its agent has gone."""
        self._unconfirmed: dict[str, str] = {}
        """The node of each lease that has awaited its health check during the ongoing outage."""

    def apply(self, changes: list[KeyChange]) -> None:
        """Apply the changes of one revision together, because they happened atomically."""
        before = dict(self._agents)
        for change in changes:
            apply_change(change, self._agents)
        time_ms = changes[0].time_ms
        serving = [lease for lease, agent in self._agents.items() if agent.serves]
        if serving:
            self._resume(serving[0], before, time_ms)
        elif self._holder and _is_restore(changes[0]):
            self._restore(before, time_ms)
        elif self._holder and self.ongoing is None:
            self._stop(before, changes[0])
        if self.ongoing is not None:
            self.ongoing = self._updated(self.ongoing, before, changes[0])

    def _updated(self, outage: Outage, before: dict[str, AgentKeys], change: KeyChange) -> Outage:
        """Return the ongoing outage with what the latest change shows about it."""
        holder = self._agents.get(self._holder)
        if outage.is_left_over and holder is None and self._holder in before:
            expiry = _ended_with_lease(before[self._holder], change)
            start_ms = min(outage.start_ms, expiry.start_ms)
            if outage.code is None:
                outage = outage._replace(code=expiry.code, start_ms=start_ms)
        for lease, agent in self._agents.items():
            if agent.awaits_check:
                self._unconfirmed[lease] = agent.node
        outage = outage._replace(
            is_left_over=holder is not None and holder.is_left_over,
            unconfirmed=frozenset(self._unconfirmed.values()),
        )
        return _not_before(_with_check(outage, holder), self._since_ms)

    def _resume(self, holder: str, before: dict[str, AgentKeys], time_ms: int) -> None:
        self._holder = holder
        self._node = self._agents[holder].node
        if self.ongoing is not None:
            if holder in before and _was_steady(before[holder], self._agents[holder]):
                time_ms -= int(STEADY_S * 1000)
            self._since_ms = max(time_ms, self.ongoing.latest_ms)
            if holder in before and not before[holder].fails_check:
                self._unconfirmed.pop(holder, None)  # Every normal start awaits its check.
            ended = self.ongoing._replace(
                end_ms=self._since_ms,
                node=self._node,
                is_left_over=False,
                unconfirmed=frozenset(self._unconfirmed.values()),
            )
            self.ended.append(ended)
        self._unconfirmed.clear()
        self._since_ms = self._since_ms or time_ms
        self.ongoing = None
        self._is_unobserved = False

    def _restore(self, before: dict[str, AgentKeys], time_ms: int) -> None:
        """Count from the restore, because the history since the backup is lost."""
        self._holder = ""
        self.ongoing = Outage(self._node, time_ms, time_ms)
        if any(agent.status.is_held for agent in before.values()):
            self.ongoing = None  # A set in maintenance mode keeps running.

    def _stop(self, before: dict[str, AgentKeys], change: KeyChange) -> None:
        if _is_unobserved(self._agents):
            self._is_unobserved = True
        elif self._is_unobserved or self._holder in self._agents:
            self.ongoing = Outage(self._node, change.time_ms, change.time_ms)
        else:
            self.ongoing = _ended_with_lease(before[self._holder], change)


def _ended_with_lease(holder: AgentKeys, deletion: KeyChange) -> Outage:
    """Return the outage of a holder whose keys showed a running set until their deletion."""
    outage = Outage(holder.node, deletion.time_ms, deletion.time_ms)
    if holder.is_isolated or not is_expiry(deletion, holder.node):
        return outage
    # No majority has heard from the holder for at least one TTL, but its clients may have.
    outage = outage._replace(code=SILENT, start_ms=outage.latest_ms - holder.ttl_ms)
    return _not_before(outage, holder.written_ms)


def _with_check(outage: Outage, holder: AgentKeys | None) -> Outage:
    """If the holder's check fails, count from its last passing probe, or from an unknown time."""
    if holder is None or not holder.fails_check:
        return outage
    if holder.passed_ms is None:
        return outage if outage.code else outage._replace(code=CHECK, earliest_ms=None)
    start_ms = min(outage.start_ms, holder.passed_ms)
    return outage._replace(code=CHECK, start_ms=start_ms, earliest_ms=start_ms)


def _not_before(outage: Outage, time_ms: int) -> Outage:
    """Limit an estimated start to a time at which the set is known to have been in service."""
    time_ms = min(time_ms, outage.latest_ms)
    earliest_ms = None if outage.earliest_ms is None else max(outage.earliest_ms, time_ms)
    return outage._replace(start_ms=max(outage.start_ms, time_ms), earliest_ms=earliest_ms)


def _was_steady(before: AgentKeys, after: AgentKeys) -> bool:
    """Return whether a restart has completed. Agents report that only after STEADY_S of uptime."""
    return (before.phase, after.phase) == (agents.RESTARTING, agents.RUNNING)


def _is_unobserved(known: dict[str, AgentKeys]) -> bool:
    """Return whether the set is in maintenance mode without an agent to report on it."""
    statuses = {each.status for each in known.values()}
    return QueueStatus.HELD_SILENT in statuses and QueueStatus.HELD_STOPPED not in statuses
