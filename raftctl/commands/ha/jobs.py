"""`raftctl jobs`: shows when and where the jobs of `raftctl once` ran."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import click

from raftctl.output import table
from raftctl.output.command_session import CommandSession
from raftctl.output.table import Cell, Column, Row
from raftctl.parsing.completion import complete_jobs
from raftctl.parsing.options import Command, pass_session
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.jobs import claims
from raftd.ha.jobs.losses import Losses
from raftd.workloads import clocks
from raftd.workloads.jobs import SUCCESS, Run, is_overdue

_HEADS = (Column("JOB"), Column("BEGAN"), Column("HOST"), Column("DURATION"), Column("STATUS"))
_DEFAULT_COUNT = 20


@click.command(
    cls=Command,
    examples="""
    raftctl jobs
    raftctl jobs backup -n 100
    raftctl jobs -o json | jq -r 'select(.overdue) | .job'
    """,
)
@click.argument("name", required=False, shell_complete=complete_jobs)
@click.option(
    "-n",
    "--lines",
    "count",
    type=click.IntRange(1, 500),
    metavar="N",
    help="Show the last N runs of NAME (default: 20).",
)
@pass_session
def jobs(session: CommandSession, name: str | None, count: int | None) -> None:
    """Show the status and run history of cluster-wide jobs.

    Lists the last run of each job of `raftctl once`, or the recent runs of the job NAME.

    A job is overdue if it has not run for twice its period. In that case, check its timer and
    `systemctl --failed` on all hosts. A run is lost if its host rebooted before the run finished,
    or has not responded for 15 seconds.

    To remove a job's record, or to let the job run again in the current period, run `raftctl kv
    delete raftd/jobs/NAME`.
    """
    runs: list[tuple[str, Run]] = []
    if name is None:
        for each in claims.names(session):
            last = claims.last_run(session, each)
            runs += [] if last is None else [(each, last)]
    else:
        runs = [(name, run) for run in claims.last_runs(session, name, count or _DEFAULT_COUNT)]
        if not runs:
            message = f'no run of "{name}" is recorded: run `raftctl jobs` to list all jobs'
            raise Failure(message, ExitCode.NOT_FOUND)
    losses = Losses(session)
    runs = [*_with_losses(runs, losses)]
    ahead_ms = [each.get("clock_ms") for each in losses.status["members"]]
    now_ms = clocks.agreed_ms(time.time_ns() // 1_000_000, ahead_ms)
    printer = session.printer
    if session.json:
        for job, run in runs:
            printer.json(
                _as_json(job, run) | ({} if name else {"overdue": is_overdue(run, now_ms)})
            )
    elif runs:
        rows = [_row(job, run, now_ms, is_last=name is None) for job, run in runs]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
    else:
        printer.lines(["no job has run"])


def _with_losses(runs: list[tuple[str, Run]], losses: Losses) -> Iterator[tuple[str, Run]]:
    """Yield the runs, which are ordered newest first for each job, with `lost` filled in.

    Only the newest run of a job can record its result. An older run without a result counts as lost
    if the next run was a retry.
    """
    newer: dict[str, Run] = {}
    for job, run in runs:
        if job in newer:
            lost = "it was repeated" if newer[job].retry and run.result is None else None
        else:
            lost = losses.why(run)
        newer[job] = run
        yield job, run._replace(lost=lost)


def _row(job: str, run: Run, now_ms: int, *, is_last: bool) -> Row:
    age_ms = now_ms - run.started_ms
    duration_ms = None if run.ended_ms is None else run.ended_ms - run.started_ms
    if is_last and is_overdue(run, now_ms):
        status = Cell(f"OVERDUE: has not run for {formats.duration(age_ms)}", "bad")
    elif run.result == SUCCESS:
        status = Cell("success")
    elif run.result is not None:
        status = Cell(f"FAILED: {run.result}", "bad")
    elif run.lost is not None:
        status = Cell(f"lost: {run.lost}", "bad")
    elif age_ms < run.every_ms:
        status, duration_ms = Cell("running"), age_ms
    else:
        status = Cell("its end is not known", "strong")
    return [
        Cell(job),
        Cell(formats.moment(run.started_ms)),
        Cell(run.node),
        Cell("-" if duration_ms is None else formats.duration(duration_ms)),
        status,
    ]


def _as_json(job: str, run: Run) -> dict[str, Any]:
    """Return a run as JSON. A run without `result` has not finished, or is `lost`."""
    found = {
        "job": job,
        "node": run.node,
        "started_ms": run.started_ms,
        "ended_ms": run.ended_ms,
        "result": run.result,
        "lost": run.lost,
        "retry": run.retry or None,
        "every_ms": run.every_ms,
    }
    return {name: value for name, value in found.items() if value is not None}
