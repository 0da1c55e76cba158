"""`raftctl kv cas`: the simplest transaction, compare-and-set."""

from __future__ import annotations

import click

from raftctl.commands.store.kv import changed, force_option
from raftctl.commands.store.kv_deleting import protect_locks
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import arguments
from raftctl.parsing.completion import complete_keys
from raftctl.parsing.options import Command, exactly_one, pass_connection
from raftd.client import calls
from raftd.client.values import Compare, Delete, Get, Item, Put, Txn
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import cut, readable


@click.command(
    cls=Command,
    examples="""
    raftctl kv cas lock/backup --absent "$(hostname)"
    raftctl kv cas lock/backup --expect "$(hostname)" --delete
    raftctl kv cas app/mode --expect-revision 42 green
    """,
)
@click.argument("key", shell_complete=complete_keys)
@click.argument("value", required=False)
@click.option("--expect", metavar="VALUE", help="Require that the key has this value.")
@click.option(
    "--expect-revision",
    type=click.IntRange(min=0),
    metavar="N",
    help="Require that the key was last modified at revision N.",
)
@click.option("--absent", is_flag=True, help="Require that the key does not exist.")
@click.option("--delete", is_flag=True, help="Delete the key instead of setting it.")
@force_option
@click.option("--file", type=click.Path(), help="Read the value from this file.")
@click.option("--base64", is_flag=True, help="Read and print keys and values as base64.")
@pass_connection
def cas(
    connection: CommandConnection,
    key: str,
    value: str | None,
    expect: str | None,
    expect_revision: int | None,
    absent: bool,
    delete: bool,
    force: bool,
    file: str | None,
    base64: bool,
) -> None:
    """Change KEY only if a condition holds (compare-and-set).

    The command checks the condition and sets the key to VALUE, or deletes it, in one atomic step.
    If the condition is false, the command changes nothing and exits with status 8.
    """
    exactly_one(expect=expect, expect_revision=expect_revision, absent=absent)
    exactly_one(VALUE=value, file=file, delete=delete)
    name = arguments.argument(key, "KEY", base64=base64)
    if expect is None:
        compare = Compare(name, modified=expect_revision or 0)
    else:
        compare = Compare(name, value=arguments.argument(expect, "--expect", base64=base64))
    change = Delete(name) if delete else Put(name, arguments.value(value, file, base64=base64))
    if not force:
        protect_locks(connection, [change])
    outcome = connection.do(calls.txn(Txn([compare], [change], [Get(name)])))
    if not outcome.succeeded:
        raise Failure(_not_as_expected(outcome.results[0].item), ExitCode.COMPARE_FAILED)
    existed = expect is not None or bool(expect_revision)
    if delete:
        changed(connection, outcome.revision, existed, "deleted" if existed else "did not exist")
    else:
        changed(connection, outcome.revision, existed, "replaced" if existed else "new")


def _not_as_expected(found: Item | None) -> str:
    """Return the error message for a failed comparison. `found` is the key, if it exists."""
    if found is None:
        return "compare failed, nothing was changed: the key does not exist"
    value = cut(readable(found.value), 60, "...")
    return (
        f"compare failed, nothing was changed: the key has revision {found.modified} and"
        f' value "{value}"'
    )
