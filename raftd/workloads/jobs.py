"""The record of a job's last run, and the rules that decide whether it is lost or overdue.

The value of JOBS + name is a JSON object: see `encode`. It is written when a host claims a run, and
again with a `result` when the run ends. A run begins when the leader appends its claim to the log,
by the leader's clock. The claim also has the majority's time, which applies if that clock was
wrong.

A host with release 0.7.0 decides only by `period_began_ms` whether a job is due, and drops the
fields that it does not know when it writes the record.
"""

from __future__ import annotations

import json
from typing import NamedTuple

import msgspec

from raftd.workloads import stored_json

SUCCESS = "success"
SILENCE_MS = 15_000
"""A run is lost if its host is unreachable for this long, which is the TTL of a session. A restart
of raftd takes less."""
_DELAY_MS = 60_000
"""A claim may need this long to reach the log."""


class Run(NamedTuple):
    """One run of a job. `result` is SUCCESS or an error, and None until the end is recorded."""

    id: str
    """The invocation ID of the run's service, if it has one, then a dot and a random text."""
    node: str
    every_ms: int
    started_ms: int
    revision: int
    ended_ms: int | None = None
    result: str | None = None
    retry: int = 0
    """The number of retries in the period so far, including this run."""
    period_began_ms: int = 0
    """When the period of the last regular run began. It is 0 if no period has begun yet."""
    boot: str = ""
    """The boot id of its host."""
    process: str = ""
    """The raftctl process that waits for the run's end, if any: see raftd.job_host."""
    service: str = ""
    """The service that records the run's result when it stops, if any: see raftd.job_host."""
    is_tracked: bool = False
    """Whether the run's host will record its result or its loss. The end of any other run may
    never become known."""
    lost: str | None = None
    """Why the run is lost. If the record does not say so, the caller fills in `why_lost`."""
    is_extra: bool = False
    """Whether this run, or the run that it retries, was manual, had a permit or caught up."""
    overdue_ms: int | None = None
    """The value of --overdue, if it was given."""
    next_ms: int | None = None
    """If a calendar timer began the period, the scheduled time of the next regular run."""
    interval_ms: int = 0
    """The time between the scheduled times of two regular runs, if `next_ms` is known."""
    grace_ms: int = 0
    """How long after `next_ms` that run counts as missed."""
    is_superseded: bool = False
    """Whether the next run began before this run had a result, which can then no longer be
    recorded. The caller fills it in, and it is not stored."""

    @property
    def invocation(self) -> str:
        return self.id.partition(".")[0]

    @property
    def overdue_after_ms(self) -> int:
        """How long after this run's start the job is overdue."""
        if self.overdue_ms is not None:
            return self.overdue_ms
        two_periods_ms = 2 * self.every_ms
        if self.next_ms is None or self.started_ms >= self.next_ms:
            return two_periods_ms
        return min(two_periods_ms, self.next_ms + self.grace_ms - self.started_ms)

    @property
    def due_ms(self) -> int:
        """When the current period ends."""
        return max(self.period_began_ms + self.every_ms, self.started_ms)

    @property
    def is_lost_in_reboot(self) -> bool:
        """Whether the run is lost because of a reboot. Any other lost run may still be running."""
        return self.lost == _rebooted(self.node)

    @property
    def has_failed(self) -> bool:
        return self.lost is not None or self.result not in {None, SUCCESS}

    @property
    def is_open(self) -> bool:
        """Whether the run has no result, and is not lost."""
        return self.result is None and self.lost is None

    @property
    def blocks_schedule(self) -> bool:
        """Whether even a run that is due must wait. An untracked run may never get a result."""
        return self.is_tracked and self.is_open


class Sighting(NamedTuple):
    """What is known about the host of a run."""

    is_member: bool = True
    silent_ms: int = 0
    boot: str = ""
    """Its boot id at some moment after the run began."""
    is_alive: bool | None = None
    """Whether the run's process or service is active. Only its own host can know that."""


class _StoredRun(msgspec.Struct, frozen=True):
    """The JSON object of a run, whose fields `Run` describes. Without `result`, it is a claim."""

    run: str
    every_ms: int
    node: str | None = None
    started_ms: int | None = None
    ended_ms: int | None = None
    result: str | None = None
    retry: int = 0
    period_began_ms: int | None = None
    boot: str = ""
    process: str = ""
    service: str = ""
    tracked: bool = False
    lost: str | None = None
    extra: bool = False
    overdue_ms: int | None = None
    next_ms: int | None = None
    interval_ms: int = 0
    grace_ms: int = 0


