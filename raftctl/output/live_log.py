"""`log tail -f` on a terminal: one line per entry, updated in place when its state changes.

Only lines that are still on the screen can be updated. An entry that has scrolled off gets a new
line when its state is final (applied or truncated). Resizing the terminal moves lines, so all of
them are then treated as scrolled off.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from raftctl.output.log_view import EntryLines, EntryRow
from raftctl.output.printer import Printer
from raftd.reports import LogEntry

_FINAL = {"applied", "truncated"}
Key = tuple[int, int]


class LiveLog:
    """Shows batches of entries as `ReadLog` sends them."""

    def __init__(self, printer: Printer, lines: EntryLines) -> None:
        self._printer = printer
        self._lines = lines
        self._size = printer.size()
        self._visible: deque[tuple[Key | None, str]] = deque(maxlen=self._rows())
        self._newest: Key = (0, 0)

    def show(self, entries: Sequence[LogEntry]) -> None:
        if self._size != self._printer.size():
            self._size = self._printer.size()
            self._visible = deque(maxlen=self._rows())
        rows = self._lines.prepare(entries)
        self._printer.text("".join(self._drawn(row) for row in rows))

    def _rows(self) -> int:
        """Return the number of lines above the cursor that can be updated."""
        return max(0, self._size[1] - 1)

    def _drawn(self, row: EntryRow) -> str:
        entry = row.entry
        key = (entry.term, entry.index)
        line = self._lines.line(row)
        # Terms and indexes grow together along a log, so a larger key is a new entry.
        if key <= self._newest:
            for position, (other, shown) in enumerate(self._visible):
                if other == key:
                    self._visible[position] = (key, line)
                    return "" if shown == line else _redrawn(line, len(self._visible) - position)
            if entry.state not in _FINAL:
                return ""
        self._newest = max(self._newest, key)
        dates = self._lines.date(entry)
        self._visible.extend((None, date) for date in dates)
        self._visible.append((key, line))
        return "".join(f"{each}\n" for each in (*dates, line))


def _redrawn(line: str, rows_up: int) -> str:
    """Return escape codes that move up, overwrite a line, and return (ECMA-48: CUU, EL, CUD)."""
    return f"\x1b[{rows_up}A\r{line}\x1b[K\x1b[{rows_up}B\r"
