"""`raftctl locks`: lists, checks and breaks locks."""

from __future__ import annotations

from typing import Any

import click
import msgspec

from raftctl.output import json_fields, table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
from raftctl.parsing import arguments
from raftctl.parsing.completion import complete_locks
from raftctl.parsing.options import Group, pass_connection
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import readable
from raftd.ha.cluster import lease_calls
from raftd.ha.cluster.lease_calls import Claim
from raftd.workloads.keys import UNITS

_HEADS = (
    Column("LOCK"),
    Column("TOKEN", right=True),
    Column("STATE"),
    Column("WHO"),
    Column("PROCESS"),
    Column("SINCE"),
)
_UNITS = UNITS.encode()
_EXAMPLES = """
raftctl locks
raftctl locks check backup 42
raftctl locks break backup --reason 'it hangs'
"""


@click.group(cls=Group, invoke_without_command=True, examples=_EXAMPLES)
@click.pass_context
def locks(ctx: click.Context) -> None:
    """List distributed locks with their holders and waiters.

    PROCESS is the process ID on the client's host, and the process name. For `raftctl lock`, the ID
    is that of raftctl itself; terminating that process also terminates its command.

    The locks of elected services appear only in the JSON output. Use `raftctl units` to view them.
    """
    if ctx.invoked_subcommand is not None:
        return
    connection = ctx.ensure_object(CommandConnection)
    claims = sorted(connection.do(lease_calls.claims()), key=lambda each: each.lock)
    printer = connection.printer
    if connection.json:
        for each in claims:
            printer.json(_as_json(each))
        return
    shown = [each for each in claims if not each.lock.startswith(_UNITS)]
    if shown:
        rows = [[Cell(text) for text in _row(each)] for each in shown]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
    else:
        printer.lines(["no locks are held"])


@locks.command(examples="raftctl locks check backup 42 || exit")
@click.argument("name", shell_complete=complete_locks)
@click.argument("token", type=click.IntRange(min=1))
@pass_connection
def check(connection: CommandConnection, name: str, token: int) -> None:
    """Check that the lock NAME is still held with TOKEN.

    Exits with status 8 if the lock is held with another token, and with status 5 if it is not held.
    The result can be outdated as soon as it is printed. To write a key only while the lock is held,
    use `raftctl kv put --held`.
    """
    holders = _holders(connection, name)
    holder = next((each for each in holders if each.token == token), holders[0])
    who = formats.who(holder.uid, holder.node, holder.client)
    if holder.token != token:
        message = f'{who} holds the lock "{name}" with token {holder.token}'
        raise Failure(message, ExitCode.COMPARE_FAILED)
    if connection.json:
        connection.printer.json(_as_json(holder))
    else:
        connection.printer.lines([f"held by {who}"])


@locks.command("break", examples="raftctl locks break backup --reason 'it hangs'")
@click.argument("name", shell_complete=complete_locks)
@click.option("--reason", required=True, metavar="TEXT", help="The reason to report to the holder.")
@click.option(
    "--token",
    type=click.IntRange(min=1),
    metavar="N",
    help="Break the lock only if it is held with this token.",
)
@pass_connection
def break_(connection: CommandConnection, name: str, reason: str, token: int | None) -> None:
    """Force the holder of the lock NAME to release it.

    If the holder is `raftctl lock`, it stops its command, and releases the lock when the command
    has exited. If the holder does not respond, its lease expires, by default after about 17
    seconds. The log records who broke the lock.

    If the lock has several holders (lock --max), all of them must release it, unless you select one
    with --token.
    """
    holders = [each for each in _holders(connection, name) if token in {None, each.token}]
    if not holders:
        message = f'the lock "{name}" is not held with token {token}'
        raise Failure(message, ExitCode.COMPARE_FAILED)
    for holder in holders:
        connection.do(lease_calls.close(holder.lease, reason))
        if connection.json:
            connection.printer.json(_as_json(msgspec.structs.replace(holder, closed=reason)))
        else:
            who = formats.who(holder.uid, holder.node, holder.client)
            connection.printer.lines([f"{who} must release the lock before its lease expires"])


def _holders(connection: CommandConnection, name: str) -> list[Claim]:
    """Return the claims that hold the lock. Raises Failure if it is not held."""
    claims = connection.do(lease_calls.claims(arguments.argument(name, "NAME", base64=False)))
    if not claims:
        message = f'the lock "{name}" is not held: run `raftctl locks` to list all locks'
        raise Failure(message, ExitCode.NOT_FOUND)
    return [each for each in claims if not each.before]


def _row(claim: Claim) -> list[str]:
    state = f"waits ({claim.before} before)" if claim.before else "held"
    if claim.closed:
        state = f"must give it back: {claim.closed}"
    return [
        readable(claim.lock),
        "-" if claim.before else str(claim.token),
        state,
        formats.who(claim.uid, claim.node, claim.client),
        readable(claim.process) or "-",
        formats.moment(claim.since_ms),
    ]


def _as_json(claim: Claim) -> dict[str, Any]:
    """Return a claim as JSON. A waiter has no token yet."""
    found = {
        **json_fields.fields("lock", claim.lock, base64=False),
        "token": None if claim.before else claim.token,
        "before": claim.before,
        "node": claim.node,
        "uid": claim.uid,
        "client": claim.client,
        **json_fields.fields("process", claim.process, base64=False),
        "since_ms": claim.since_ms,
        "lease": claim.lease,
        "closed": claim.closed,
    }
    return {name: value for name, value in found.items() if value is not None}
