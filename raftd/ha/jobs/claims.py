"""Claims the next run of a cluster-wide job, and records its result.

The key raftd/jobs/NAME holds the job's last run as JSON. A host claims the next run with a
compare-and-swap on this key, so no two hosts can claim the same run. The result of a run is written
to the same key, whose history therefore shows the earlier runs.

A regular run begins a period (see `periods`). A retry of a failed run belongs to the same period,
so it does not delay the next run. The same applies to an extra run, which is manual or has a permit
(see `permits`), even if that period is already over. No run starts while another one is running.

A start is timed by the leader's clock. If that clock is far from the clocks of most hosts, their
time is used instead. A host whose own clock disagrees with most hosts runs no job.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, TypeVar

from raftd import job_host
from raftd.boot_id import compact_boot_id
from raftd.client import calls
from raftd.client.values import Put
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.jobs import losses, own_service, periods
from raftd.ha.jobs.history import last_run
from raftd.ha.jobs.own_service import Cause
from raftd.ha.jobs.permits import Permits, Start
from raftd.reports import ClusterStatus
from raftd.workloads import clocks, jobs
from raftd.workloads.jobs import Run
from raftd.workloads.keys import JOBS

T = TypeVar("T")

_MAX_PATIENCE_S = 30.0
"""The longest wait for a quorum, and for other hosts to claim a run before a drained host."""
_PAUSE_S = 0.25
_SKEW_MS = 5000
"""The leader's clock is ignored if it differs from the majority's time by more than this."""
_TRANSIENT = {ExitCode.NO_DAEMON, ExitCode.NO_QUORUM, ExitCode.OUTCOME_UNKNOWN}
"""Transient errors, which clear soon after a boot, an election or a restart of raftd."""


class _Drained(Exception):
    """The run is due, but another host should claim it."""


class Skip(NamedTuple):
    """The reason why a start does not run the job."""

    last: Run
    is_blocked: bool = False
    """Whether the start would have run the job, but `last` is still running."""


class Job:
    """A job that runs once per period in the whole cluster.

    After a transient error, such as a missing quorum, the methods retry for a tenth of the period,
    up to 30 seconds. --timeout overrides this time."""

    def __init__(
        self, connection: NodeConnection, name: str, every_ms: int, overdue_ms: int | None = None
    ) -> None:
        self._connection = connection
        self._name = name
        self._every_ms = every_ms
        self._overdue_ms = overdue_ms
        self._patience_s = min(_MAX_PATIENCE_S, every_ms / 10_000)
        self._retry_s = self._patience_s if connection.timeout is None else connection.timeout

    def claim(self, run_id: str, *, retries: int = 0, waits: bool = False) -> Skip | None:
        """Claim the next run under a unique ID, and return None if this host must run the job now.

        A failed run is retried up to `retries` times per period. Set `waits` if this process waits
        for the run to finish.

        Raises Failure if it is unknown whether the job may run, or if a manual start cannot run it.
        """
        began_s = time.monotonic()
        cause = own_service.cause(self._every_ms)
        permits = Permits(self._connection, self._name)
        start = self._with_retries(partial(permits.start, cause))  # The socket may not exist yet.
        run = self._new_run(run_id, cause, waits=waits)
        attempt = partial(self._claim, run, start, retries, began_s)
        try:
            skip = self._with_retries(partial(attempt, yields_if_drained=True))
        except _Drained:
            time.sleep(self._patience_s)
            skip = self._with_retries(partial(attempt, yields_if_drained=False))
        if skip is not None and cause.is_manual:
            message = f"{self._name} was not started: {describe_running(self._name, skip.last)}"
            raise Failure(message, ExitCode.REFUSED)
        if start.permit is not None:
            permits.use()
        return skip

    def end(self, run_id: str, result: str) -> Run | None:
        """Record the result of the run whose ID begins with `run_id`, unless a newer run exists.

        Returns that run as it was before, or None if it was not waiting for a result."""

        def attempt() -> Run | None:
            while True:
                last = last_run(self._connection, self._name)
                if last is None or not last.id.startswith(run_id) or last.result is not None:
                    return None
                ended = last._replace(result=result, lost=None)
                if self._replace(last, periods.served_until(ended, time.time_ns() // 1_000_000)):
                    return last

        return self._with_retries(attempt)

    def abandon(self, last: Run) -> None:
        """Mark the run as lost, so that it no longer blocks the job. Raises Failure."""
        if not self._replace(last, last._replace(lost="an administrator has overridden it")):
            message = f"the last run of {self._name} has just changed: check `raftctl jobs`"
            raise Failure(message, ExitCode.COMPARE_FAILED)

    def retire(self, last: Run) -> None:
        """Let the record of `last` expire with its period, unless a new run replaces it. Until
        then, it keeps the hosts that still have the job from repeating the run. Raises Failure."""
        if last.is_open:
            raise Failure("its last run has no result")
        now_ms = self._time_ms(losses.Losses(self._connection).status)
        ttl_ms = max(0, last.period_began_ms + last.every_ms - now_ms) + _SKEW_MS
        lease = self._connection.do(calls.grant(ttl_ms / 1000)).id
        self._replace(last, last, lease=lease)

    def _new_run(self, run_id: str, cause: Cause, *, waits: bool) -> Run:
        """Return this process's run without its times."""
        run = Run(run_id, "", self._every_ms, 0, 0, overdue_ms=self._overdue_ms)
        if waits:
            run = run._replace(process=job_host.identify(str(os.getpid())))
        elif cause.recording_service:
            run = run._replace(service=job_host.identify(cause.recording_service))
        return run._replace(boot=compact_boot_id(), is_tracked=bool(run.process or run.service))

    def _claim(
        self, run: Run, start: Start, retries: int, began_s: float, *, yields_if_drained: bool
    ) -> Skip | None:
        """Store the claim, or return why the start is skipped. Raises _Drained, Failure."""
        while True:
            last = last_run(self._connection, self._name)
            if last is not None and last.id == run.id:
                return None  # an earlier attempt succeeded, but its response was lost
            known = losses.Losses(self._connection)
            now_ms = self._time_ms(known.status)
            if last is not None:
                check_start_time(self._name, last, now_ms, self._every_ms)
                last = last._replace(lost=known.why(last))
            at_ms = now_ms - round((time.monotonic() - began_s) * 1000)
            decision = _decide(run._replace(started_ms=now_ms), last, start, retries, at_ms)
            if isinstance(decision, Skip):
                return decision
            if not start.is_extra(last) and _is_drained(known.status):
                # systemd fires again when a long run ends, just as `drain --strict` succeeds.
                if last is not None and periods.was_running_at(last, start.cause.firing):
                    return Skip(last)
                if yields_if_drained:
                    raise _Drained
            if self._replace(last, decision):
                return None

    def _with_retries(self, attempt: Callable[[], T]) -> T:
        end = time.monotonic() + self._retry_s
        while True:
            self._connection.timeout = max(_PAUSE_S, end - time.monotonic())
            try:
                return attempt()
            except Failure as failure:
                if failure.code not in _TRANSIENT or time.monotonic() + _PAUSE_S >= end:
                    raise
            finally:
                self._connection.close()
            time.sleep(_PAUSE_S)

    def _time_ms(self, status: ClusterStatus) -> int:
        """Return the cluster's current time."""
        own_ms = time.time_ns() // 1_000_000
        leader = status.leader
        offsets_ms = {member.name: member.clock_ms for member in status.members}
        ahead_ms = offsets_ms.get(leader or "")  # how far the leader's clock is ahead of this one
        if ahead_ms is None:
            raise Failure("no quorum: this node has no known leader", ExitCode.NO_QUORUM)
        known = [offset_ms for offset_ms in offsets_ms.values() if offset_ms is not None]
        close = [offset_ms for offset_ms in known if self._is_close(offset_ms)]
        if len(close) * 2 > len(known):  # Most clocks agree with this host's clock.
            agreed_ms = clocks.agreed_ms(own_ms, known)
            leaders_ms = own_ms + ahead_ms
            if abs(leaders_ms - agreed_ms) <= _SKEW_MS and self._is_close(ahead_ms):
                return leaders_ms
            return agreed_ms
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

    def _replace(self, last: Run | None, run: Run, lease: int | None = None) -> bool:
        """Store `run`. Return False instead if the key has changed since `last` was read."""
        key = JOBS + self._name
        revision = conditional.ABSENT if last is None else last.revision
        put = Put(key, jobs.encode(run), lease=lease)
        return conditional.write(self._connection, {key: revision}, put)


