"""Prints keys page by page, as a table or as JSON."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftctl.output import json_fields, table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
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
            lines = _table(connection, page, heads, base64)
            printer.lines(lines[1:] if heads is before else lines)


def _heads(page: Sequence[Item]) -> Sequence[Column]:
    return _WITH_LEASES if any(item.lease for item in page) else _HEADS


def _table(
    connection: CommandConnection, page: Sequence[Item], heads: Sequence[Column], base64: bool
) -> list[str]:
    """Format one page as a table. On a terminal, values are truncated to fit the line."""
    printer = connection.printer
    rows = []
    for item in page:
        lease = [str(item.lease or "-")] if heads is _WITH_LEASES else []
        rows.append([str(item.modified), _shown(item.key, base64), *lease])
    used = sum(
        max(len(head.title), *(columns(row[number]) for row in rows)) + 2
        for number, head in enumerate(heads[:-1])
    )
    room = max(20, printer.columns - used) if printer.terminal else None
    for row, item in zip(rows, page, strict=True):
        if room is None:
            row.append(_shown(item.value, base64))
        else:
            value = _start_of(item.value, room, base64)
            row.append(cut(value, room, printer.symbols.ellipsis))
    cells = [[Cell(text) for text in row] for row in rows]
    return table.render(heads, cells, max(printer.columns, used + 20), printer.paint)


def _shown(data: Text, base64: bool) -> str:
    return wire(data) if base64 else readable(as_bytes(data))


def _start_of(value: bytes, room: int, base64: bool) -> str:
    """Return a value like `_shown`, or only its start if that is already wider than `room`."""
    characters = room + 1
    start = _shown(value[: characters * _MAX_CHARACTER_BYTES], base64)[:characters]
    return start if columns(start) > room else _shown(value, base64)
