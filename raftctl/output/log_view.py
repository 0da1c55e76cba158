"""Formats log entries, as single lines or in full, and the segment files of the log.

On a terminal with fewer than 100 columns, a symbol shows the state and the date gets its own line.
This leaves room for the entry's description. Otherwise each line contains all fields.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftctl.output import table
from raftctl.output.printer import Printer
from raftctl.output.table import Cell, Column, Paint
from raftd.ha.base import formats
from raftd.ha.base.text import clean, columns, cut
from raftd.reports import LogEntry, LogInfo, SegmentInfo

_STATES = ("uncommitted", "committed", "applied", "truncated")
_STYLES = {"committed": "strong", "applied": "good", "truncated": "struck"}
_KINDS = {"configuration": "config"}
_MARKS_BELOW = 100
_PRECISE_FROM = 120
_TITLES = ("INDEX", "TERM", "TIME", "STATE", "KIND", "WHO", "WHAT")
_LONGEST_WHO = 20


class EntryRow(NamedTuple):
    """An entry, and the clean text of each of its columns."""

    entry: LogEntry
    texts: list[str]


class EntryLines:
    """Formats entries as lines. Columns grow with their content, and never shrink."""

    def __init__(self, printer: Printer) -> None:
        self._printer = printer
        self._widths = [5, 4, 8, 7, 7, 10]
        self._date = ""
        self._measure_output()

    def _measure_output(self) -> None:
        terminal = self._printer.terminal
        self._columns = self._printer.columns
        self._marks = terminal and self._columns < _MARKS_BELOW
        self._precise = terminal and self._columns >= _PRECISE_FROM

    def prepare(self, entries: Sequence[LogEntry]) -> list[EntryRow]:
        """Return the rows of these entries, and widen the columns to fit them."""
        self._measure_output()
        rows = [EntryRow(entry, self._texts(entry)) for entry in entries]
        for number, width in enumerate(self._widths):
            texts = {row.texts[number] for row in rows}
            widest = max(map(columns, texts), default=0)
            longest = _LONGEST_WHO if number == 5 else 40
            self._widths[number] = max(width, min(widest, longest))
        return rows

    def head(self) -> list[str]:
        """Return the header line, preceded by a legend if symbols show the state."""
        printer = self._printer
        texts = list(_TITLES)
        lines = []
        if self._marks:
            legend = "  ".join(f"{self._mark(state)} {state}" for state in _STATES)
            lines.append(printer.paint(legend, "faint"))
            texts[3] = " "
        return [*lines, printer.paint(self._join(texts).rstrip(), "strong")]

    def date(self, entry: LogEntry) -> list[str]:
        """Return a date line if the date has changed and the entry's own line omits it."""
        if not self._marks:
            return []
        date, has_date, time = formats.moment(entry.time_ms).partition("T")
        date += f" ({'UTC' if time.endswith('Z') else time[8:]})"
        if not has_date or date == self._date:
            return []
        self._date = date
        return [self._printer.paint(date, "faint")]

    def line(self, row: EntryRow) -> str:
        """Format one entry. On a terminal, the line is truncated before the last column."""
        printer = self._printer
        text = self._join(row.texts)
        if printer.terminal:
            text = cut(text, self._columns - 1, printer.symbols.ellipsis)
        if not printer.colours:
            return text
        state = row.entry.state
        if state == "truncated":
            return printer.paint(text, "struck")
        start = 0 if self._marks else sum(self._widths[:3]) + 3
        end = start + (1 if self._marks else len(clean(state)))
        return text[:start] + printer.paint(text[start:end], _STYLES.get(state, "")) + text[end:]

    def _mark(self, state: str) -> str:
        return str(getattr(self._printer.symbols, state)) if state in _STATES else "-"

    def _texts(self, entry: LogEntry) -> list[str]:
        kind = clean(entry.kind)
        time = formats.moment(entry.time_ms, precise=self._precise)
        return [
            str(entry.index),
            str(entry.term),
            time.partition("T")[2][:8] or time if self._marks else time,
            self._mark(entry.state) if self._marks else clean(entry.state),
            _KINDS.get(kind, kind),
            clean(formats.who(entry.uid, entry.node)),
            clean(entry.what),
        ]

    def _join(self, texts: Sequence[str]) -> str:
        index, term, time, state, kind, who, what = texts
        widths = self._widths
        who = cut(who, widths[5], self._printer.symbols.ellipsis)
        parts = [
            index.rjust(widths[0]),
            term.rjust(widths[1]),
            time.ljust(widths[2]),
            state.ljust(widths[3]),
            kind.ljust(widths[4]),
            who + " " * (widths[5] - columns(who)),
            what,
        ]
        if self._marks:
            parts.insert(0, parts.pop(3).rstrip() or " ")
        return " ".join(parts).rstrip()


