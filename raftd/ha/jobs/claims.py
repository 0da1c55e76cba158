"""Claims the next run of a cluster-wide job, and records its result.

The key raftd/jobs/NAME holds the job's last run as JSON. A host claims the next run with a
compare-and-swap on this key, so no two hosts can claim the same run. The result of a run is written
to the same key, whose history therefore shows the earlier runs. A retry of a failed run belongs to
the same period, so it does not delay the next run. The same applies to an extra run (see
`permits`), even if that period is already over. A catch-up run (see `timers`) belongs to the period
of the scheduled run that it makes up for.

The leader's clock decides whether the next run is due. If it is far from the clocks of most hosts,
their time is used instead. A host whose own clock disagrees with most hosts runs no job.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from raftd.boot_id import compact_boot_id
from raftd.client.protocol import KV, LEASES
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import encoding, keys
from raftd.ha.cluster.session import Session
from raftd.ha.jobs import losses, own_service
from raftd.ha.jobs.permits import Permits
from raftd.ha.jobs.timers import Schedule
from raftd.workloads import clocks, jobs
from raftd.workloads.jobs import Run
from raftd.workloads.keys import JOBS

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Event, Status

T = TypeVar("T")

_MAX_RETRY_S = 30.0
_PAUSE_S = 0.25
_SKEW_MS = 5000
"""The leader's clock is ignored if it differs from the majority's time by more than this."""
_TRANSIENT = {ExitCode.NO_DAEMON, ExitCode.NO_QUORUM, ExitCode.OUTCOME_UNKNOWN}
"""Transient errors, which clear soon after a boot, an election or a restart of raftd."""


class NotAJob(Failure):
    """A key below raftd/jobs/ does not contain the record of a job."""


class Job:
    """A job that runs once per period in the whole cluster.

    After a transient error, such as a missing quorum, the methods retry for a tenth of the period,
    up to 30 seconds. --timeout overrides this time."""

    def __init__(
        self, session: Session, name: str, every_ms: int, overdue_ms: int | None = None
    ) -> None:
        self._session = session
        self._name = name
        self._every_ms = every_ms
        self._overdue_ms = overdue_ms
        own = session.timeout
        self._retry_s = min(_MAX_RETRY_S, every_ms / 10_000) if own is None else own

    def claim(self, run: str, *, retries: int = 0, waits: bool = False) -> Run | None:
        """Claim the next run under the unique ID `run`.

        A failed run is retried up to `retries` times per period. Set `waits` if this process waits
        for the run to finish.

        Returns None if this host must run the job now. If it is not due yet, and this host has no
        permit for an extra run, returns the last run.
        Raises Failure if that cannot be determined.
        """
        permits = Permits(self._session, self._name)
        catch_up = own_service.catch_up_schedule(self._every_ms)

        def attempt() -> Run | None:
            start = permits.start  # It needs the node's socket, which may not exist yet.
            while True:
                last = last_run(self._session, self._name)
                if last is not None and last.id == run:
                    return None  # an earlier attempt succeeded, but its response was lost
                known = losses.Losses(self._session)
                now_ms, is_leaders = self._time_ms(known.status)
                record = self._regular(run, now_ms, is_leaders=is_leaders, waits=waits)
                if last is not None:
                    check_start_time(self._name, last, now_ms, self._every_ms)
                if start.is_extra(last):
                    record |= _extra(last)
                elif last is not None and (
                    start.repeats(last) or not self._is_due(last, now_ms, catch_up)
                ):
                    last = last._replace(lost=known.why(last))
                    if not last.has_failed or last.retry >= retries:
                        return last
                    record |= _retry(last)
                elif catch_up is not None:
                    record |= self._catch_up(catch_up, last, now_ms)
                if self._replace(last, record):
                    return None

        skipped_for = self._with_retries(attempt)
        permits.use()
        return skipped_for

    def end(self, run: str, result: str) -> Run | None:
        """Record the result of the run whose ID begins with `run`, unless a newer run exists.

        Returns that run as it was before, or None if it was not waiting for a result."""

        def attempt() -> Run | None:
            last = last_run(self._session, self._name)
            if last is not None and last.id.startswith(run) and last.result is None:
                self._replace(last, _ended(last, result))
                return last
            return None

        return self._with_retries(attempt)

    def retire(self, last: Run) -> None:
        """Let the record of `last` expire with its period, unless a new run replaces it. Until
        then, it keeps the hosts that still have the job from repeating the run. Raises Failure."""
        if last.result is None:
            raise Failure("its last run has no result")
        now_ms, _ = self._time_ms(losses.Losses(self._session).status)
        ttl_ms = max(0, last.period_began_ms + last.every_ms - now_ms) + _SKEW_MS
        lease = self._session.call(f"{LEASES}.Grant", {"ttl_ms": ttl_ms})["lease"]
        origin = {"node": last.node, "ended_ms": last.ended_ms}
        self._replace(last, _ended(last, last.result) | origin, lease=lease)

    def _regular(self, run: str, now_ms: int, *, is_leaders: bool, waits: bool) -> dict[str, Any]:
        """Return the record of a run that begins a new period."""
        record = {"run": run, "every_ms": self._every_ms, "started_ms": now_ms}
        record["boot"] = compact_boot_id()
        if not is_leaders:  # raftctl 0.2 would take the time of the log entry
            record["period_began_ms"] = now_ms
        if waits:
            record["process"] = losses.this_process()
        if self._overdue_ms is not None:
            record["overdue_ms"] = self._overdue_ms
        return record

    def _with_retries(self, attempt: Callable[[], T]) -> T:
        end = time.monotonic() + self._retry_s
        while True:
            self._session.timeout = max(_PAUSE_S, end - time.monotonic())
            try:
                return attempt()
            except Failure as failure:
                if failure.code not in _TRANSIENT or time.monotonic() + _PAUSE_S >= end:
                    raise
            finally:
                self._session.close()
            time.sleep(_PAUSE_S)

    def _is_due(self, last: Run, now_ms: int, catch_up: Schedule | None) -> bool:
        if catch_up is None:
            return now_ms - last.period_began_ms >= self._every_ms
        if now_ms - last.started_ms < self._every_ms:
            return False
        due_ms = max(last.period_began_ms + self._every_ms, last.started_ms)
        return catch_up.first_between(due_ms, now_ms) is not None

    def _catch_up(self, schedule: Schedule, last: Run | None, now_ms: int) -> dict[str, Any]:
        """Return the fields of a catch-up run, whose period ends as if it had started on time.

        Until then, hosts that do not recognize a catch-up start also skip the job."""
        period_began_ms = schedule.first_between(now_ms - self._every_ms, now_ms)
        if period_began_ms is None:  # The period of the missed run is already over.
            period_began_ms = 0 if last is None else last.period_began_ms
        return {"extra": True, "period_began_ms": period_began_ms}

    def _time_ms(self, status: Status) -> tuple[int, bool]:
        """Return the cluster's current time, and whether it comes from the leader's clock."""
        own_ms = time.time_ns() // 1_000_000
        leader = status.get("leader")
        offsets_ms = {member["name"]: member.get("clock_ms") for member in status["members"]}
        ahead_ms = offsets_ms.get(leader or "")  # how far the leader's clock is ahead of this one
        if ahead_ms is None:
            raise Failure("no quorum: this node has no known leader", ExitCode.NO_QUORUM)
        known = [offset_ms for offset_ms in offsets_ms.values() if offset_ms is not None]
        close = [offset_ms for offset_ms in known if self._is_close(offset_ms)]
        if len(close) * 2 > len(known):  # Most clocks agree with this host's clock.
            agreed_ms = clocks.agreed_ms(own_ms, known)
            leaders_ms = own_ms + ahead_ms
            if abs(leaders_ms - agreed_ms) <= _SKEW_MS and self._is_close(ahead_ms):
                return leaders_ms, True
            return agreed_ms, False
        if self._is_close(ahead_ms):
            raise Failure(
                f"the clock of the leader {leader} disagrees with most hosts: run `raftctl status`"
                " to see which clock is wrong"
            )
        raise Failure(
            f"the clocks of this host and of {leader} differ by {formats.duration(abs(ahead_ms))},"
            " more than a tenth of the period: check them with timedatectl"
        )

    def _is_close(self, difference_ms: int) -> bool:
        """Return whether two clocks differ by at most a tenth of the period."""
        return abs(difference_ms) * 10 <= self._every_ms

    def _replace(self, last: Run | None, record: dict[str, Any], **options: int) -> bool:
        """Store `record`. Return False instead if the key has changed since `last` was read."""
        key = _key(self._name)
        parameters = {
            "compare": [{"key": key, "modified": 0 if last is None else last.revision}],
            "then": [{"put": key, "value": encoding.wire(json.dumps(record).encode()), **options}],
            "timeout_ms": self._session.timeout_ms,
        }
        return self._session.call(f"{KV}.Txn", parameters, changes=True)["succeeded"] is True


def check_start_time(name: str, last: Run, now_ms: int, every_ms: int) -> None:
    """Raise Failure if a wrong clock makes it impossible to tell whether the job is due."""
    if jobs.is_in_the_future(last, now_ms, every_ms):
        raise Failure(
            f"the last run has a start time in the future, {formats.moment(last.started_ms)};"
            f" if the clocks are now correct, run `raftctl kv delete {JOBS}{name}`"
        )


def _extra(last: Run | None) -> dict[str, Any]:
    """Return the fields of an extra run, which leaves the schedule as it is after `last`."""
    if last is None:
        # No regular run has begun a period, so the first one stays due with any --every.
        return {"extra": True, "period_began_ms": 0}
    period = {"period_began_ms": last.period_began_ms, "retry": last.retry}
    return _schedule(last) | period | {"extra": True}


def _retry(last: Run) -> dict[str, int]:
    fields = _period(last, last.retry + 1)
    if last.is_extra:
        fields["extra"] = True
    return fields


def _ended(run: Run, result: str) -> dict[str, Any]:
    record: dict[str, Any] = {"run": run.id, **_schedule(run), "started_ms": run.started_ms}
    if run.is_extra:
        record["extra"] = True
    return record | _period(run, run.retry) | {"result": result}


def _schedule(run: Run) -> dict[str, int]:
    if run.overdue_ms is None:
        return {"every_ms": run.every_ms}
    return {"every_ms": run.every_ms, "overdue_ms": run.overdue_ms}


def _period(run: Run, retry: int) -> dict[str, int]:
    """Return the fields that record the period of `run`, if its start time does not imply them."""
    if retry or run.period_began_ms != run.started_ms:
        return {"retry": retry, "period_began_ms": run.period_began_ms}
    return {}


def last_run(session: Session, name: str) -> Run | None:
    """Return the job's last run, or None if it has never run or its key was deleted."""
    events = _history(session, name, 1)
    return _run(name, events[0]) if events else None


