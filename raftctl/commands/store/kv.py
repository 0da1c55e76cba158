"""`raftctl kv`: the replicated key-value store."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType

import click

from raftctl.commands.store.kv_deleting import delete_prefix, protect_locks
from raftctl.output import json_fields
from raftctl.output.command_connection import CommandConnection
from raftctl.output.listing import show
from raftctl.parsing import arguments, ttl
from raftctl.parsing.completion import complete_keys
from raftctl.parsing.options import Group, exactly_one, pass_connection
from raftd.client import calls
from raftd.client.values import Compare, Delete, Put, Txn, Written
from raftd.ha.base import formats
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import cut, document, readable
from raftd.ha.cluster import keys

_EXAMPLES = """
raftctl kv put app/mode blue
raftctl kv get app/mode
raftctl kv range app/
raftctl kv cas app/mode --expect blue green
raftctl kv history app/mode
raftctl kv watch app/
raftctl kv put app/logo --file logo.png
"""
_NOTES = """Keys and values are arbitrary bytes and need not be UTF-8. Put -- before an
argument that starts with a dash. With --base64, keys and values are
base64-encoded in both input and output.

In JSON output, "key" and "value" are text if the bytes are valid UTF-8.
Otherwise, or with --base64, the fields are "key_base64" and "value_base64".

A revision is the index of the log entry that made the change. To inspect that
entry, run `raftctl log show REVISION`."""

_key = click.argument("key", shell_complete=complete_keys)
_value = click.argument("value", required=False)
_file = click.option("--file", type=click.Path(), help="Read the value from this file.")
_revision = click.option(
    "--revision",
    type=click.IntRange(min=1),
    metavar="N",
    help="Read the data as of revision N.",
)
_base64 = click.option("--base64", is_flag=True, help="Read and print keys and values as base64.")
force_option = click.option(
    "--force",
    is_flag=True,
    help="Also delete the keys of locks that are in use. Their holders may then overlap.",
)
_stale = click.option(
    "--stale",
    is_flag=True,
    help="Read this node's local data, which may be stale. Does not require a quorum.",
)


_LAZY = {
    "cas": "raftctl.commands.store.kv_cas:cas",
    "history": "raftctl.commands.store.kv_history:history",
    "revert": "raftctl.commands.store.kv_history:revert",
    "trim": "raftctl.commands.store.kv_history:trim",
    "txn": "raftctl.commands.store.kv_txn:txn",
    "watch": "raftctl.commands.store.kv_watch:watch",
}


class _Commands(Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names, with the basic commands first."""
        return sorted(super().list_commands(ctx), key=lambda name: name in _LAZY)


@click.group(cls=_Commands, lazy=_LAZY, examples=_EXAMPLES, notes=_NOTES)
def kv() -> None:
    """Read and write the replicated key-value store."""


@kv.command(
    examples="""
    raftctl kv put app/mode blue
    raftctl kv put app/offset -- -5
    raftctl kv put --ttl 30s host/web1 alive
    raftctl kv put --held backup 42 backup/last monday
    date | raftctl kv put app/started -
    """
)
@_key
@_value
@_file
@click.option(
    "--ttl",
    "lifetime",
    type=ttl.seconds,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Delete the key after this time, such as 30s, 5min, 2h or 1d.",
)
@click.option(
    "--held",
    type=(str, click.IntRange(min=1)),
    metavar="LOCK TOKEN",
    help="Write only if LOCK is held with this fencing token.",
)
@_base64
@pass_connection
def put(
    connection: CommandConnection,
    key: str,
    value: str | None,
    file: str | None,
    lifetime: int | None,
    held: tuple[str, int] | None,
    base64: bool,
) -> None:
    """Set KEY to VALUE.

    If VALUE or --file is -, the value is read unmodified from standard input. Pass secrets this
    way, because other users of this host can see the command line of a running process.

    With --ttl, the key expires a few seconds after the time that is printed, and never earlier. To
    extend its lifetime, put the key again. That sets a new TTL, or removes the TTL if you omit
    --ttl.

    With --held, the key is set only if the lock is still held with TOKEN (see `raftctl lock`).
    Otherwise the command exits with status 8.
    """
    exactly_one(VALUE=value, file=file)
    name = arguments.argument(key, "KEY", base64=base64)
    data = arguments.value(value, file, base64=base64)
    if lifetime is None:
        written = _write(connection, Put(name, data), held)
        changed(connection, written.revision, written.existed, _outcome(written))
    else:
        _put_with_lease(connection, name, data, held, lifetime)


def _put_with_lease(
    connection: CommandConnection,
    key: bytes,
    value: bytes,
    held: tuple[str, int] | None,
    ttl_s: int,
) -> None:
    """Write the key with a lease of its own, and print when it expires."""
    lease = connection.do(calls.grant(ttl_s))
    try:
        written = _write(connection, Put(key, value, lease=lease.id), held)
    except Failure as error:
        if error.code != ExitCode.OUTCOME_UNKNOWN:
            with suppress(Failure):  # the lease then expires on its own
                connection.do(calls.revoke(lease.id))
        raise
    left_s = lease.until - time.clock_gettime(time.CLOCK_BOOTTIME)
    until_ms = int((time.time() + left_s) * 1000)
    ttl_ms = round(lease.ttl * 1000)
    words = f", exists until {formats.moment(until_ms)}"
    if lease.ttl > ttl_s:
        words += f": the minimum TTL is {formats.duration(ttl_ms)}"
    expiry = {"lease": lease.id, "ttl_ms": ttl_ms, "until_ms": until_ms}
    changed(connection, written.revision, written.existed, _outcome(written), expiry, words)


