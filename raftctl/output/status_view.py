"""Formats `raftctl status`: a summary of the cluster, followed by its members.

At 80 columns, the members take two tables (replication and storage). On a wider terminal they take
one. In a cluster restored from a backup, indexes have 14 digits, and 80 columns need three tables.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftctl.output import table
from raftctl.output.findings_view import look, mark
from raftctl.output.printer import UNLIMITED
from raftctl.output.table import Cell, Column, Paint, Row
from raftd.ha.base import formats
from raftd.ha.base.text import clean
from raftd.ha.cluster import findings
from raftd.reports import ClusterStatus, MemberStatus, StoppedUnit
from raftd.workloads.finding_codes import Blocks, Subject, kind_of

_Table = tuple[Sequence[Column], Sequence[Row]]
_MEMBER = Column("MEMBER")
_FOLLOWING = (
    Column("ROLE"),
    Column("CONTACT"),
    Column("TERM", right=True),
    Column("MATCH", right=True),
    Column("BEHIND", right=True),
)
_LOG = (
    Column("LOG", right=True),
    Column("APPLIED", right=True),
    Column("SNAPSHOT", right=True),
)
_PROCESS = (
    Column("DISK", right=True),
    Column("UP", right=True),
    Column("VERSION"),
)


def lines(status: ClusterStatus, width: int, paint: Paint, now_ms: int) -> list[str]:
    return [
        *_head(status, width, paint, now_ms),
        *_members(status, width, paint),
        *_problems(status, width, paint),
    ]


def leader(status: ClusterStatus, now_ms: int) -> str:
    """Describe the leader, its term, and when it was elected."""
    name = status.leader
    if name is None:
        return f"none known to {status.node}, in term {status.term}"
    text = f"{name} in term {status.term}"
    since = status.leader_since_ms
    if since is not None:
        text += f", since {formats.moment(since)} ({formats.duration(now_ms - since)} ago)"
    return text


def contact(member: MemberStatus, asked: str) -> Cell:
    """Return a cell that shows whether the member responds, and when it last did."""
    if member.name == asked:
        return Cell("this node")
    age = member.last_contact_ms
    if member.reachable:
        return Cell("yes" if age is None else f"{formats.duration(age)} ago")
    return Cell("NO, never" if age is None else f"NO, {formats.duration(age)} ago", "bad")


def role(member: MemberStatus) -> Cell:
    name = member.role
    marks = [] if member.membership in {"voter", name} else [member.membership]
    if member.drained:
        marks.append("drained")
    style = {"leader": "strong", "unknown": "bad"}.get(name, "")
    return Cell(f"{name} ({', '.join(marks)})" if marks else name, style)


def stopped(unit: StoppedUnit) -> str:
    """Describe who has stopped a unit, and when."""
    text = f"{unit.unit}, by {unit.by} at {formats.moment(unit.time_ms)}"
    return clean(text if unit.confirmed else f"{text} (unconfirmed)")


def _head(status: ClusterStatus, width: int, paint: Paint, now_ms: int) -> list[str]:
    quorum = f"a quorum is {status.quorum} of {status.voters} voters"
    if status.writable and _subjects(status, "store-full"):
        writable = Cell("yes, but puts are refused because the store is full", "bad")
    elif status.writable:
        writable = Cell("yes", "good")
    else:
        writable = Cell(f"NO: {status.reason or 'the node reports no reason'}", "bad")
    if status.joint:
        quorum += "; the membership is changing"
    answers = [
        ("Can write", writable),
        ("Leader", Cell(leader(status, now_ms), "" if status.leader else "bad")),
        ("Tolerates", Cell(f"{tolerated(status)} ({quorum})")),
        ("Safe to stop", _safe_to_stop(status)),
        *_cautions(status),
        ("Seen by", Cell(f"{status.node} ({status.role})")),
        ("Cluster", Cell(status.cluster_id)),
    ]
    if not status.members or status.removed:  # this node cannot know these answers
        del answers[1:4]
    if grace_ms := status.grace_ms:
        delay = f"up to {formats.duration(grace_ms)} slower than usual"
        answers.append(("Failover", Cell(f"{delay}, after a restart or a change of voters")))
    if wait_ms := status.restore_wait_ms:
        left = formats.duration(wait_ms)
        answers.append(("Restore", Cell(f"services and leases wait for another {left}", "strong")))
    answers += [("Stopped", Cell(stopped(unit), "strong")) for unit in status.stopped_units]
    return table.fields(answers, width, paint)


def tolerated(status: ClusterStatus) -> str:
    count = status.failures_tolerated
    return f"{count or 'no'} more failure{'' if count == 1 else 's'}"


def _safe_to_stop(status: ClusterStatus) -> Cell:
    if not status.writable:
        return Cell("-")
    needed = status.must_not_stop
    if not needed:
        return Cell("any one node")
    others = [member.name for member in status.members if member.name not in needed]
    free = f"only {' or '.join(others)}" if others else "no node"
    if lost := _subjects(status, "data-deleted"):
        why = f"data files were deleted on {', '.join(lost)}"
    elif status.failures_tolerated and set(needed) <= set(_subjects(status, "next-start-fails")):
        why = f"{', '.join(needed)} would not start again"
    else:
        why = f"a quorum needs {', '.join(needed)}"
    return Cell(f"{free}: {why}", "strong")


def _subjects(status: ClusterStatus, code: str) -> list[str]:
    return [finding.subject for finding in status.findings if finding.code == code]


def _cautions(status: ClusterStatus) -> list[tuple[str, Cell]]:
    """Return a line about the services and disks that need a host which the quorum could spare."""
    at_risk = []
    for finding in status.findings:
        kind = kind_of(finding.code)
        is_workload = kind.subject in {Subject.UNIT, Subject.DISK}
        if is_workload and kind.blocks is Blocks.INVOLVED_HOSTS:
            at_risk.append(finding.subject)
    if not at_risk:
        return []
    names = ", ".join(dict.fromkeys(at_risk))
    text = (
        f"that covers only the quorum: {names} may not fail over; run `raftctl doctor` before you"
        " stop a host"
    )
    return [("Caution", Cell(text, "bad"))]


def _members(status: ClusterStatus, width: int, paint: Paint) -> list[str]:
    members = status.members
    if not members:
        return []
    names = [Cell(member.name) for member in members]
    following = _FOLLOWING, [_following(member, status) for member in members]
    log = _LOG, [_log(member) for member in members]
    process = _PROCESS, [_process(member) for member in members]
    one_table = [_joined(names, following, log, process)]
    two_tables = [_joined(names, following), _joined(names, log, process)]
    three_tables = [_joined(names, following), _joined(names, log), _joined(names, process)]

    room = 80 if width == UNLIMITED else width  # scripts count the columns of these tables
    chosen = two_tables  # if no layout fits
    for layout in (one_table, two_tables, three_tables):
        if all(table.fits(heads, rows, room) for heads, rows in layout):
            chosen = layout
            break

    lines = []
    for heads, rows in chosen:
        lines += ["", *table.render(heads, rows, width, paint)]
    return lines


def _joined(names: Sequence[Cell], *parts: _Table) -> _Table:
    """Join the columns of all parts into one table, with the member names in the first column."""
    heads = [_MEMBER]
    rows = [[name] for name in names]
    for part_heads, part_rows in parts:
        heads.extend(part_heads)
        for row, cells in zip(rows, part_rows, strict=True):
            row.extend(cells)
    return heads, rows


def _following(member: MemberStatus, status: ClusterStatus) -> Row:
    return [
        role(member),
        contact(member, status.node),
        Cell(_number(member.term), "bad" if member.term not in {None, status.term} else ""),
        Cell(_number(member.match_index)),
        Cell(_number(member.behind), "strong" if member.behind else ""),
    ]


def _log(member: MemberStatus) -> Row:
    first, last = member.first_index, member.last_index
    return [
        Cell("-" if first is None or last is None else formats.span(first, last)),
        Cell(_number(member.applied_index)),
        Cell(_number(member.snapshot_index or None)),
    ]


def _process(member: MemberStatus) -> Row:
    disk, uptime = member.disk_used_bytes, member.uptime_ms
    return [
        Cell("-" if disk is None else formats.size(disk)),
        Cell("-" if uptime is None else formats.duration(uptime)),
        Cell(member.version or "-"),
    ]


def _number(value: int | None) -> str:
    return "-" if value is None else str(value)


def _problems(status: ClusterStatus, width: int, paint: Paint) -> list[str]:
    problems = [
        (clean(each.subject), Cell(mark(each) + each.cause, look(each)))
        for each in sorted(status.findings, key=lambda finding: finding.muted)
        if not findings.is_about_writing(each)  # already shown in the first line
    ]
    if not problems:
        return []
    return ["", paint("Problems", "strong"), *table.fields(problems, width, paint)]
