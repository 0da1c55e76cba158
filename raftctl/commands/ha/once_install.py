"""`raftctl once --install` and `--uninstall`: set up a systemd service as a job, or undo that."""

from __future__ import annotations

import shlex
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftctl.commands.ha import once_needs
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import discovery
from raftd.ha.jobs import drop_in, hosts, own_service
from raftd.ha.jobs.claims import Job
from raftd.ha.jobs.history import last_run
from raftd.workloads.keys import JOBS


class Settings(NamedTuple):
    """A job's name and options."""

    name: str
    every_s: int
    retries: int
    overdue_s: int | None


def install(connection: CommandConnection, unit: str, job: Settings, *, dry_run: bool) -> None:
    """Make `unit` start only if the job is due, and print the result."""
    discovery.find(connection.node, connection.socket)  # if this fails, the service would fail, too
    socket = connection.socket and Path(connection.socket).absolute()
    chosen = {"node": connection.node, "socket": socket, "timeout": connection.timeout}
    words = [f"--{option}={value}" for option, value in chosen.items() if value is not None]
    period = ttl.text(job.every_s)
    command = ["/usr/bin/raftctl", *words, "once", job.name, "--every", period]
    command += ["--retry", str(job.retries)] if job.retries else []
    command += ["--overdue", ttl.text(job.overdue_s)] if job.overdue_s else []
    path, changed, _ = drop_in.install(unit, command, dry_run=True)
    if need := once_needs.why_only_on_holder(unit):
        if changed:
            raise Failure(f"refused: {need}", ExitCode.REFUSED)
        warn(f"warning: {need}")
    if changed and not dry_run:
        drop_in.install(unit, command, dry_run=False)
    if not dry_run:
        with suppress(Failure):  # The next start of the node or of the job registers it.
            hosts.register(connection, job.name, stale=False)
    if connection.json:
        result = {"file": str(path), "job": job.name, "changed": changed, "dry_run": dry_run}
        connection.printer.json(result)
    elif changed and dry_run:
        connection.printer.lines([f"{path}  would be written"])
    else:
        state = "written" if changed else "unchanged"
        rule = f"The timers of all hosts together run {unit} once every {period}"
        rule += ", and repeat a failed run." if job.retries else "."
        permit = shlex.join(["raftctl", *words, "jobs", job.name, "--rerun"])
        test = f"{permit} && systemctl start {shlex.quote(unit)}"
        connection.printer.lines([f"{path}  {state}", rule, "Do the same on the other hosts."])
        connection.printer.lines(
            ["To test the job without skipping its next regular run, run on one host:", f"  {test}"]
        )


def uninstall(
    connection: CommandConnection, unit: str, *, may_be_missing: bool, dry_run: bool
) -> None:
    """Remove the drop-in of `unit`, let its job's record expire, and print the result."""
    path, changed, name = drop_in.uninstall(unit, dry_run=dry_run)
    missing = f"{path} does not exist: this host starts {unit} without consulting the cluster"
    forgotten = _unregister(connection, unit, name, dry_run=dry_run)
    if not changed and not forgotten and not may_be_missing:
        raise Failure(missing, ExitCode.NOT_FOUND)
    retired = [name] if name else [job for job, is_shared in forgotten.items() if not is_shared]
    for job in () if dry_run else retired:
        _retire(connection, job)
    if connection.json:
        has_changed = changed or bool(forgotten)
        connection.printer.json({"file": str(path), "changed": has_changed, "dry_run": dry_run})
    elif not changed and forgotten:
        verb = "would forget" if dry_run else "forgot"
        connection.printer.lines([clean(f"{verb} that this host has {', '.join(forgotten)}")])
    elif not changed:
        connection.printer.lines([missing])
    else:
        state = "would be removed" if dry_run else "removed"
        connection.printer.lines([f"{path}  {state}"])
    if changed:
        _warn_about_timers(unit)


def _unregister(
    connection: CommandConnection, unit: str, job: str | None, *, dry_run: bool
) -> dict[str, bool]:
    """Like `hosts.unregister`. Only a missing permission is an error, because the removal of a
    drop-in needs no quorum."""
    try:
        return hosts.unregister(connection, unit, job, dry_run=dry_run)
    except Failure as failure:
        if job is None and failure.code == ExitCode.NOT_PERMITTED:
            raise
        warn(f"the cluster may still expect {unit} on this host: {failure}. Repeat this command")
        return {}


def _warn_about_timers(unit: str) -> None:
    try:
        timers = own_service.pending_timers(unit)
    except Failure as failure:
        warn(f"cannot check whether a timer still starts {unit}: {failure}")
        return
    for timer in timers:
        warn(
            f"{timer} still starts {unit}. Without the drop-in, this host runs the job even if"
            f" another host has run it. To prevent that, run"
            f" `systemctl disable --now {shlex.quote(timer)}`"
        )


def _retire(connection: CommandConnection, name: str) -> None:
    try:
        if last := last_run(connection, name):
            Job(connection, name, last.every_ms).retire(last)
    except Failure as failure:
        remedy = f"If no host runs the job any more, run `raftctl kv delete {JOBS}{name}`"
        warn(f"kept the record of {name}: {failure}. {remedy}")


def warn(message: str) -> None:
    """Print a warning on standard error. A closed pipe does not change the job's exit status."""
    with suppress(OSError):
        print(f"raftctl: {clean(message)}", file=sys.stderr)
