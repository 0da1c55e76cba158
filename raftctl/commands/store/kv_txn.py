"""`raftctl kv txn`: runs comparisons, writes and reads atomically, at one revision."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Any

import click

from raftctl.commands.store.kv import force_option
from raftctl.commands.store.kv_deleting import protect_locks
from raftctl.output import json_fields
from raftctl.output.command_connection import CommandConnection
from raftctl.output.listing import show
from raftctl.parsing import arguments, txn_file
from raftctl.parsing.completion import complete_keys
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.client.values import Compare, Delete, Get, Item, Operation, Outcome, Put, Txn
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import cut, readable
from raftd.ha.cluster.call_errors import as_failure

_Reader = Callable[[str, str], bytes]
"""Returns the bytes of a word of the command line. The second argument labels it in errors."""

_NOTES = """FILE is a JSON object with the lists "compare", "then" and "otherwise". The
format is that of io.raftd.KV.Txn, with text instead of base64:

  {"compare": [{"key": "app/mode", "modified": 42}],
   "then": [{"put": "app/mode", "value": "green"}, {"delete": "app/old"}],
   "otherwise": [{"get": "app/mode"}]}

A comparison has "key", "is" ("=", "!=", "<" or ">"), and one of "value",
"version", "created", "modified", "lease", "held" and "absent"."""


def _pairs(flag: str, metavar: str, text: str) -> Callable[[Any], Any]:
    """Return a repeatable option that takes a key and a second argument."""
    return click.option(
        flag, nargs=2, multiple=True, metavar=metavar, help=text, shell_complete=complete_keys
    )


def _keys(flag: str, text: str, metavar: str = "KEY") -> Callable[[Any], Any]:
    return click.option(
        flag, multiple=True, metavar=metavar, help=text, shell_complete=complete_keys
    )


@click.command(
    cls=Command,
    notes=_NOTES,
    examples="""
    raftctl kv txn --if-revision a 42 --put a green --delete b
    raftctl kv txn --if-absent owner --put owner me --else-get owner
    raftctl kv txn changes.json
    """,
)
@click.argument("file", required=False, type=click.Path())
@_pairs("--if-value", "KEY VALUE", "Require that KEY has this value.")
@_pairs("--if-revision", "KEY N", "Require that KEY was last modified at revision N.")
@_keys("--if-absent", "Require that KEY does not exist.")
@_keys("--if-exists", "Require that KEY exists.")
@_pairs("--if-held", "LOCK TOKEN", "Require that LOCK is held with this fencing token.")
@_keys("--get", "Read KEY, as it was before the changes.")
@_pairs("--put", "KEY VALUE", "Set KEY to VALUE.")
@_keys("--delete", "Delete KEY.")
@_keys("--delete-prefix", "Delete all keys that start with PREFIX.", "PREFIX")
@_keys("--else-get", "Read KEY if a comparison is false.")
@_pairs("--else-put", "KEY VALUE", "Set KEY if a comparison is false.")
@_keys("--else-delete", "Delete KEY if a comparison is false.")
@force_option
@click.option("--base64", is_flag=True, help="Read and print keys and values as base64.")
@pass_connection
def txn(
    connection: CommandConnection, /, file: str | None, force: bool, base64: bool, **given: Any
) -> None:
    """Compare, write and read keys in one atomic transaction.

    The transaction is applied completely, at a single revision, or not at all. Specify the
    comparisons and operations as options, or in a JSON FILE (- for standard input).

    If a comparison is false, the command reports which one and exits with status 8. It exits with
    status 1 if the transaction was applied but the results of its reads were lost. It exits with
    status 6 if a deletion in either branch would break a lock that is in use.
    """
    if file is None:
        transaction = _from_options(given, base64=base64)
    elif any(given.values()):
        raise click.UsageError("Specify either FILE or options, not both.")
    else:
        transaction = txn_file.read(file, base64=base64)
    if not (transaction.compare or transaction.then or transaction.otherwise):
        raise click.UsageError("Nothing to do: specify FILE, or options such as --put.")
    with as_failure():
        call = calls.txn(transaction)
    if not force:
        protect_locks(connection, [transaction])
    # A missing response has the same exit status for all transactions, even if they only read.
    answer = connection.do(replace(call, changes=True))
    if connection.json:
        connection.printer.json(_as_json(answer, base64=base64))
    else:
        _show(connection, answer, base64=base64)
    if lost := answer.results_lost:
        what = "the transaction" if answer.succeeded else "compare failed and the else branch"
        raise Failure(
            f"{what} was applied, but the results of its reads were lost: {lost}; do not repeat it",
            ExitCode.FAILED,
        )
    if not answer.succeeded:
        false = [transaction.compare[number] for number in answer.failed]
        messages = "; ".join(_describe(each) for each in false)
        raise Failure(f"compare failed: {messages}", ExitCode.COMPARE_FAILED)


def _from_options(given: dict[str, Any], *, base64: bool) -> Txn:
    """Return the transaction that the options describe."""
    read = partial(arguments.argument, base64=base64)
    prefixes = [read(prefix, "PREFIX") for prefix in given["delete_prefix"]]
    if not all(prefixes):
        raise click.UsageError("An empty PREFIX would remove all keys.")
    compare = _comparisons(given, read)
    then = _operations(given, "", read)
    then += [Delete(prefix, prefix=True) for prefix in prefixes]
    otherwise = _operations(given, "else_", read)
    return Txn(compare, then, otherwise)


def _comparisons(given: dict[str, Any], read: _Reader) -> list[Compare]:
    """Return the comparisons of the --if options."""
    values = [
        Compare(read(key, "KEY"), value=read(value, "VALUE")) for key, value in given["if_value"]
    ]
    revisions = [
        Compare(read(key, "KEY"), modified=_number("--if-revision", revision))
        for key, revision in given["if_revision"]
    ]
    absent = [Compare(read(key, "KEY"), absent=True) for key in given["if_absent"]]
    existing = [Compare(read(key, "KEY"), ">", version=0) for key in given["if_exists"]]
    held = [
        Compare(read(lock, "LOCK"), held=_number("--if-held", token))
        for lock, token in given["if_held"]
    ]
    return [*values, *revisions, *absent, *existing, *held]


def _operations(given: dict[str, Any], branch: str, read: _Reader) -> list[Operation]:
    """Return the reads, writes and deletions of the options whose names begin with `branch`."""
    gets = [Get(read(key, "KEY")) for key in given[f"{branch}get"]]
    puts = [Put(read(key, "KEY"), read(value, "VALUE")) for key, value in given[f"{branch}put"]]
    deletes = [Delete(read(key, "KEY")) for key in given[f"{branch}delete"]]
    return [*gets, *puts, *deletes]


def _number(option: str, text: str) -> int:
    if not text.isdecimal():
        raise click.UsageError(f"Invalid value for '{option}': {text!r} is not a number.")
    return int(text)


def _describe(compare: Compare) -> str:
    """Describe a comparison that was false."""
    key = f'"{readable(calls.as_bytes(compare.key))}"'
    sign = "" if compare.operator == "=" else f"{compare.operator} "
    if compare.absent:
        return f"{key} exists" if compare.operator == "=" else f"{key} does not exist"
    if compare.value is not None:
        shown = cut(readable(calls.as_bytes(compare.value)), 60, "...")
        return f'the value of {key} is not {sign}"{shown}"'
    if compare.version == 0 and compare.operator == ">":
        return f"{key} does not exist"
    if compare.held is not None:
        return f"{key} is not held with token {compare.held}"
    numbers = {
        "version": compare.version,
        "created": compare.created,
        "revision": compare.modified,
        "lease": compare.lease,
    }
    name = next(name for name, number in numbers.items() if number is not None)
    return f"the {name} of {key} is not {sign}{numbers[name]}"


def _show(connection: CommandConnection, answer: Outcome, *, base64: bool) -> None:
    """Print the revision of the transaction and the keys that it read."""
    connection.printer.lines([f"revision {answer.revision}"])
    items = list(_items(answer))
    show(connection, [items] if items else [], base64=base64)


def _items(answer: Outcome) -> Iterable[Item]:
    for result in answer.results:
        yield from result.items
        if result.txn is not None:
            yield from _items(result.txn)


def _as_json(answer: Outcome, *, base64: bool) -> dict[str, Any]:
    lost = answer.results_lost
    results = []
    for result in answer.results:
        items = [json_fields.item_json(item, base64=base64) for item in result.items]
        found = {"items": items, "more": result.more, "deleted": result.deleted}
        if result.txn is not None:
            found["txn"] = _as_json(result.txn, base64=base64)
        results.append(found)
    return {
        "succeeded": answer.succeeded,
        "revision": answer.revision,
        "failed": answer.failed,
        "results": results,
    } | ({"results_lost": lost} if lost else {})
