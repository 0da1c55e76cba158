"""`raftctl once`: runs a job on one host of the cluster, once in a period."""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

import click

from raftctl import child
from raftctl.commands.ha import once_install
from raftctl.commands.ha.once_install import Settings
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl
from raftctl.parsing.completion import complete_files, complete_jobs, complete_services
from raftctl.parsing.options import WrapperCommand, pass_connection
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.jobs import hosts, own_service
from raftd.ha.jobs.claims import Job, Skip, describe_running
from raftd.ha.systemd.unit import full_name
from raftd.workloads.jobs import SUCCESS, Run

_NOTES = """Without COMMAND, the exit status reports whether this host must run the job now:
0 means yes, 123 means that the job has already run, and 255 means unknown.
Status 0 records the job as run. Without a quorum, the command retries for a
tenth of the period, but for at most 30 seconds (see --timeout).

The period is measured between the scheduled times of a timer with OnCalendar=,
and otherwise between starts. A run may be a tenth of the period early. If a run
fails or is lost, the job runs again in the next period or, with --retry, the
next time that any host starts it.

No run starts while another one is running. A run whose host does not respond
for 15 seconds counts as lost, although it may continue.

If a service has an active timer, `systemctl start` makes an extra run, which
does not change the schedule. For an extra run of any other job, first run
`raftctl jobs NAME --rerun`."""


class _Once(WrapperCommand):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _errors_as_255():
            return super().parse_args(ctx, args)


@click.command(
    cls=_Once,
    notes=_NOTES,
    examples="""
    raftctl once --install backup.service --every 1d
    raftctl once --install weekdays.service --every 1d --overdue 4d
    raftctl once --uninstall backup.service
    raftctl once report --every 7d -- /usr/local/bin/report --weekly
    """,
)
@click.argument("name", required=False, shell_complete=complete_jobs)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, shell_complete=complete_files)
@click.option(
    "--every",
    type=ttl.seconds,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="The period, which is the interval of the schedule, such as 1d for a daily job.",
)
@click.option(
    "--retry",
    "retries",
    type=click.IntRange(0, 1000),
    default=0,
    metavar="N",
    help="Let later invocations retry a failed or lost run, up to N times per period (default: 0).",
)
@click.option(
    "--overdue",
    type=ttl.seconds,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Report the job as overdue if it has not run for TIME (default: at most two periods).",
)
@click.option(
    "--install",
    metavar="UNIT",
    shell_complete=complete_services,
    help="Install a systemd drop-in that starts UNIT only if the job is due.",
)
@click.option(
    "--uninstall",
    metavar="UNIT",
    shell_complete=complete_services,
    help="Remove the drop-in, so that UNIT runs on every host again, and let its record expire."
    " The cluster then no longer expects the job on this host. For a cron job, give its name.",
)
@click.option(
    "--if-installed",
    is_flag=True,
    help="With --uninstall, succeed instead of exiting with status 5 if UNIT has no drop-in.",
)
@click.option(
    "--dry-run", is_flag=True, help="Only show what --install or --uninstall would change."
)
@click.option(
    "--ended", is_flag=True, help="Record the result of a service (used in ExecStopPost=)."
)
@pass_connection
def once(
    connection: CommandConnection,
    name: str | None,
    command: tuple[str, ...],
    every: int | None,
    retries: int,
    overdue: int | None,
    install: str | None,
    uninstall: str | None,
    if_installed: bool,
    dry_run: bool,
    ended: bool,
) -> int:
    """Run a scheduled job on only one host per period.

    Schedule the job NAME with the same systemd timer or crontab line on all hosts. The first host
    to start it runs COMMAND, and the other hosts skip it. `raftctl jobs` shows where the job ran,
    and its result.

    For a systemd service, run this command with --install on all hosts. NAME then defaults to the
    name of the service. The service fails if a host cannot determine whether the job is due.
    """
    if uninstall is not None:
        unit = full_name(uninstall)
        once_install.uninstall(connection, unit, may_be_missing=if_installed, dry_run=dry_run)
        return ExitCode.OK
    with _errors_as_255():
        if if_installed:
            raise click.UsageError("Use --if-installed only with --uninstall.")
        if dry_run and install is None:
            raise click.UsageError("Use --dry-run only with --install or --uninstall.")
        install = install and full_name(install)
        name = name if name is not None else (install or "").removesuffix(".service")
        settings = _settings(name, every, retries, overdue)
    if install is not None:
        once_install.install(connection, install, settings, dry_run=dry_run)
        return ExitCode.OK
    with _errors_as_255():
        overdue_ms = None if overdue is None else overdue * 1000
        job = Job(connection, name, settings.every_s * 1000, overdue_ms)
        if ended:
            _end(job, name, f"{os.environ['INVOCATION_ID']}.", _result())
            return ExitCode.OK
        run = f"{os.environ.get('INVOCATION_ID', '')}.{secrets.token_hex(8)}"
        skip = job.claim(run, retries=retries, waits=bool(command))
    with suppress(Failure):  # The next start tries again.
        hosts.register(connection, name, stale=True)
    if skip is None and command:
        return _run(job, name, run, command)
    if skip is None:
        if connection.printer.terminal:  # not in scripts and crontabs
            connection.printer.lines([f"{name} is due and is now recorded as run: run it now"])
        return ExitCode.OK
    return _skip(name, skip, has_command=bool(command))