def last_runs(session: Session, name: str, count: int) -> list[Run]:
    """Return up to `count` runs that are still in the key's history, newest first."""
    runs: dict[str, Run] = {}
    for event in _history(session, name, 2 * count):
        run = _run(name, event)
        if run is not None:
            runs.setdefault(run.id, run)  # its end is newer than its claim
    return list(runs.values())[:count]


def names(session: Session) -> list[str]:
    """Return the names of all jobs that have run."""
    return list(keys.below(session, JOBS))


def _history(session: Session, name: str, count: int) -> list[Event]:
    parameters = {"key": _key(name), "limit": count, "timeout_ms": session.timeout_ms}
    events: list[Event] = session.call(f"{KV}.History", parameters)["events"]
    return events


def _run(name: str, event: Event) -> Run | None:
    """Return the run as it was after this event, or None if the key was deleted."""
    value = event.get("value")
    if value is None:
        return None
    try:
        return jobs.read(
            encoding.from_wire(value), event["node"], event["time_ms"], event["revision"]
        )
    except (LookupError, ValueError):
        message = f"the key {JOBS}{name} is not a job record; remove it with `raftctl kv delete`"
        raise NotAJob(message) from None


def _key(name: str) -> str:
    return encoding.wire(f"{JOBS}{name}".encode())
