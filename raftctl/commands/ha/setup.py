"""`raftctl setup`: prints this host's sets, jobs and timers as a shell script."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from typing import Any

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.provision.script import queries, reading, writing
from raftd.ha.provision.script.model import File, HostSetup, Link

_EXAMPLES = """
raftctl setup
raftctl setup > node1.sh    save the script, to compare or edit it
raftctl setup -o json | jq -r '.needs[].name'
"""


@click.command(
    cls=Command,
    examples=_EXAMPLES,
    context_settings={"allow_extra_args": True},
)
@click.option("--query", is_flag=True, help="Examine this host (used only by the script).")
@pass_connection
def setup(connection: CommandConnection, query: bool) -> None:
    """Print this host's whole setup as a shell script.

    The script covers the sets with their settings, the jobs, the unit files and drop-ins that you
    wrote for them, and raftd's timers and watchdog daemon. Equal hosts print the same script, so
    `diff` shows how two hosts differ. To set up a host that has joined the cluster, run there:

    \b
      ssh node1 raftctl setup | sh

    The script adds what is missing, and overwrites nothing. Before any change, it exits with status
    6 if the host lacks a package, program, interface or watchdog, if the host has another version
    of a set, job or file, or if a setting contains the source host's own name or address. It exits
    with status 1 if a later step fails.

    This command needs neither a quorum nor a running node. Only root can run it, because settings
    can contain passwords. The exit status is 7 for other users, and 2 if a settings file is
    invalid. After an error, no script is printed.
    """
    words = click.get_current_context().args
    if words and not query:
        raise click.UsageError("This command takes no arguments: it prints the whole setup.")
    if os.geteuid() != 0:
        message = "only root can read the setup, because it can contain passwords: use sudo"
        raise Failure(message, ExitCode.NOT_PERMITTED)
    if query:
        connection.printer.lines([clean(queries.answer(connection, words))])
        return
    host = reading.read()
    script = writing.script(host)
    if connection.json:
        connection.printer.json(_as_json(host) | {"script": script})
        return
    connection.printer.raw(script.encode() + (b"\n" if sys.stdout.isatty() else b""))
    connection.printer.flush()
    for place, name in host.own_names:
        warning = f"{place} contains {name}, which belongs to this host, so the script will refuse"
        print(f"raftctl: warning: {clean(warning)} to run", file=sys.stderr)


def _as_json(host: HostSetup) -> dict[str, Any]:
    return {
        "sets": [
            {"unit": each.unit, "command": each.command, "files": _paths(each.files)}
            for each in host.sets
        ],
        "jobs": [
            {"unit": job.unit, "command": job.command or None, "files": _paths(job.files)}
            for job in host.jobs
        ],
        "files": _paths(host.files),
        "enabled": [*host.watchdogs, *host.enabled],
        "needs": [need._asdict() for need in host.needs],
        "own_names": [own_name._asdict() for own_name in host.own_names],
        "cron_lines": [line._asdict() for line in host.cron_lines],
        "notes": host.notes,
    }


def _paths(entries: Iterable[File | Link]) -> list[str]:
    return [clean(entry.path) for entry in entries]