def _write(connection: CommandConnection, put: Put, held: tuple[str, int] | None) -> Written:
    """Write the key. With `held`, use a transaction that checks the lock's token."""
    if held is None:
        return connection.do(calls.put(put.key, put.value, put.lease))
    lock, token = held
    is_held = Compare(arguments.argument(lock, "LOCK", base64=False), held=token)
    is_new = Txn([Compare(put.key, absent=True)])
    outcome = connection.do(calls.txn(Txn([is_held], [is_new, put])))
    if not outcome.succeeded:
        message = f'nothing was changed: the lock "{lock}" is no longer held with token {token}'
        raise Failure(message, ExitCode.COMPARE_FAILED)
    return Written(outcome.revision, existed=not outcome.results[0].txn)


def _outcome(written: Written) -> str:
    return "replaced" if written.existed else "new"


@kv.command(
    examples="""
    raftctl kv get app/mode
    raftctl kv get app/mode --revision 42
    raftctl kv get app/logo > logo.png
    raftctl kv get app/mode -o json | jq .modified
    """
)
@_key
@_revision
@_stale
@click.option("--raw", is_flag=True, help="Print the value unmodified, even on a terminal.")
@_base64
@pass_connection
def get(
    connection: CommandConnection,
    key: str,
    revision: int | None,
    stale: bool,
    raw: bool,
    base64: bool,
) -> None:
    """Print the value of KEY.

    The value is written unmodified to a pipe or a file. On a terminal, control characters are
    escaped as \\xNN, and the output ends with a newline.

    Unless you use --stale or --revision, the read is linearizable: it reflects every write that any
    node acknowledged before the command started. Exits with status 5 if the key does not exist, or
    if the history no longer includes the requested revision.
    """
    name = arguments.argument(key, "KEY", base64=base64)
    item = connection.do(calls.get(name, revision, stale=stale))
    if item is None:
        shown = cut(readable(name), 60, "...")
        message = f'key "{shown}" does not exist: run `raftctl kv range` to list keys'
        raise Failure(message, ExitCode.NOT_FOUND)
    printer = connection.printer
    if connection.json:
        printer.json(json_fields.item_json(item, base64=base64))
    elif base64:
        printer.lines([calls.wire(item.value)])
    elif raw or not printer.terminal:
        printer.raw(item.value)
    else:
        printer.lines([document(item.value).removesuffix("\n")])


@kv.command(
    examples="""
    raftctl kv delete app/mode
    raftctl kv delete app/old/ --prefix
    """
)
@_key
@click.option("--prefix", is_flag=True, help="Delete all keys that start with KEY.")
@force_option
@_base64
@pass_connection
def delete(
    connection: CommandConnection, key: str, prefix: bool, force: bool, base64: bool
) -> None:
    """Delete KEY, or all keys with a prefix.

    It is not an error if the key does not exist. To preview which keys --prefix would delete, run
    `raftctl kv range`. To restore a deleted key, run `raftctl kv revert`.

    More than 10,000 keys are deleted in several batches. If a batch fails after some keys have been
    deleted, the command exits with status 9.

    The lock NAME keeps keys below NAME/. If the deletion would break a lock that is in use, the
    command deletes nothing, and exits with status 6.
    """
    name = arguments.argument(key, "KEY", base64=base64)
    if prefix:
        _delete_all(connection, name, force=force)
        return
    if not force:
        protect_locks(connection, [Delete(name)])
    result = connection.do(calls.delete(name, prefix=False))
    existed = result.deleted > 0
    changed(connection, result.revision, existed, "deleted" if existed else "did not exist")


def _delete_all(connection: CommandConnection, prefix: bytes, *, force: bool) -> None:
    if not prefix:
        raise click.UsageError("An empty KEY with --prefix would remove all keys.")
    steps = delete_prefix(connection, prefix, force=force)
    deleted, revision = steps.deleted, steps.revision
    if connection.json:
        connection.printer.json({"revision": revision, "deleted": deleted})
    else:
        count = "1 key" if deleted == 1 else f"{deleted} keys"
        connection.printer.lines([f"revision {revision} ({count} deleted)"])


@kv.command(
    "range",
    examples="""
    raftctl kv range app/
    raftctl kv range --keys-only --limit 100
    raftctl kv range app/ -o json | jq -r .key
    """,
)
@click.argument("prefix", required=False, default="", shell_complete=complete_keys)
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="Show at most N keys.")
@click.option("--keys-only", is_flag=True, help="Show only the keys, without their values.")
@_revision
@_stale
@_base64
@pass_connection
def range_(
    connection: CommandConnection,
    prefix: str,
    limit: int | None,
    keys_only: bool,
    revision: int | None,
    stale: bool,
    base64: bool,
) -> None:
    """List keys that start with PREFIX, or all keys.

    Keys are sorted in byte order. Unprintable bytes are escaped as \\xNN and a backslash as \\\\.
    Long values are truncated on a terminal; -o json prints one complete object per line. A key with
    a LEASE is deleted when that lease expires or is revoked.

    More than 1000 keys are read in several requests, all at the same revision.
    """
    start = arguments.argument(prefix, "PREFIX", base64=base64)
    found = keys.item_pages(connection, start, limit=limit, revision=revision, stale=stale)
    show(connection, found, keys_only=keys_only, base64=base64)


def changed(
    connection: CommandConnection,
    revision: int,
    existed: bool,
    outcome: str,
    more: Mapping[str, int] = MappingProxyType({}),
    words: str = "",
) -> None:
    """Print the result of a write. `more` is added to the JSON, and `words` to the text."""
    if connection.json:
        connection.printer.json({"revision": revision, "existed": existed, **more})
    else:
        connection.printer.lines([f"revision {revision} ({outcome}){words}"])
