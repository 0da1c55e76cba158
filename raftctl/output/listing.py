"""Prints keys page by page, as a table or as JSON."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftctl.output import json_fields, table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.printer import Printer
from raftctl.output.table import Column
from raftd.client.calls import as_bytes, wire
from raftd.client.values import Item, Text
from raftd.ha.base.text import columns, cut, readable

_HEADS = (Column("REVISION", right=True), Column("KEY"), Column("VALUE"))
_WITH_LEASES = (*_HEADS[:2], Column("LEASE", right=True), _HEADS[2])
_MAX_CHARACTER_BYTES = 4


def show(
    connection: CommandConnection,
    pages: Iterable[Sequence[Item]],
    *,
    keys_only: bool = False,
    base64: bool,
) -> None:
    """Print pages of keys.

    A page has a LEASE column only if one of its keys has a lease. The table header is printed again
    whenever the columns change."""
    printer = connection.printer
    heads: Sequence[Column] = ()
    for page in pages:
        if connection.json:
            for item in page:
                printer.json(json_fields.item_json(item, base64=base64, keys_only=keys_only))
        elif keys_only:
            printer.lines(_shown(item.key, base64) for item in page)
        else:
            before, heads = heads, _heads(page)
            lines = _table(printer, page, heads, base64)
            printer.lines(lines[1:] if heads is before else lines)


def _heads(page: Sequence[Item]) -> Sequence[Column]:
    return _WITH_LEASES if any(item.lease for item in page) else _HEADS


def _table(
    printer: Printer, page: Sequence[Item], heads: Sequence[Column], base64: bool
) -> list[str]:
    revisions = [str(item.modified) for item in page]
    keys = [_shown(item.key, base64) for item in page]
    texts = [revisions, keys]
    if heads is _WITH_LEASES:
        texts.append([str(item.lease or "-") for item in page])
    values = [item.value for item in page]
    return table_with_values(printer, heads, texts, values, base64=base64)


def table_with_values(
    printer: Printer,
    heads: Sequence[Column],
    texts: table.Texts,
    values: Sequence[bytes],
    *,
    base64: bool,
) -> list[str]:
    """Format a table whose last column has `values`. On a terminal, they are truncated to fit."""
    if printer.terminal:
        room = max(20, printer.columns - table.width_with_gaps(heads[:-1], texts))
        ellipsis = printer.symbols.ellipsis
        shown = [cut(_start_of(value, room, base64), room, ellipsis) for value in values]
    else:
        shown = [_shown(value, base64) for value in values]
    return table.render_columns(heads, [*texts, shown], printer.paint)


def _shown(data: Text, base64: bool) -> str:
    return wire(data) if base64 else readable(as_bytes(data))


def _start_of(value: bytes, room: int, base64: bool) -> str:
    """Return a value like `_shown`, or only its start if that is already wider than `room`."""
    characters = room + 1
    start = _shown(value[: characters * _MAX_CHARACTER_BYTES], base64)[:characters]
    return start if columns(start) > room else _shown(value, base64)
