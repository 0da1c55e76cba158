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
Texts = Sequence[Sequence[str]]
"""The texts of a table without its titles, as one sequence for each column."""


def render(heads: Sequence[Column], rows: Sequence[Row], width: int, paint: Paint) -> list[str]:
    """Return the lines of a table, or one line per field if the table is wider than `width`."""
    rows = [[Cell(clean(cell.text), cell.look) for cell in row] for row in rows]
    if width != UNLIMITED and not fits(heads, rows, width):
        return _records(heads, rows, paint)
    texts = _texts(heads, rows)
    painted = [[paint(*row[number]) for row in rows] for number in range(len(heads))]
    return _lines(heads, texts, painted, paint)


def render_columns(heads: Sequence[Column], texts: Texts, paint: Paint) -> list[str]:
    """Return the lines of a table of any width, without styles. This is faster for long tables."""
    texts = [list(map(clean, column)) for column in texts]
    return _lines(heads, texts, texts, paint)


def fits(heads: Sequence[Column], rows: Sequence[Row], width: int) -> bool:
    return width_with_gaps(heads, _texts(heads, rows)) - len(_GAP) <= width


def width_with_gaps(heads: Sequence[Column], texts: Texts) -> int:
    """Return the width of these columns of clean text, including the gap after each."""
    width = 0
    for head, column in zip(heads, texts, strict=True):
        width += max(map(columns, [head.title, *column])) + len(_GAP)
    return width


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


def _texts(heads: Sequence[Column], rows: Sequence[Row]) -> Texts:
    return [[row[number].text for row in rows] for number in range(len(heads))]


def _lines(heads: Sequence[Column], texts: Texts, painted: Texts, paint: Paint) -> list[str]:
    """Return the header and the rows. `painted` has the same texts with their styles."""
    aligned = []
    for number, head in enumerate(heads):
        cells = [paint(head.title, "strong"), *painted[number]]
        # The last column can hold long values, which are slow to measure and need no padding.
        if head.right or number < len(heads) - 1:
            widths = list(map(columns, [head.title, *texts[number]]))
            cells = _padded(cells, widths, right=head.right)
        aligned.append(cells)
    return [_GAP.join(row).rstrip() for row in zip(*aligned, strict=True)]


def _padded(cells: Sequence[str], widths: Sequence[int], *, right: bool) -> list[str]:
    """Pad the cells, which have these widths, to the width of the widest."""
    widest = max(widths)
    measured = zip(cells, widths, strict=True)
    if right:
        return [" " * (widest - width) + cell for cell, width in measured]
    return [cell + " " * (widest - width) for cell, width in measured]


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
