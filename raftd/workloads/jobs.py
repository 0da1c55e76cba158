"""The record of a job's last run, and the rules that decide whether it is lost or overdue.

The value of JOBS + name is a JSON object. It is written when a host claims a run, and again with a
`result` when the run ends. A run begins when the leader appends its claim to the log, by the
leader's clock. The claim also has the majority's time, which applies if that clock was wrong.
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
    """The number of earlier runs in the same period."""
    period_began_ms: int = 0
    boot: str = ""
    """The boot id of its host."""
    process: str = ""
    """The PID namespace and PID of the raftctl process that waits for the run's end, if any."""
    lost: str | None = None
    """The result of `why_lost`, if the caller has filled it in. It is not stored."""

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
        return f"{run.node} has rebooted"
    if host.is_alive is False:
        return "its raftctl process has exited"
    return f"{run.node} does not respond" if host.silent_ms >= SILENCE_MS else None


def is_overdue(run: Run, now_ms: int) -> bool:
    """Return whether two periods have passed since the run began, given clocks.agreed_ms."""
    return now_ms - run.started_ms >= 2 * run.every_ms


def is_in_the_future(run: Run, now_ms: int, every_ms: int) -> bool:
    """Return whether the run's period begins more than a tenth of a period in the future.

    In that case most clocks were or are wrong, so it is unknown whether the next run is due."""
    return (run.period_began_ms - now_ms) * 10 > every_ms
