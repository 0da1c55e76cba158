"""`raftctl mute` and `raftctl unmute`: accept a warning, and report it again."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import click

from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import suggestions, ttl
from raftctl.parsing.completion import complete_mutes, complete_subjects
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Delete
from raftd.findings import Finding
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import conditional, findings, node_calls, survey
from raftd.ha.cluster.keys import below
from raftd.ha.reboot.turns import agreed_ms
from raftd.reports import ClusterStatus
from raftd.workloads import vetoes
from raftd.workloads.finding_codes import CODES, Blocks, Subject
from raftd.workloads.keys import MUTES
from raftd.workloads.mutes import MUTABLE, Mute, decode_all, encode
from raftd.workloads.set_records import Risk

_EXAMPLES = """
raftctl mute standby-differs nginx
raftctl mute disk-low node2 --for 3d
raftctl mute                          list the mutes
"""


def _complete_codes(_ctx: click.Context, _argument: click.Parameter, start: str) -> list[str]:
    return [code for code in MUTABLE if code.startswith(start)]


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("code", required=False, shell_complete=_complete_codes)
@click.argument("subject", required=False, shell_complete=complete_subjects)
@click.option(
    "--for",
    "seconds",
    type=ttl.seconds,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Let the mute expire TIME from now (default: never).",
)
@pass_connection
def mute(
    connection: CommandConnection, code: str | None, subject: str | None, seconds: int | None
) -> None:
    """Accept a warning, or list the mutes.

    `raftctl doctor` shows each warning's CODE and SUBJECT. Without SUBJECT, the mute covers all
    current and future subjects. Without arguments, the command lists the mutes.

    A muted warning stays visible, but does not affect health checks or alerts on any host. Muting
    never changes what is safe to stop or reboot. The dangerous causes of replica-setup,
    service-setup, certificate and member-warning are reported despite a mute.

    The exit status is 0 even if no warning matches. It is 6 for the codes that cannot be muted:
    critical codes, not-ready, no-tolerance and state-diverged.
    """
    if code is None:
        if seconds:
            raise click.UsageError("--for requires a CODE.")
        _list(connection)
        return
    _check(code, subject)
    if code not in MUTABLE:
        message = f"{code} is too serious to be muted: run `raftctl doctor` for a suggested fix"
        raise Failure(message, ExitCode.REFUSED)
    status, now_ms = _status(connection)
    new = Mute(code, _resolve(connection, code, subject), now_ms + seconds * 1000 if seconds else 0)
    name, value = encode(new)
    if changed := _prune(connection, now_ms).get(name) != value:
        connection.do(calls.put(MUTES + name, value, None))
    message = f"{code} is {'now' if changed else 'already'} muted for {subject or 'all subjects'}"
    if any(_dangers(new, status)):
        message += " except for its dangerous causes"
    message += f" until {formats.moment(new.until_ms)}" if seconds else ""
    notes = list(_notes(new, status))
    _print(
        connection, _fields(new, status) | {"changed": changed, "warnings": notes}, message, *notes
    )


@click.command(cls=Command, examples="raftctl unmute disk-low node2")
@click.argument("code", shell_complete=complete_mutes)
@click.argument("subject", required=False, shell_complete=complete_mutes)
@pass_connection
def unmute(connection: CommandConnection, code: str, subject: str | None) -> None:
    """Report a muted warning again.

    Without SUBJECT, the command removes all mutes of CODE.

    The exit status is 0 even if the warning was not muted. It is 6 if you specify SUBJECT while
    CODE is muted for all subjects.
    """
    _check(code, subject)
    records, bare = _prune(connection, _status(connection)[1]), _resolve(connection, code, subject)
    names = [name for name in records if name.partition("/")[0] == code]
    if subject:
        if code in decode_all(records):
            message = f"{code} is muted for all subjects: run `raftctl unmute {code}`"
            raise Failure(message, ExitCode.REFUSED)
        names = [name for name in names if name.removeprefix(f"{code}/{bare}") in {"", ".service"}]
    for name in names:
        connection.do(calls.delete(MUTES + name, prefix=False))
    message = f"{code} is {'no longer' if names else 'not'} muted for {subject or 'any subject'}"
    _print(connection, {"code": code, "subject": bare or None, "changed": bool(names)}, message)


def _check(code: str, subject: str | None) -> None:
    if code not in CODES:
        raise click.UsageError(suggestions.no_code(code, list(CODES)))
    # An unset variable in a script must not stand for all subjects.
    if subject is not None and not (subject.removesuffix(".service") and subject.isprintable()):
        raise click.UsageError("SUBJECT must be a name that `raftctl doctor` shows.")


def _resolve(connection: CommandConnection, code: str, subject: str | None) -> str:
    """Return the subject as it is stored. A floating address stands for its set."""
    is_unit = CODES[code].subject is Subject.UNIT
    if subject and (is_unit or survey.ip_in(subject)):
        subject = survey.unit_named(connection, subject)
    return (subject or "").removesuffix(".service")


def _status(connection: CommandConnection) -> tuple[ClusterStatus, int]:
    """Return the cluster's status, and the time on which its members agree."""
    status = connection.do(node_calls.status())
    return status, agreed_ms(status, time.time_ns() // 1_000_000)


def _prune(connection: CommandConnection, now_ms: int) -> dict[str, str]:
    """Delete the expired mutes unless they were just renewed, and return the other records."""
    records = below(connection, MUTES)
    for name, each in decode_all(records).items():
        if each.has_expired(now_ms):
            conditional.write_if_value(connection, records.pop(name), Delete(MUTES + name))
    return records


def _covered(mute: Mute, status: ClusterStatus) -> Iterator[Finding]:
    """Yield the current warnings with the mute's code and subject."""
    for finding in status.findings:
        if mute.covers(finding.code, finding.severity, finding.subject):
            yield finding


def _matches(mute: Mute, status: ClusterStatus) -> list[str]:
    """Return the subjects of the current warnings that the mute silences."""
    covered = _covered(mute, status)
    return [finding.subject for finding in covered if not finding.never_muted]


def _dangers(mute: Mute, status: ClusterStatus) -> Iterator[str]:
    """Yield a note for each warning that stays active despite the mute."""
    for finding in _covered(mute, status):
        if finding.never_muted:
            yield (
                f"{mute.code} stays active for {finding.subject}, because it has a cause that is"
                " too serious to be muted: run `raftctl doctor`"
            )


def _fields(mute: Mute, status: ClusterStatus) -> dict[str, Any]:
    stored = {name: value or None for name, value in mute._asdict().items()}
    return stored | {"matches": _matches(mute, status)}


def _notes(mute: Mute, status: ClusterStatus) -> Iterator[str]:
    yield from _dangers(mute, status)
    if not any(_covered(mute, status)):
        others = ", ".join(_matches(Mute(mute.code, ""), status))
        yield "no current warning matches" + (others and f"; {mute.code} is reported for {others}")
    for each in status.findings:
        if each.code == mute.code and findings.is_critical(each):
            yield f"the finding for {each.subject} is not muted while it is critical"
    if CODES[mute.code].blocks is not Blocks.NO_HOST:
        yield "the warning can still block a reboot"
    if mute.code == "service-local-data":
        accept = vetoes.command(mute.subject or "UNIT", "--accept", Risk.LOCAL_DATA)
        yield f"a mute does not enable failover: if each host has its own data, run {accept}"


def _list(connection: CommandConnection) -> None:
    printer, (status, now_ms) = connection.printer, _status(connection)
    found = [e for e in decode_all(below(connection, MUTES)).values() if not e.has_expired(now_ms)]
    if connection.json:
        for each in found:
            printer.json(_fields(each, status))
        return
    heads, rows = [*map(table.Column, ("CODE", "SUBJECT", "EXPIRES", "MATCHES"))], []
    for each in found:
        until = formats.moment(each.until_ms) if each.until_ms else "never"
        texts = each.code, each.subject or "(all)", until, ", ".join(_matches(each, status)) or "-"
        rows.append([*map(table.Cell, texts)])
    lines = table.render(heads, rows, printer.columns, printer.paint) if rows else ["No mutes."]
    for listed in found:
        lines += map(clean, _dangers(listed, status))
    printer.lines(lines)


def _print(connection: CommandConnection, fields: dict[str, Any], *lines: str) -> None:
    if connection.json:
        connection.printer.json(fields)
    else:
        connection.printer.lines(map(clean, lines))