def _settings(name: str, every: int | None, retries: int, overdue: int | None) -> Settings:
    check_name(name)
    if every is None:
        raise click.UsageError("Specify the period with --every TIME.")
    if overdue is not None and overdue <= every:
        raise click.UsageError(
            f"--overdue must be longer than the period of {ttl.text(every)}. Choose slightly more"
            " than the longest time between two scheduled runs."
        )
    return Settings(name, every, retries, overdue)


def check_name(name: str) -> None:
    """Raise click.UsageError unless `name` is valid for a job."""
    if re.fullmatch(r"[\w:.@-]+", name, re.ASCII) is None:
        raise click.UsageError("Specify a NAME of letters, digits and any of _ : . @ -")


def _skip(name: str, skip: Skip, *, has_command: bool) -> int:
    if skip.is_blocked:
        message = f"this run of {name} is skipped: {describe_running(name, skip.last)}"
    else:
        message = _not_due(name, skip.last)
    if not has_command:
        raise Failure(message, ExitCode.NOT_DUE)
    if skip.is_blocked or skip.last.has_failed:
        once_install.warn(message)
    return ExitCode.OK


def _not_due(name: str, last: Run) -> str:
    message = f"{name} is not due: {last.node} ran it at {formats.moment(last.started_ms)}"
    if not last.has_failed:
        return message
    how = f"was lost ({last.lost})" if last.lost else f"failed ({last.result})"
    return (
        f"{message}, and that run {how}. To repeat it, use --retry {last.retry + 1}, or run"
        f" `raftctl jobs {name} --rerun` and start it again"
    )


@contextmanager
def _errors_as_255() -> Iterator[None]:
    """Convert every error into exit status 255, which systemd treats as a failure, not a skip."""
    try:
        yield
    except click.exceptions.Exit:  # after --help
        raise
    except click.UsageError as error:
        error.exit_code = ExitCode.CANNOT_TELL  # type: ignore[misc]
        raise
    except Failure as failure:
        failure.code = ExitCode.CANNOT_TELL
        raise
    except Exception as error:
        message = f"unexpected: {type(error).__name__}: {error}"
        raise Failure(message, ExitCode.CANNOT_TELL) from error


def _run(job: Job, name: str, run: str, command: Sequence[str]) -> int:
    try:
        status = child.run(command)
    except Failure as failure:
        _end(job, name, run, str(failure))
        raise
    _end(job, name, run, f"status {status}" if status else SUCCESS)
    return status


def _end(job: Job, name: str, run: str, result: str) -> None:
    try:
        ended = job.end(run, result)
    except Failure as failure:
        once_install.warn(f"cannot record the result of the job: {failure}")
        return
    if ended is None or not ended.is_extra or result == SUCCESS:
        return
    with suppress(Failure):
        if own_service.has_active_timer():
            return  # A manual start needs no permit.
    once_install.warn(
        f"the extra run of {name} failed. Before the next manual attempt, run"
        f" `raftctl jobs {name} --rerun`. Otherwise, that attempt can count as the regular run,"
        " and all hosts then skip the next scheduled run"
    )


def _result() -> str:
    """Return the service's result from the environment variables described in systemd.exec(5)."""
    names = ("SERVICE_RESULT", "EXIT_CODE", "EXIT_STATUS")
    result, code, status = (os.environ.get(name, "") for name in names)
    if result == "exit-code" and code == "exited" and status != "0":
        return f"status {status}"
    return f"signal {status}" if result in {"signal", "core-dump"} else result
