"""Formats the effect of a membership change: the quorum before and after it, and any warnings."""

from __future__ import annotations

from raftctl.output import table
from raftctl.output.table import Cell, Column, Paint
from raftd.reports import ChangeReport, QuorumReport

_COLUMNS = (
    Column(""),
    Column("VOTERS"),
    Column("LEARNERS"),
    Column("QUORUM"),
    Column("ANSWER", right=True),
    Column("TOLERATES", right=True),
)


def lines(change: ChangeReport, width: int, paint: Paint) -> list[str]:
    rows = [_row("before", change.before), _row("after", change.after)]
    warnings = [f"warning: {warning}" for warning in change.warnings]
    return [*table.render(_COLUMNS, rows, width, paint), *warnings]


def _row(title: str, side: QuorumReport) -> list[Cell]:
    voters = side.voters
    answering = len(side.answering)
    if answering < side.quorum:
        may_fail = "no quorum"
        look = "bad"
    else:
        may_fail = str(side.may_fail)
        look = ""
    return [
        Cell(title),
        Cell(", ".join(voters)),
        Cell(", ".join(side.learners) or "-"),
        Cell(f"{side.quorum} of {len(voters)}"),
        Cell(str(answering), look),
        Cell(may_fail, look),
    ]
