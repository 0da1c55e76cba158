"""Lays out the screen of `raftctl top` to fit the terminal.

All text is wrapped in `Text`, so that rich never interprets a name as markup.
"""

from __future__ import annotations

import math
import textwrap
import time
from collections.abc import Sequence

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from raftctl.diagnosis.top.trends import Rates, Reading
from raftctl.output import findings_view
from raftd.ha.base import formats
from raftd.ha.base.text import clean, cut
from raftd.ha.cluster import findings
from raftd.reports import ClusterStatus

BLOCKS, ASCII_BLOCKS = "▁▂▃▄▅▆▇█", "_.:-=+*#"
_GOOD, _WARNING, _BAD = "green", "yellow", "bold red"
_TRENDS = (
    "requests/s",
    "unavailable/s",
    "entries/s",
    "CPU %",
    "commit p99 ms",
    "fsync p99 ms",
    "loop p99 ms",
)
"""The labels of the fields of `Rates`, in the same order."""
_BEFORE_SPARKLINE = 31
_NAME_WIDTH = 44

Row = tuple[str, Sequence[object]]
"""A style, and the cells. The first row of a section is its heading."""


def screen(reading: Reading, history: Sequence[Rates], size: tuple[int, int], blocks: str) -> Group:
    width, height = size
    sections = [
        _members(reading.status, width // 4),
        _trends(history, max(1, width - _BEFORE_SPARKLINE), blocks),
        _units(reading),
    ]
    sections = [rows for rows in sections if rows]
    parts: list[RenderableType] = [_headline(reading.status, width), _sizes(reading)]
    room = height - len(parts)
    wanted = [len(rows) for rows in sections]
    wanted.append(len(_findings(reading.status, width, room)))
    has_gaps = sum(wanted) + len(wanted) <= room
    shares = _share(room, wanted)
    sections.append(_findings(reading.status, width, shares[-1]))
    for rows, lines in zip(sections, shares, strict=True):
        shown = rows if len(rows) <= lines else rows[: lines - 1]
        if has_gaps:
            parts.append(Text())
        parts.append(_table(shown, width))
        if len(shown) < len(rows):
            parts.append(_text(f"and {len(rows) - len(shown)} more", "dim"))
    return Group(*parts)


def without_daemon(reason: str) -> Group:
    """Return the screen for a failed call. It omits the old figures, which would look current."""
    return Group(Text(clean(reason), _BAD), _text("Retrying; press q to quit."))


def sparkline(values: Sequence[float | None], blocks: str) -> str:
    """Draw a sparkline scaled from 0 to the largest value. Only 0 gets the lowest block."""
    most = max(filter(None, values), default=1.0)
    return "".join(
        " " if each is None else blocks[math.ceil(each / most * (len(blocks) - 1))]
        for each in values
    )


def _share(room: int, wanted: list[int]) -> list[int]:
    """Take lines from the longest sections until all fit."""
    while sum(wanted) > room and max(wanted) > 2:
        wanted[wanted.index(max(wanted))] -= 1
    return wanted


def _text(text: object, style: str = "") -> Text:
    return Text(clean("-" if text is None else str(text)), style, no_wrap=True, overflow="crop")


def _table(rows: Sequence[Row], width: int) -> Table:
    """Build a table, cropping the columns on the right that do not fit into `width`."""
    cells = [[_text(each, style) for each in row] for style, row in rows]
    table = Table.grid()
    for column in zip(*cells, strict=True):
        if width > 0:
            own = min(width, max(each.cell_len for each in column) + 2)
            table.add_column(width=own, no_wrap=True, overflow="crop")
            width -= own
    for row in cells:
        table.add_row(*row[: len(table.columns)])
    return table


def _headline(status: ClusterStatus, width: int) -> Text:
    line = _text(f"{time.strftime('%H:%M:%S')}  {status.node}  ", "bold")
    if not status.writable:
        text = clean(f"CANNOT WRITE: {status.reason}")
        return line.append(_text(cut(text, max(3, width - line.cell_len), "..."), _BAD))
    spare = status.failures_tolerated
    line.append("can write", _GOOD)
    line.append(clean(f"  leader {status.leader}  term {status.term}"))
    return line.append(f"  tolerates {spare} failure{'' if spare == 1 else 's'}")


def _sizes(reading: Reading) -> Text:
    sizes = {
        "memory": "process_resident_memory_bytes",
        "data": "data_bytes",
        "free": "disk_free_bytes",
    }
    parts = [
        f"{word} {formats.size(int(reading.total(name)))}"
        for word, name in sizes.items()
        if reading.has(name)
    ]
    parts += [f"{n} {reading.total(n):.0f}" for n in ("watchers", "leases") if reading.has(n)]
    return _text("  ".join([*parts, "q quits"]))


def _members(status: ClusterStatus, name_width: int) -> list[Row]:
    rows: list[Row] = [("bold", ["MEMBER", "ROLE", "TERM", "APPLIED", "BEHIND", "UP", "VERSION"])]
    unreachable_first = sorted(status.members, key=lambda member: member.reachable)
    for member in unreachable_first:
        role = member.role if member.reachable else "no answer"
        cells = [
            cut(member.name, name_width, "..."),
            f"{role}, drained" if member.drained else role,
            member.term,
            member.applied_index,
            member.behind,
            None if member.uptime_ms is None else formats.duration(member.uptime_ms),
            member.version,
        ]
        if not member.reachable or member.problem:
            style = _BAD
        elif role == "leader":
            style = _GOOD
        else:
            style = ""
        rows.append((style, cells))
    return rows


def _trends(history: Sequence[Rates], length: int, blocks: str) -> list[Row]:
    rows: list[Row] = [("bold", ["THIS NODE", "   NOW", "  PEAK", ""])]
    for name, values in zip(_TRENDS, zip(*history[-length:], strict=True), strict=True):
        peak = max((each for each in values if each is not None), default=None)
        rows.append(("", [name, _number(values[-1]), _number(peak), sparkline(values, blocks)]))
    return rows


def _number(value: float | None) -> str:
    return "     -" if value is None else f"{value:6.{1 if 0 < value < 100 else 0}f}"


def _units(reading: Reading) -> list[Row]:
    rows: list[Row] = [("bold", ["UNIT", "STATE", "NODE", "STANDBYS"])]
    stopped = {
        unit.unit: "stopped" if unit.confirmed else "stopping"
        for unit in reading.status.stopped_units
    }
    for unit in reading.units():
        style, state = ("", "running") if unit.running else (_BAD, "not running")
        if unit.name in stopped and not unit.running:
            style, state = "", stopped[unit.name]
        rows.append((style, [cut(unit.name, _NAME_WIDTH, "..."), state, unit.node, unit.standbys]))
    return rows if rows[1:] else []


def _findings(status: ClusterStatus, width: int, height: int) -> list[Row]:
    """Return the findings, wrapped to `width`. Half a cause can mislead, so a finding that does not
    fit into `height` lines is shown without its cause."""
    ordered = sorted(status.findings, key=lambda finding: finding.muted)
    if not ordered:
        return [(_GOOD, ["No findings."])]
    rows: list[Row] = [("bold", ["FINDINGS (run raftctl doctor for fixes)"])]
    free_lines = max(0, height - len(rows) - len(ordered))
    for finding in ordered:
        style = _BAD if findings.is_critical(finding) else _WARNING
        if finding.muted:
            style = "dim"
        label = f"{findings_view.mark(finding)}{finding.code}"
        text = clean(f"{label}  {findings.message(finding)}")
        lines = textwrap.wrap(text, max(3, width), subsequent_indent="  ", break_on_hyphens=False)
        if len(lines) - 1 > free_lines:
            lines = [cut(clean(f"{label}  {finding.subject}: ..."), width, "...")]
        free_lines -= len(lines) - 1
        rows += [(style, [line]) for line in lines]
    return rows
