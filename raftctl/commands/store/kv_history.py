"""`raftctl kv history`, `revert` and `trim`: show, restore and erase earlier versions of keys."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import unified_diff
from typing import Any

import click

from raftctl.output import json_fields, listing, table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.printer import Printer
from raftctl.output.table import Column
from raftctl.parsing import arguments
from raftctl.parsing.completion import complete_keys
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Compare, Event, Item, Put, Text, Txn
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean, readable
from raftd.ha.cluster import keys

_DEFAULT_COUNT = 20
_TRIM_TIMEOUT_S = 3600.0
"""A long history is erased in many steps, each of which has the usual timeout."""
_HEADS = (
    Column("REVISION", right=True),
    Column("TIME"),
    Column("WHO"),
    Column("CHANGE"),
    Column("KEY"),
    Column("VALUE"),
)


@click.command(
    cls=Command,
    examples="""
    raftctl kv history app/mode
    raftctl kv history app/ -p -n 100
    raftctl kv history app/mode -o json | jq .node
    """,
)
@click.argument("key", shell_complete=complete_keys)
@click.option("--prefix", is_flag=True, help="Show all keys that start with KEY.")
@click.option("-p", "--patch", is_flag=True, help="Show each change as a diff.")
@click.option(
    "-n",
    "--lines",
    "count",
    type=click.IntRange(min=0),
    metavar="N",
    help="Show the last N changes (default: 20).",
)
@click.option("--base64", is_flag=True, help="Read and print keys and values as base64.")
@pass_connection
def history(
    connection: CommandConnection,
    key: str,
    prefix: bool,
    patch: bool,
    count: int | None,
    base64: bool,
) -> None:
    """Show the change history of KEY, newest first.

    Each line shows who changed the key, when, and how. A KEY that ends with / selects all keys with
    that prefix.

    The current version of a key is always available. Older versions are retained for
    limits.history_days, or up to limits.history_bytes; see raftd.toml(5). Exits with status 5 if no
    change of KEY is recorded, or if the history is trimmed while it is being read.
    """
    name = arguments.argument(key, "KEY", base64=base64)
    prefix = prefix or name.endswith(b"/")
    limit = _DEFAULT_COUNT if count is None else count
    shown = 0
    for events in keys.event_pages(connection, name, prefix=prefix, limit=limit, complete=True):
        before = _previous_values(connection, events) if patch else [None] * len(events)
        if connection.json:
            for event, old in zip(events, before, strict=True):
                connection.printer.json(_as_json(event, old, base64=base64))
        else:
            lines = _table(connection.printer, events, values=not patch, base64=base64)
            connection.printer.lines(lines[:1] if not shown else ())
            if patch:
                for event, old, line in zip(events, before, lines[1:], strict=True):
                    connection.printer.lines([line])
                    connection.printer.lines(_differences(connection.printer, event, old))
            else:
                connection.printer.lines(lines[1:])
        shown += len(events)
    if not shown and not prefix and count != 0:
        raise Failure(f'no change of the key "{readable(name)}" is recorded', ExitCode.NOT_FOUND)


@click.command(
    cls=Command,
    examples="raftctl kv revert app/mode --to 42",
)
@click.argument("key", shell_complete=complete_keys)
@click.option(
    "--to",
    "revision",
    required=True,
    type=click.IntRange(min=1),
    metavar="REVISION",
    help="Restore the value that KEY had as of this revision.",
)
@click.option("--base64", is_flag=True, help="Read KEY as base64.")
@pass_connection
def revert(connection: CommandConnection, key: str, revision: int, base64: bool) -> None:
    """Restore an earlier value of KEY.

    The value is written as a new change, so the history is preserved. The command changes nothing
    and exits with status 8 if the key is modified concurrently, or with status 5 if the key did not
    exist as of REVISION.
    """
    name = arguments.argument(key, "KEY", base64=base64)
    old = _find(connection, name, revision)
    if old is None:
        raise Failure(f"the key did not exist after revision {revision}", ExitCode.NOT_FOUND)
    found = _find(connection, name)
    if found is not None and found.value == old.value:
        _reverted(connection, found.modified, changed=False)
        return
    unchanged = Compare(name, modified=0 if found is None else found.modified)
    outcome = connection.do(calls.txn(Txn([unchanged], [Put(name, old.value)])))
    if not outcome.succeeded:
        raise Failure(
            "compare failed, nothing was changed: the key was modified concurrently; check"
            " `raftctl kv history` before you try again",
            ExitCode.COMPARE_FAILED,
        )
    _reverted(connection, outcome.revision, changed=True)


@click.command(
    cls=Command,
    examples="""
    raftctl kv trim
    raftctl kv trim 42
    """,
)
@click.argument("revision", required=False, type=click.IntRange(1, 2**63 - 1))
@pass_connection
def trim(connection: CommandConnection, revision: int | None) -> None:
    """Erase the history of all keys, up to REVISION or up to now.

    Use this command after you have deleted or replaced a secret. Earlier values can then no longer
    be read or reverted to, and are in no later snapshot. The current values are kept. The command
    also erases the earlier runs of jobs, and what `raftctl events` and `raftctl explain` show.

    Existing backups, and each node's Raft log and existing snapshots, keep the erased values. So
    does a backup with --newest, until the node takes a snapshot. The command requires root. If it
    is interrupted, run it again.
    """
    step_timeout_ms = connection.timeout_ms
    if revision is None:
        revision = connection.do(calls.keys("raftd/", limit=1)).revision
        connection.close()  # The next connection has the longer timeout.
    connection.timeout = connection.timeout or _TRIM_TIMEOUT_S
    connection.do(keys.trim(revision, step_timeout_ms))
    if connection.json:
        connection.printer.json({"trimmed": revision})
    else:
        connection.printer.lines([f"erased the history up to revision {revision}"])


def _reverted(connection: CommandConnection, revision: int, *, changed: bool) -> None:
    if connection.json:
        connection.printer.json({"revision": revision, "changed": changed})
    else:
        outcome = "reverted" if changed else "has this value already"
        connection.printer.lines([f"revision {revision} ({outcome})"])


def _find(connection: CommandConnection, key: Text, revision: int | None = None) -> Item | None:
    """Return the current item, or the item as of `revision`. Return None if it does not exist."""
    items = connection.do(calls.keys(key, limit=1, revision=revision)).items
    return items[0] if items and items[0].key == calls.text(key) else None


def _previous_values(connection: CommandConnection, events: Sequence[Event]) -> list[bytes | None]:
    """Return the value that the key of each event had before the event's revision.

    The value is None if there was none, or if it has been trimmed. The node is asked only for
    values that `events` lack, because it must pass all newer versions of a key to find an old one.
    """
    values: list[bytes | None] = []
    last_change: dict[str, Event] = {}
    for event in reversed(events):
        earlier = last_change.get(event.key)
        if event.version == 1:
            values.append(None)
        elif earlier is not None and earlier.revision < event.revision:
            values.append(earlier.value)
        else:
            values.append(_value_at(connection, event.key, event.revision - 1))
        last_change[event.key] = event
    values.reverse()
    return values


def _value_at(connection: CommandConnection, key: Text, revision: int) -> bytes | None:
    """Return the value as of `revision`, or None if there was none or it has been trimmed."""
    try:
        item = _find(connection, key, revision)
    except Failure as failure:
        if failure.code is ExitCode.NOT_FOUND:  # the earlier history has been trimmed
            return None
        raise
    return None if item is None else item.value


def _change(event: Event) -> str:
    if event.value is None:
        return "deleted"
    return "new" if event.version == 1 else "changed"


def _describe_change(event: Event) -> str:
    if event.value is None and event.lease:
        return f"lease {event.lease} ended"
    return _change(event)


def _as_json(event: Event, before: bytes | None, *, base64: bool) -> dict[str, Any]:
    value = event.value
    found: dict[str, Any] = {
        **json_fields.fields("key", calls.as_bytes(event.key), base64=base64),
        **({} if value is None else json_fields.fields("value", value, base64=base64)),
        "change": _change(event),
    }
    for name in ("revision", "created", "version", "lease", "uid", "client", "node", "time_ms"):
        if getattr(event, name) is not None:
            found[name] = getattr(event, name)
    if before is not None:
        found |= json_fields.fields("before", before, base64=base64)
    return found


def _table(printer: Printer, events: Sequence[Event], *, values: bool, base64: bool) -> list[str]:
    """Return the header and one line for each event. On a terminal, values are truncated to fit."""
    show = calls.wire if base64 else readable
    revisions = []
    times = []
    callers = []
    changes = []
    names = []
    for event in events:
        revisions.append(str(event.revision))
        times.append(formats.moment(event.time_ms) if event.time_ms else "-")
        callers.append(clean(formats.who(event.uid, event.node, event.client)))
        changes.append(_describe_change(event))
        names.append(show(calls.as_bytes(event.key)))
    texts = [revisions, times, callers, changes, names]
    if not values:
        return table.render_columns(_HEADS[:-1], texts, printer.paint)
    written = [event.value or b"" for event in events]
    return listing.table_with_values(printer, _HEADS, texts, written, base64=base64)


def _differences(printer: Printer, event: Event, before: bytes | None) -> list[str]:
    """Return the change of the value as the lines of a unified diff."""
    if before is None and event.version != 1:
        return ["  (the previous value is no longer available)"]
    old = before or b""
    new = event.value or b""
    try:
        lines = list(unified_diff(_lines(old), _lines(new), lineterm=""))[2:]
    except UnicodeDecodeError:
        return [f"  (not text: {formats.size(len(old))} before, {formats.size(len(new))} now)"]
    if old and new and old.endswith(b"\n") != new.endswith(b"\n"):
        change = "added" if new.endswith(b"\n") else "removed"
        lines.append(f"  (the final newline was {change})")
    looks = {"+": "good", "-": "bad", "@": "faint"}
    return [printer.paint(clean(line), looks.get(line[0], "")) for line in lines]


def _lines(value: bytes) -> list[str]:
    """Split text only at newlines, so that a diff shows all other control characters."""
    if not value:
        return []
    return value.decode().removesuffix("\n").split("\n")
