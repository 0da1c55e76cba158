"""`raftctl jobs`: shows when and where the jobs of `raftctl once` ran, and when they are due."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import click

from raftctl.commands.ha import jobs_rerun
from raftctl.commands.ha.once import check_name
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column, Row
from raftctl.parsing.completion import complete_jobs
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.jobs import drop_in, history, hosts
from raftd.ha.jobs.losses import Losses
from raftd.workloads import clocks
from raftd.workloads.jobs import SUCCESS, Run, is_overdue, is_running

_HEADS = (Column("JOB"), Column("BEGAN"), Column("HOST"), Column("DURATION"), Column("STATUS"))
_DEFAULT_COUNT = 20


@click.command(
    cls=Command,
    examples="""
    raftctl jobs
    raftctl jobs backup -n 100
    raftctl jobs backup --rerun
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
@click.option(
    "--rerun",
    is_flag=True,
    help="Permit one extra run of NAME on this host, and show how to start it.",
)
@click.option(
    "--force",
    is_flag=True,
    help="With --rerun, give up on a run that still counts as running. The two runs may overlap.",
)
@pass_connection
def jobs(
    connection: CommandConnection, name: str | None, count: int | None, rerun: bool, force: bool
) -> None:
    """Show the status and run history of cluster-wide jobs.

    Lists the last run of each job of `raftctl once`, or the recent runs of the job NAME. DUE is the
    end of the current period. If an installed job has not run yet, HOST lists the members that have
    it.

    A job is overdue if a scheduled run is half a period late, if it has not run for twice its
    period, or after the time that `raftctl once --overdue` sets. In that case, check its timer and
    `systemctl --failed` on all hosts. A run is lost if it ended without a result, or if its host
    has not responded for 15 seconds.

    To test or repeat a service with an active timer, run `systemctl start`. For any other job, use
    --rerun as root on any one host, and start the job on that host within 10 minutes. Such an extra
    run does not delay the next regular run. The permit ends when any host starts a run. Without
    --force, --rerun exits with status 6 while the job is running.

    To remove the record of a retired job, run `raftctl kv delete raftd/jobs/NAME`.
    """
    if rerun:
        _rerun(connection, name, count, force=force)
        return
    if force:
        raise click.UsageError("Use --force only with --rerun.")
    if name is None:
        _list_jobs(connection)
    else:
        _list_runs(connection, _job_name(connection, name), count or _DEFAULT_COUNT)


def _list_jobs(connection: CommandConnection) -> None:
    """Print the last run and the hosts of each job."""
    stored = {job: history.last_run(connection, job) for job in history.names(connection)}
    runs = [(job, run) for job, run in stored.items() if run is not None]
    losses = Losses(connection)
    last_runs = dict(_with_losses(runs, losses))
    nodes = _member_hosts(connection, losses)
    now_ms = _now_ms(losses)
    printer = connection.printer
    rows: list[Row] = []
    for job in sorted({*last_runs, *nodes}):
        if run := last_runs.get(job):
            fields = _as_json(job, run) | {"overdue": is_overdue(run, now_ms), "due_ms": run.due_ms}
            due = "now" if run.due_ms <= now_ms else formats.moment(run.due_ms)
            row = [*_row(job, run, now_ms, is_last=True), Cell(due)]
        else:
            fields = {"job": job, "overdue": False}
            texts = (job, "-", ",".join(nodes[job]), "-", "has not run yet", "-")
            row = [Cell(text) for text in texts]
        if connection.json:
            printer.json(fields | {"hosts": nodes.get(job, [])})
        else:
            rows.append(row)
    if rows:
        heads = [*_HEADS, Column("DUE")]
        printer.lines(table.render(heads, rows, printer.columns, printer.paint))
    elif not connection.json:
        printer.lines(["no job has run"])


def _list_runs(connection: CommandConnection, job: str, count: int) -> None:
    """Print the recent runs of one job."""
    recent = [(job, run) for run in history.last_runs(connection, job, count)]
    losses = Losses(connection)
    if not recent:
        advice = "run `raftctl jobs` to list all jobs"
        if nodes := _member_hosts(connection, losses).get(job):
            advice = f"the job is set up on {', '.join(nodes)}, and has not run yet"
        raise Failure(f'no run of "{job}" is recorded: {advice}', ExitCode.NOT_FOUND)
    runs = [run for _, run in _with_losses(recent, losses)]
    printer = connection.printer
    if connection.json:
        for run in runs:
            printer.json(_as_json(job, run))
        return
    now_ms = _now_ms(losses)
    heads = list(_HEADS)
    rows = [list(_row(job, run, now_ms, is_last=False)) for run in runs]
    if any(run.is_extra for run in runs):
        heads.append(Column("KIND"))
        for row, run in zip(rows, runs, strict=True):
            row.append(Cell("extra" if run.is_extra else "regular"))
    printer.lines(table.render(heads, rows, printer.columns, printer.paint))


