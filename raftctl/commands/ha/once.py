"""`raftctl once`: runs a job on one host of the cluster, once in a period."""

from __future__ import annotations

import os
import re
import secrets
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from raftctl import child
from raftctl.output.command_session import CommandSession
from raftctl.parsing import ttl
from raftctl.parsing.completion import complete_files, complete_jobs, complete_services
from raftctl.parsing.options import WrapperCommand, pass_session
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import discovery
from raftd.ha.jobs.claims import Job, last_run
from raftd.ha.systemd.unit import full_name
from raftd.workloads.jobs import SUCCESS, Run
from raftd.workloads.keys import JOBS

_NOTES = """Without COMMAND, the exit status reports whether this host must run the job now:
0 means yes, 123 means that the job has already run, and 255 means unknown.
Status 0 records the job as run. Without a quorum, the command retries for a
tenth of the period, but for at most 30 seconds (see --timeout).

A run counts from the moment it starts, regardless of its result. If the job or
its host fails, the job runs again in the next period or, with --retry, the next
time that any host starts it. Two runs can overlap if a run takes longer than
the period, or if it is retried while its host is partitioned but still running.
To prevent overlapping runs, make the job acquire a lock."""


class _Once(WrapperCommand):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _errors_as_255():
            return super().parse_args(ctx, args)


@click.command(
    cls=_Once,
    notes=_NOTES,
    examples="""
    raftctl once --install backup.service --every 20h
    raftctl once --uninstall backup.service
    raftctl once report --every 6d -- /usr/local/bin/report --weekly
    """,
)
@click.argument("name", required=False, shell_complete=complete_jobs)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, shell_complete=complete_files)
@click.option(
    "--every",
    type=ttl.seconds,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="The period, such as 20h. Choose slightly less than the timer's interval.",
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
    "--install",
    metavar="UNIT",
    shell_complete=complete_services,
    help="Install a systemd drop-in that starts UNIT only if the job is due.",
)
@click.option(
    "--uninstall",
    metavar="UNIT",
    shell_complete=complete_services,
    help="Remove the drop-in, so that UNIT runs on every host again, and let its record expire.",
)
@click.option(
    "--ended", is_flag=True, help="Record the result of a service (used in ExecStopPost=)."
)
@pass_session
def once(
    session: CommandSession,
    name: str | None,
    command: tuple[str, ...],
    every: int | None,
    retries: int,
    install: str | None,
    uninstall: str | None,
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
        _uninstall(session, full_name(uninstall))
        return ExitCode.OK
    with _errors_as_255():
        install = install and full_name(install)
        name = name if name is not None else (install or "").removesuffix(".service")
        if re.fullmatch(r"[\w:.@-]+", name, re.ASCII) is None:
            raise click.UsageError("Specify a NAME of letters, digits and any of _ : . @ -")
        if every is None:
            raise click.UsageError("Specify the period with --every TIME.")
    if install is not None:
        _install(session, install, name, every, retries)
        return ExitCode.OK
    with _errors_as_255():
        job = Job(session, name, every * 1000)
        if ended:
            _end(job, f"{os.environ['INVOCATION_ID']}.", _result())
            return ExitCode.OK
        run = f"{os.environ.get('INVOCATION_ID', '')}.{secrets.token_hex(8)}"
        last = job.claim(run, retries=retries, waits=bool(command))
    if last is None and command:
        return _run(job, run, command)
    if last is None:
        if session.printer.terminal:  # not in scripts and crontabs
            session.printer.lines([f"{name} is due and is now recorded as run: run it now"])
        return ExitCode.OK
    return _skip(name, last, has_command=bool(command))


def _skip(name: str, last: Run, *, has_command: bool) -> int:
    if not has_command:
        raise Failure(_not_due(name, last), ExitCode.NOT_DUE)
    if last.has_failed:
        _warn(_not_due(name, last))
    return ExitCode.OK


def _not_due(name: str, last: Run) -> str:
    message = f"{name} is not due: {last.node} ran it at {formats.moment(last.started_ms)}"
    if not last.has_failed:
        return message
    how = f"was lost ({last.lost})" if last.lost else f"failed ({last.result})"
    return (
        f"{message}, and that run {how}. To repeat it, use --retry {last.retry + 1}, or run"
        f" `raftctl kv delete {JOBS}{name}` and start it again"
    )


def _warn(message: str) -> None:
    with suppress(OSError):
        print(f"raftctl: {clean(message)}", file=sys.stderr)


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


def _run(job: Job, run: str, command: Sequence[str]) -> int:
    try:
        status = child.run(command)
    except Failure as failure:
        _end(job, run, str(failure))
        raise
    _end(job, run, f"status {status}" if status else SUCCESS)
    return status


def _end(job: Job, run: str, result: str) -> None:
    try:
        job.end(run, result)
    except Failure as failure:
        _warn(f"cannot record the result of the job: {failure}")


def _result() -> str:
    """Return the service's result from the environment variables described in systemd.exec(5)."""
    names = ("SERVICE_RESULT", "EXIT_CODE", "EXIT_STATUS")
    result, code, status = (os.environ.get(name, "") for name in names)
    if result == "exit-code" and code == "exited" and status != "0":
        return f"status {status}"
    return f"signal {status}" if result in {"signal", "core-dump"} else result


def _install(session: CommandSession, unit: str, name: str, every: int, retries: int) -> None:
    from raftd.ha.jobs import drop_in  # noqa: PLC0415 - rarely needed

    discovery.find(session.node, session.socket)  # if this fails, the service would fail, too
    socket = session.socket and Path(session.socket).absolute()
    chosen = {"node": session.node, "socket": socket, "timeout": session.timeout}
    words = [f"--{option}={value}" for option, value in chosen.items() if value is not None]
    period = ttl.text(every)
    command = ["/usr/bin/raftctl", *words, "once", name, "--every", period]
    command += ["--retry", str(retries)] if retries else []
    path = drop_in.install(unit, command)
    if session.json:
        session.printer.json({"file": str(path), "job": name})
    else:
        rule = f"This host starts {unit} only if no host did so in the last {period}"
        rule += ", or to repeat a failed run." if retries else "."
        session.printer.lines([f"{path}  written", rule, "Do the same on the other hosts."])


def _uninstall(session: CommandSession, unit: str) -> None:
    from raftd.ha.jobs import drop_in  # noqa: PLC0415 - rarely needed

    path, name = drop_in.uninstall(unit)
    try:
        if name and (last := last_run(session, name)):
            Job(session, name, last.every_ms).retire(last)
    except Failure as failure:
        remedy = f"If no host runs the job any more, run `raftctl kv delete {JOBS}{name}`"
        _warn(f"kept the record of {name}: {failure}. {remedy}")
    if session.json:
        session.printer.json({"file": str(path)})
    else:
        session.printer.lines([f"{path}  removed"])
