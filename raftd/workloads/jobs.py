"""The record of a job's last run, and the rules that decide whether it is lost or overdue.

The value of JOBS + name is a JSON object. It is written when a host claims a run, and again with a
`result` when the run ends. A run begins when the leader appends its claim to the log, by the
leader's clock. The claim also has the majority's time, which applies if that clock was wrong.

Releases up to 0.6.0 ignore the fields `extra` and `overdue_ms`. Whether a job is due therefore
depends only on `period_began_ms`, which a retry and an extra run both keep.
"""

from __future__ import annotations

import json
from typing import NamedTuple

SUCCESS = "success"
SILENCE_MS = 15_000
"""A run is lost if its host is unreachable for this long, which is the TTL of a session. A restart
of raftd takes less."""
_DELAY_MS = 60_000
"""A claim may need this long to reach the log."""


class Run(NamedTuple):
    """One run of a job. `result` is SUCCESS or an error, and None until the end is recorded."""

    id: str
    node: str
    every_ms: int
    started_ms: int
    revision: int
    ended_ms: int | None = None
    result: str | None = None
    retry: int = 0
    """The number of retries in the period so far, including this run."""
    period_began_ms: int = 0
    """When the last regular run began or was missed. It is 0 if no period has begun yet."""
    boot: str = ""
    """The boot id of its host."""
    process: str = ""
    """The PID namespace and PID of the raftctl process that waits for the run's end, if any."""
    lost: str | None = None
    """The result of `why_lost`, if the caller has filled it in. It is not stored."""
    is_extra: bool = False
    """Whether this run, or the run that it retries, had a permit or was a catch-up run."""
    overdue_ms: int | None = None
    """The value of --overdue, if it was given."""
    is_superseded: bool = False
    """Whether the next run began before this run had a result, which can then no longer be
    recorded. The caller fills it in, and it is not stored."""

    @property
    def overdue_after_ms(self) -> int:
        """How long after this run's start the job is overdue."""
        return 2 * self.every_ms if self.overdue_ms is None else self.overdue_ms

    @property
    def due_ms(self) -> int:
        """The time from which the next regular run may start."""
        return max(self.period_began_ms + self.every_ms, self.started_ms)

    @property
    def is_lost_in_reboot(self) -> bool:
        """Whether the run is lost because of a reboot. Any other lost run may still be running."""
        return self.lost == _rebooted(self.node)

    @property
    def has_failed(self) -> bool:
        return self.lost is not None or self.result not in {None, SUCCESS}


class Sighting(NamedTuple):
    """What is known about the host of a run."""

    is_member: bool = True
    silent_ms: int = 0
    boot: str = ""
    """Its boot id at some moment after the run began."""
    is_alive: bool | None = None
    """Whether the run's process exists. Only its own host can know that."""


def read(value: bytes, node: str, time_ms: int, revision: int) -> Run:
    """Parse a run from a change of the job's key. Raises ValueError if the value is invalid."""
    try:
        record = json.loads(value)
        has_ended, every_ms = "result" in record, int(record["every_ms"])
        started_ms = int(record["started_ms"] if has_ended else record.get("started_ms", time_ms))
        if not has_ended and abs(started_ms - time_ms) <= _DELAY_MS:
            started_ms = time_ms
        return Run(
            id=str(record["run"]),
            node=str(record.get("node", node)),
            every_ms=every_ms,
            started_ms=started_ms,
            revision=revision,
            ended_ms=int(record.get("ended_ms", time_ms)) if has_ended else None,
            result=str(record["result"]) if has_ended else None,
            retry=int(record.get("retry", 0)),
            period_began_ms=int(record.get("period_began_ms", started_ms)),
            boot=str(record.get("boot", "")),
            process=str(record.get("process", "")),
            is_extra=record.get("extra") is True,
            overdue_ms=int(record["overdue_ms"]) if "overdue_ms" in record else None,
        )
    except (LookupError, TypeError, OverflowError, RecursionError) as error:
        raise ValueError("invalid job record") from error


def why_lost(run: Run, host: Sighting) -> str | None:
    """Return why the run's result will never be recorded, or None if it has ended or may still
    be running."""
    if run.result is not None or host.is_alive:
        return None
    if not host.is_member:
        return f"{run.node} is no longer a member"
    if run.boot and host.boot and run.boot != host.boot:
        return _rebooted(run.node)
    if host.is_alive is False:
        return "its raftctl process has exited"
    return f"{run.node} does not respond" if host.silent_ms >= SILENCE_MS else None


def _rebooted(node: str) -> str:
    return f"{node} has rebooted"


def is_running(run: Run, now_ms: int) -> bool:
    """Return whether the run counts as running. After a whole period, its state is unknown."""
    if run.result is not None or run.lost is not None or run.is_superseded:
        return False
    return now_ms - run.started_ms < run.every_ms


def is_overdue(run: Run, now_ms: int) -> bool:
    """Return whether the next run should have begun by now, given clocks.agreed_ms."""
    return now_ms - run.started_ms >= run.overdue_after_ms


def is_in_the_future(run: Run, now_ms: int, every_ms: int) -> bool:
    """Return whether the run's period begins more than a tenth of a period in the future.

    In that case most clocks were or are wrong, so it is unknown whether the next run is due."""
    return (run.period_began_ms - now_ms) * 10 > every_ms
