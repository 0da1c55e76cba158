"""`raftctl kv cas`: the simplest transaction, compare-and-set."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from raftctl.commands.store.kv import changed, force_option, new_value, protect_locks
from raftctl.output.command_session import CommandSession
from raftctl.parsing import arguments
from raftctl.parsing.completion import complete_keys
from raftctl.parsing.options import Command, exactly_one, pass_session
from raftd.client.protocol import KV
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import cut, readable
from raftd.ha.cluster import encoding

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Item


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
@pass_session
def cas(
    session: CommandSession,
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
    name = encoding.wire(arguments.argument(key, "KEY", base64=base64))
    compare: dict[str, Any] = {"key": name, "modified": expect_revision or 0}
    if expect is not None:
        wanted = arguments.argument(expect, "--expect", base64=base64)
        compare = {"key": name, "value": encoding.wire(wanted)}
    change = {"delete": name} if delete else {"put": name, **new_value(value, file, base64)}
    if not force:
        protect_locks(session, [change])
    parameters = {
        "compare": [compare],
        "then": [change],
        "otherwise": [{"get": name}],
        "timeout_ms": session.timeout_ms,
    }
    answer = session.call(f"{KV}.Txn", parameters, changes=True)
    if not answer["succeeded"]:
        raise Failure(_not_as_expected(answer["results"][0]["items"]), ExitCode.COMPARE_FAILED)
    existed = expect is not None or bool(expect_revision)
    if delete:
        changed(session, answer["revision"], existed, "deleted" if existed else "did not exist")
    else:
        changed(session, answer["revision"], existed, "replaced" if existed else "new")


def _not_as_expected(found: list[Item]) -> str:
    """Return the error message for a failed comparison. `found` has the key, if it exists."""
    if not found:
        return "compare failed, nothing was changed: the key does not exist"
    value = cut(readable(encoding.from_wire(found[0]["value"])), 60, "...")
    return (
        f"compare failed, nothing was changed: the key has revision {found[0]['modified']} and"
        f' value "{value}"'
    )