def check_start_time(name: str, last: Run, now_ms: int, every_ms: int) -> None:
    """Raise Failure if a wrong clock makes it impossible to tell whether the job is due."""
    if jobs.is_in_the_future(last, now_ms, every_ms):
        raise Failure(
            f"the last run has a start time in the future, {formats.moment(last.started_ms)};"
            f" if the clocks are now correct, run `raftctl kv delete {JOBS}{name}`"
        )


def describe_running(name: str, run: Run) -> str:
    """Return why a run that is still running prevents another one, and what to do."""
    since = formats.moment(run.started_ms)
    if run.is_tracked:
        state = f"has been running on {run.node} since {since}. Wait for it, or stop it there"
    else:
        state = f"began on {run.node} at {since}, and counts as running until it reports a result"
        state += " or a period has passed"
    override = f"raftctl jobs {name} --rerun --force"
    return f"the last run {state}. If it is no longer running, run `{override}`"


def _decide(run: Run, last: Run | None, start: Start, retries: int, at_ms: int) -> Run | Skip:
    """Return the run that a start at `at_ms` claims, or why it is skipped."""
    if start.is_extra(last):
        if last is not None and jobs.is_running(last, run.started_ms):
            return Skip(last, is_blocked=True)
        return _in_period_of(last, run)._replace(is_extra=True)
    regular = None
    if start.is_regular(last):
        regular = periods.begin(run, last, at_ms, start.cause.firing)
    if last is None:
        return regular or _in_period_of(last, run)._replace(is_extra=True)
    if regular is not None:
        return Skip(last, is_blocked=True) if last.blocks_schedule else regular
    if not last.has_failed or last.retry >= retries:
        return Skip(last)
    retry = _in_period_of(last, run)
    return retry._replace(retry=last.retry + 1, is_extra=last.is_extra)


def _in_period_of(last: Run | None, run: Run) -> Run:
    """Return `run` with the schedule of `last`, so that it changes nothing about the next run."""
    if last is None:
        # No regular run has begun a period, so the first one stays due with any --every.
        return run._replace(period_began_ms=0)
    return run._replace(
        every_ms=last.every_ms,
        period_began_ms=last.period_began_ms,
        retry=last.retry,
        overdue_ms=last.overdue_ms,
        next_ms=last.next_ms,
        interval_ms=last.interval_ms,
        grace_ms=last.grace_ms,
    )


def _is_drained(status: ClusterStatus) -> bool:
    return any(member.name == status.node and member.drained for member in status.members)
