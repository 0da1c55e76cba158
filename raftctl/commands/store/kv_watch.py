"""`raftctl kv watch`: streams changes of keys."""

from __future__ import annotations

import os
import subprocess
from contextlib import closing, suppress
from typing import Any

import click

from raftctl.output import json_fields, log_end
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import arguments
from raftctl.parsing.completion import complete_keys
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls, errors
from raftd.client.blocking import BlockingNetwork
from raftd.client.pool import Pool
from raftd.client.position import Position
from raftd.client.sync import Watch
from raftd.client.values import Change, Event
from raftd.client.watching import AsyncWatch
from raftd.errors import CallFailed
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean, readable
from raftd.ha.cluster import call_errors, discovery, log_calls


@click.command(
    cls=Command,
    examples="""
    raftctl kv watch app/
    raftctl kv watch app/mode --from 42 -o json
    raftctl kv watch app/mode -- systemctl reload app
    """,
)
@click.argument("key", shell_complete=complete_keys)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@click.option("--prefix", is_flag=True, help="Watch all keys that start with KEY.")
@click.option(
    "--from",
    "first",
    type=click.IntRange(min=1),
    metavar="REVISION",
    help="Start at this revision instead of the next change.",
)
@click.option("--base64", is_flag=True, help="Read and print keys and values as base64.")
@pass_connection
def watch(
    connection: CommandConnection,
    key: str,
    command: tuple[str, ...],
    prefix: bool,
    first: int | None,
    base64: bool,
) -> None:
    """Watch KEY, and print changes or run a command for each.

    The watch runs until you press Ctrl-C. A KEY that ends with / selects all keys with that prefix.
    Each change is reported once and in order. If the node stops, the watch waits for it to return.

    If changes were trimmed from the history before the watch could read them, it prints a "trimmed"
    line, followed by all existing keys marked "current". Any key that is not listed has been
    deleted. The same happens if the cluster was restored or the node was set up again.

    With COMMAND, changes are not printed. Instead, COMMAND runs once for each changed key, one at a
    time. It receives the new value on standard input, and the environment variables RAFTD_KEY,
    RAFTD_REVISION and RAFTD_CHANGE (new, changed, deleted or current). If the history was trimmed
    and no key remains, COMMAND runs once with "trimmed". If COMMAND fails, the watch exits with the
    same status. A key that contains a zero byte is skipped with a warning.
    """
    name = arguments.argument(key, "KEY", base64=base64)
    after = None if first is None else first - 1
    path = discovery.find(connection.node, connection.socket)
    position = Position(name, prefix=prefix or name.endswith(b"/"), after=after, current=False)
    changes = AsyncWatch(Pool(BlockingNetwork(), path, None, connection.seconds), position, None)
    changes.on_outage = lambda error: click.echo(
        f"raftctl: waiting for the node: {clean(str(error))}", err=True
    )
    try:
        _warn_if_ahead(connection, first)
        for change in Watch(changes):
            events = change.events
            if change.resync:
                _warn_of_gap(change, is_node_new=position.is_node_new)
                events = _after_gap(name, change, for_command=bool(command))
            for event in events:
                if command:
                    _run(command, change, event)
                elif connection.json:
                    connection.printer.json(_as_json(change, event, base64=base64))
                else:
                    connection.printer.lines([_line(change, event, base64=base64)])
            if not command:
                connection.printer.flush()
    except KeyboardInterrupt:
        return  # the normal way to stop a watch
    except errors.NoAnswer as error:
        raise call_errors.failure_of(error) from error
    except CallFailed as error:
        raise Failure(str(error)) from error


def _warn_if_ahead(connection: CommandConnection, first: int | None) -> None:
    """Warn if the revision `first` is in the future. The watch itself reports any failure."""
    if first is None:
        return
    with suppress(Failure), closing(connection):
        log_end.warn_if_beyond(connection.do(log_calls.info()), first)


def _warn_of_gap(change: Change, *, is_node_new: bool) -> None:
    if is_node_new:
        gap = "the node was restored or set up again, so changes may be missing"
    else:
        gap = f"the history was trimmed, so changes up to revision {change.revision} may be missing"
    click.echo(f"raftctl: {gap}; continuing with the keys that exist now", err=True)


def _after_gap(key: bytes, change: Change, *, for_command: bool) -> tuple[Event, ...]:
    """Return the events of a resync, preceded by a marker for the gap.

    A command would mistake the marker for an empty value, so it gets the marker only if no key
    exists.
    """
    gap = Event(change.revision, calls.text(key), None, 0, 0)
    return change.events if for_command and change.events else (gap, *change.events)


def _change(change: Change, event: Event) -> str:
    if change.resync:
        return "trimmed" if event.value is None else "current"
    if event.value is None:
        return "deleted"
    return "new" if event.version == 1 else "changed"


def _line(change: Change, event: Event, *, base64: bool) -> str:
    show = calls.wire if base64 else readable
    parts = [str(event.revision)]
    if event.time_ms is not None and event.uid is not None:
        parts += [
            formats.moment(event.time_ms),
            clean(formats.who(event.uid, event.node or "?", event.client)),
        ]
    parts += [_change(change, event), show(calls.as_bytes(event.key))]
    if event.value is not None:
        parts.append(show(event.value))
    return "  ".join(parts)


def _as_json(change: Change, event: Event, *, base64: bool) -> dict[str, Any]:
    value = {} if event.value is None else json_fields.fields("value", event.value, base64=base64)
    found = {
        **json_fields.fields("key", calls.as_bytes(event.key), base64=base64),
        **value,
        "change": _change(change, event),
        "revision": event.revision,
        "created": event.created,
        "version": event.version,
        "uid": event.uid,
        "client": event.client,
        "node": event.node,
        "time_ms": event.time_ms,
    }
    return {name: each for name, each in found.items() if each is not None}


def _run(command: tuple[str, ...], change: Change, event: Event) -> None:
    key = calls.as_bytes(event.key)
    if b"\0" in key:
        message = f'skipped "{readable(key)}" of revision {event.revision}'
        click.echo(f"raftctl: {message}: RAFTD_KEY cannot hold a zero byte", err=True)
        return
    about = {
        "RAFTD_KEY": os.fsdecode(key),
        "RAFTD_REVISION": str(event.revision),
        "RAFTD_CHANGE": _change(change, event),
    }
    try:
        done = subprocess.run(  # noqa: S603 - the user's own command
            command, check=False, input=event.value or b"", env={**os.environ, **about}
        )
    except (OSError, ValueError) as error:
        raise Failure(f"cannot run {command[0]}: {error}", ExitCode.USAGE) from error
    if done.returncode:
        raise click.exceptions.Exit(done.returncode if done.returncode > 0 else 1)