def read(value: bytes, node: str, time_ms: int, revision: int) -> Run:
    """Parse a run from a change of the job's key. Raises ValueError if the value is invalid."""
    stored = stored_json.decode_strictly(_StoredRun, value)
    started_ms = _started_ms(stored, time_ms)
    run = Run(
        id=stored.run,
        node=stored.node or node,
        every_ms=stored.every_ms,
        started_ms=started_ms,
        revision=revision,
        retry=stored.retry,
        period_began_ms=started_ms if stored.period_began_ms is None else stored.period_began_ms,
        boot=stored.boot,
        process=stored.process,
        service=stored.service,
        is_tracked=stored.tracked,
        lost=stored.lost,
        is_extra=stored.extra,
        overdue_ms=stored.overdue_ms,
        next_ms=stored.next_ms,
        interval_ms=stored.interval_ms,
        grace_ms=stored.grace_ms,
    )
    if stored.result is None or stored.lost is not None:
        return run
    return run._replace(result=stored.result, ended_ms=stored.ended_ms or time_ms)


def _started_ms(stored: _StoredRun, time_ms: int) -> int:
    """Return when a run began. A claim begins at `time_ms`, unless that time is wrong."""
    is_claim = stored.result is None
    if stored.started_ms is None:
        if not is_claim:
            raise ValueError("the job record has a result, but no start time")
        return time_ms
    if is_claim and abs(stored.started_ms - time_ms) <= _DELAY_MS:
        return time_ms
    return stored.started_ms


def encode(run: Run) -> bytes:
    """Return the record of a run. Without `node` and `ended_ms`, those of the log entry apply."""
    record: dict[str, object] = {
        "run": run.id,
        "every_ms": run.every_ms,
        "started_ms": run.started_ms,
        "period_began_ms": run.period_began_ms,
    }
    optional: dict[str, object] = {
        "retry": run.retry,
        "extra": run.is_extra,
        "overdue_ms": run.overdue_ms,
        "next_ms": run.next_ms,
        "interval_ms": run.interval_ms,
        "grace_ms": run.grace_ms,
    }
    if run.is_open:
        optional |= {"boot": run.boot, "process": run.process, "service": run.service}
        optional["tracked"] = run.is_tracked
    else:
        optional |= {"node": run.node, "ended_ms": run.ended_ms, "lost": run.lost}
        # A lost run has a result too, because only a claim begins when it is written.
        record["result"] = f"lost: {run.lost}" if run.result is None else run.result
    record |= {name: value for name, value in optional.items() if value}
    return json.dumps(record).encode()


def why_lost(run: Run, host: Sighting) -> str | None:
    """Return why the run's result may never be recorded, or None if it has ended or may still
    be running."""
    if not run.is_open or host.is_alive:
        return run.lost
    if not host.is_member:
        return f"{run.node} is no longer a member"
    if run.boot and host.boot and run.boot != host.boot:
        return _rebooted(run.node)
    if host.is_alive is False:
        return "its service has stopped" if run.service else "its raftctl process has exited"
    return f"{run.node} does not respond" if host.silent_ms >= SILENCE_MS else None


def _rebooted(node: str) -> str:
    return f"{node} has rebooted"


def is_running(run: Run, now_ms: int) -> bool:
    """Return whether the run counts as running. An untracked run does so for one period."""
    if not run.is_open or run.is_superseded:
        return False
    return run.is_tracked or now_ms - run.started_ms < run.every_ms


def is_overdue(run: Run, now_ms: int) -> bool:
    """Return whether the next run should have begun by now, given clocks.agreed_ms."""
    return now_ms - run.started_ms >= run.overdue_after_ms


def is_in_the_future(run: Run, now_ms: int, every_ms: int) -> bool:
    """Return whether the run and its period begin more than a tenth of a period in the future.

    In that case most clocks were or are wrong, so it is unknown whether the next run is due."""
    began_ms = min(run.started_ms, run.period_began_ms)
    return (began_ms - now_ms) * 10 > every_ms