def entry_at_length(entry: LogEntry, payload: bytes, width: int, paint: Paint) -> list[str]:
    """Format all fields of an entry except its payload."""
    uid = entry.uid
    who = formats.who(uid, entry.node)
    fields = [
        ("Index", Cell(str(entry.index))),
        ("Term", Cell(str(entry.term))),
        ("Time", Cell(formats.moment(entry.time_ms, precise=True))),
        ("State", Cell(entry.state, _STYLES.get(entry.state, ""))),
        ("Kind", Cell(entry.kind)),
        ("Who", Cell(who if uid in {None, formats.REMOTE_UID} else f"{who} (uid {uid})")),
        ("What", Cell(entry.what)),
        ("Size", Cell(f"{entry.size} bytes as a record, {len(payload)} of them payload")),
    ]
    return table.fields(fields, width, paint)


def dump(data: bytes) -> Iterator[str]:
    """Yield printable text unchanged, or other data in the 78-column format of hexdump -C."""
    try:
        lines = data.decode().split("\n")
    except UnicodeDecodeError:
        lines = ["\0"]
    if all(line.isprintable() for line in lines):
        yield from ("  " + line for line in lines)
        return
    for offset in range(0, len(data), 16):
        row = data[offset : offset + 16]
        left, right = row[:8].hex(" "), row[8:].hex(" ")
        shown = "".join(chr(byte) if 0x20 <= byte < 0x7F else "." for byte in row)
        yield f"{offset:08x}  {left:23}  {right:23}  |{shown}|"


def information(info: LogInfo, width: int, paint: Paint) -> list[str]:
    entries = formats.span(info.first_index, info.last_index)
    snapshot = f"up to {info.snapshot_index} (term {info.snapshot_term})"
    used, size = formats.size(info.used_bytes), formats.size(info.size_bytes)
    files = len(info.segments)
    fields = [
        ("Entries", Cell(f"{entries}, the last of term {info.last_term}")),
        ("Committed", Cell(str(info.commit_index))),
        ("Applied", Cell(str(info.applied_index))),
        ("Snapshot", Cell(snapshot if info.snapshot_index else "none yet")),
        ("Size", Cell(f"{used} used of {size}, {files} segment{'' if files == 1 else 's'}")),
    ]
    heads = (
        Column("SEGMENT"),
        Column("ENTRIES", right=True),
        Column("TERMS", right=True),
        Column("USED", right=True),
        Column("SIZE", right=True),
    )
    rows = [_segment(segment) for segment in info.segments]
    lines = table.fields(fields, width, paint)
    return [*lines, "", *table.render(heads, rows, width, paint)] if rows else lines


def _segment(segment: SegmentInfo) -> list[Cell]:
    return [
        Cell(segment.file),
        Cell(_range(segment.first_index, segment.last_index)),
        Cell(_range(segment.first_term, segment.last_term)),
        Cell(formats.size(segment.used_bytes)),
        Cell(formats.size(segment.size_bytes)),
    ]


def _range(first: int | None, last: int | None) -> str:
    if first is None or last is None:
        return "-"
    return str(first) if first == last else formats.span(first, last)
