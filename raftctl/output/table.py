"""Plain-text tables. If a table is too wide, each field is printed on its own line.

No table library is used, because importing one takes as long as a whole raftctl call.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftctl.output.printer import UNLIMITED
from raftd.ha.base.text import clean, columns

_GAP = "  "
Paint = Callable[[str, str], str]


class Column(NamedTuple):
    title: str
    right: bool = False


class Cell(NamedTuple):
    """One value. `look` is a style for `Printer.paint`; the text must be clear without it."""

    text: str
    look: str = ""


Row = Sequence[Cell]


def render(heads: Sequence[Column], rows: Sequence[Row], width: int, paint: Paint) -> list[str]:
    """Return the lines of a table, or one line per field if the table is wider than `width`."""
    rows = [[Cell(clean(cell.text), cell.look) for cell in row] for row in rows]
    if width != UNLIMITED and not fits(heads, rows, width):
        return _records(heads, rows, paint)
    # The last column can hold long values, which are slow to measure and need no padding.
    padded = heads if heads[-1].right else heads[:-1]
    widths = _widths(padded, rows)
    titles = [Cell(head.title, "strong") for head in heads]
    return [_line(heads, row, widths, paint) for row in (titles, *rows)]


def fits(heads: Sequence[Column], rows: Sequence[Row], width: int) -> bool:
    return sum(_widths(heads, rows)) + len(_GAP) * (len(heads) - 1) <= width


def fields(pairs: Sequence[tuple[str, Cell]], width: int, paint: Paint) -> list[str]:
    """Format each field as "Title  text", with the text wrapped at `width`."""
    indent = max(columns(title) for title, _ in pairs) + len(_GAP)
    lines = []
    for title, cell in pairs:
        first, *others = wrap(clean(cell.text), max(20, width - indent))
        lines.append(paint(title, "strong") + " " * (indent - columns(title)))
        lines[-1] = (lines[-1] + paint(first, cell.look)).rstrip()
        lines += [" " * indent + paint(other, cell.look) for other in others]
    return lines


def wrap(text: str, width: int) -> list[str]:
    """Wrap clean text at `width` columns, breaking words that are too long."""
    if columns(text) <= width:
        return [text]
    lines = [""]
    for word in text.split(" "):
        joined = f"{lines[-1]} {word}" if lines[-1] else word
        if columns(joined) <= width:
            lines[-1] = joined
            continue
        if lines[-1]:
            lines.append("")
        lines[-1] = word
        while columns(lines[-1]) > width:
            end = width
            while columns(lines[-1][:end]) > width:
                end -= 1
            lines[-1:] = [lines[-1][:end], lines[-1][end:]]
    return lines


def _widths(heads: Sequence[Column], rows: Sequence[Row]) -> list[int]:
    """Return the width of each column, which is that of its title or of its widest cell."""
    widths = []
    for number, head in enumerate(heads):
        texts = [head.title] + [row[number].text for row in rows]
        widths.append(max(map(columns, texts)))
    return widths


def _line(heads: Sequence[Column], row: Row, widths: Sequence[int], paint: Paint) -> str:
    """Format a row. A cell for which `widths` has no entry is not padded."""
    parts = []
    for head, cell, width in zip(heads, row, widths, strict=False):
        space = " " * (width - columns(cell.text))
        text = paint(cell.text, cell.look)
        parts.append(space + text if head.right else text + space)
    parts += [paint(cell.text, cell.look) for cell in row[len(widths) :]]
    return _GAP.join(parts).rstrip()


def _records(heads: Sequence[Column], rows: Sequence[Row], paint: Paint) -> list[str]:
    indent = max(columns(head.title) for head in heads) + len(_GAP)
    lines: list[str] = []
    for row in rows:
        if lines:
            lines.append("")
        for head, cell in zip(heads, row, strict=True):
            space = " " * (indent - columns(head.title))
            lines.append(f"{paint(head.title, 'strong')}{space}{paint(cell.text, cell.look)}")
    return lines