def _member_hosts(connection: CommandConnection, losses: Losses) -> dict[str, list[str]]:
    """Return the current members that should have each job. Omit the jobs without any."""
    members = {member.name for member in losses.status.members}
    nodes = {
        job: sorted(members.intersection(all_nodes))
        for job, all_nodes in hosts.read(connection).items()
    }
    return {job: names for job, names in nodes.items() if names}


def _rerun(
    connection: CommandConnection, name: str | None, count: int | None, *, force: bool
) -> None:
    if name is None:
        raise click.UsageError("Specify the job, as in `raftctl jobs NAME --rerun`.")
    if count is not None:
        raise click.UsageError("Use either --rerun or --lines.")
    check_name(name)
    name = _job_name(connection, name)
    last = history.last_run(connection, name)
    losses = Losses(connection)
    if last is not None:
        last = last._replace(lost=losses.why(last))
    jobs_rerun.rerun(connection, name, last, _now_ms(losses), force=force)


def _job_name(connection: CommandConnection, name: str) -> str:
    """Return the job that `name` refers to, which is the name of a job or of its service."""
    if drop_in.units_of(name) or history.last_runs(connection, name, 1):
        return name
    stem = name.removesuffix(".service")
    installed = drop_in.job_of(f"{stem}.service")
    if installed is not None:
        return installed
    if stem != name and history.last_runs(connection, stem, 1):
        return stem
    return name


def _now_ms(losses: Losses) -> int:
    ahead_ms = [member.clock_ms for member in losses.status.members]
    return clocks.agreed_ms(time.time_ns() // 1_000_000, ahead_ms)


def _with_losses(runs: list[tuple[str, Run]], losses: Losses) -> Iterator[tuple[str, Run]]:
    """Fill in `lost` and `is_superseded` of runs that are ordered newest first for each job.

    Only the newest run of a job can record its result. An older run without a result counts as lost
    if the next run was a retry or an extra run.
    """
    newer: dict[str, Run] = {}
    for job, run in runs:
        is_superseded = job in newer and run.is_open
        if job in newer:
            is_repeated = newer[job].retry or newer[job].is_extra
            lost = "it was repeated" if is_repeated and is_superseded else run.lost
        else:
            lost = losses.why(run)
        newer[job] = run
        yield job, run._replace(lost=lost, is_superseded=is_superseded)


def _row(job: str, run: Run, now_ms: int, *, is_last: bool) -> Row:
    age_ms = now_ms - run.started_ms
    duration_ms = None if run.ended_ms is None else run.ended_ms - run.started_ms
    if is_last and is_overdue(run, now_ms) and run.blocks_schedule:
        status, duration_ms = Cell("OVERDUE: still running", "bad"), age_ms
    elif is_last and is_overdue(run, now_ms):
        status = Cell(f"OVERDUE: has not run for {formats.duration(age_ms)}", "bad")
    elif run.result == SUCCESS:
        status = Cell("success")
    elif run.result is not None:
        status = Cell(f"FAILED: {run.result}", "bad")
    elif run.lost is not None:
        status = Cell(f"lost: {run.lost}", "bad")
    elif is_running(run, now_ms):
        status, duration_ms = Cell("running"), age_ms
    elif run.is_superseded:
        status = Cell("its end is not known: the next run began first", "strong")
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
    """Return a run as JSON. A run without `result` is unfinished, `lost` or `superseded`."""
    found = {
        "job": job,
        "node": run.node,
        "started_ms": run.started_ms,
        "ended_ms": run.ended_ms,
        "result": run.result,
        "lost": run.lost,
        "superseded": run.is_superseded or None,
        "retry": run.retry or None,
        "extra": run.is_extra or None,
        "every_ms": run.every_ms,
        "overdue_ms": run.overdue_after_ms,
    }
    return {name: value for name, value in found.items() if value is not None}
