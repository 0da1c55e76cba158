"""`raftctl state`: shows or saves the key-value store as of a past log entry."""

from __future__ import annotations

import sqlite3
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import click

from raftctl.commands.store import download
from raftctl.output.command_connection import CommandConnection
from raftctl.output.listing import show
from raftctl.parsing import arguments
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Item
from raftd.ha.base.failure import Failure

_PAGE = 1000
_EXAMPLES = """
raftctl state --at 1041 app/               only the keys under app/
raftctl state --at 1041 --save /tmp/then   a point-in-time backup
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("prefix", required=False, default="")
@click.option(
    "--at",
    required=True,
    type=click.IntRange(min=1),
    metavar="INDEX",
    help="Use the state after this log entry.",
)
@click.option(
    "--save",
    "file",
    type=click.Path(dir_okay=False, readable=False, allow_dash=True),
    help="Save the entire state as a backup that you can restore (- for standard output).",
)
@click.option("--keys-only", is_flag=True, help="Show only the keys, without their values.")
@click.option("--base64", is_flag=True, help="Read and print keys and values as base64.")
@pass_connection
def state(
    connection: CommandConnection,
    prefix: str,
    at: int,
    file: str | None,
    keys_only: bool,
    base64: bool,
) -> None:
    """Show or back up the keys as of a past log entry.

    Lists the keys that start with PREFIX, as they were after the log entry INDEX. Run `raftctl log
    tail` to find the index. With --save, the command creates a backup for point-in-time recovery.

    The node rebuilds the state from its snapshot and log, without affecting the live store. Exits
    with status 5 if the snapshot and log do not cover INDEX.
    """
    if file is not None:
        path = download.target(file)
        about = download.fetch(connection, path, at)
        print(download.summary(about, path), file=sys.stdout if path else sys.stderr)
        return
    start = arguments.argument(prefix, "PREFIX", base64=base64)
    with tempfile.TemporaryDirectory(prefix="raftctl-") as directory:
        path = Path(directory) / "state"
        download.fetch(connection, path, at)
        show(connection, _pages(path, start), keys_only=keys_only, base64=base64)


def _pages(path: Path, prefix: bytes) -> Iterator[list[Item]]:
    """Yield the items in key order, one page at a time."""
    uri = f"{path.absolute().as_uri()}?mode=ro&immutable=1"
    try:
        with closing(sqlite3.connect(uri, uri=True)) as database:
            found = database.execute(
                "SELECT items.key, value, events.created, events.id >> 16, events.version,"
                " events.lease FROM items JOIN events ON events.id = items.event"
                " WHERE items.key >= ? AND substr(items.key, 1, ?) = ? ORDER BY items.key",
                (prefix, len(prefix), prefix),
            )
            while page := found.fetchmany(_PAGE):
                yield [
                    Item(calls.text(key), value, created, modified, version, lease or None)
                    for key, value, created, modified, version, lease in page
                ]
    except sqlite3.Error as error:
        raise Failure(f"the daemon did not send a valid store: {error}") from None
