"""Reconstructs the leader changes from the members' events, oldest first.

Events are joined by term, and each duration comes from one node's monotonic clock. A wrong clock
therefore affects only the displayed times.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftctl.diagnosis.explain.causes import Cause, cause_of
from raftctl.diagnosis.explain.records import MemberEvent, Records, message
from raftd.ha.base.formats import duration, moment


class LeaderChange(NamedTuple):
    """One leader change. `leader` is None if no responding node knows a successor of `previous`."""

    term: int | None
    leader: str | None
    time_ms: int
    previous: str | None
    previous_term: int | None
    cause: Cause
    no_writes_ms: int | None = None
    """How long the cluster could not write, or None if too few nodes measured it."""
    evidence: tuple[str, ...] = ()


def changes(records: Records) -> list[LeaderChange]:
    leaders = {each.previous_term: each.previous for each in records if each.previous}
    leaders |= {each.term: each.leader for each in records if each.leader}
    found, last = [], 0
    for term in sorted(leaders):
        if seen := records.find(term, "leader"):
            found.append(_change(records, seen, leaders.get(last), last))
        last = term
    if last and (end := _without_successor(records, leaders[last], last)):
        cause = cause_of(records, leaders[last], last)
        evidence = tuple(_evidence(records, last))
        if cause.code == "silent":
            text = f"no responding node receives heartbeats from the leader {leaders[last]}"
            unknown = f"whether it failed, or is still the leader while {end.node} is partitioned"
            cause = cause._replace(nodes=(), text=text, unknown=unknown)
        found.append(
            LeaderChange(None, None, end.time_ms, leaders[last], last, cause, None, evidence)
        )
    return found


def _change(
    records: Records, seen: list[MemberEvent], previous: str | None, last: int
) -> LeaderChange:
    # A node that was offline learns of a leader late, so prefer the leader's own timestamp.
    first = min(seen, key=lambda each: (each.node != each.leader, each.time_ms))
    term, leader = first.term, first.leader
    if previous is None:
        cause = Cause("unknown", (), "not recorded", unknown="the records begin with this term")
        if term == 1 or records.find(0, "started", node=leader):
            cause = Cause("first", (), "the cluster elected its first leader")
        return LeaderChange(term, leader, first.time_ms, None, None, cause)
    cause = cause_of(records, previous, last)
    if term > last + 1 and records.missing:
        gap = f"whether there was a leader between terms {last} and {term}"
        cause = cause._replace(unknown="; ".join(filter(None, (cause.unknown, gap))))
    # A node that was offline has measured its own absence, so use the shortest measurement.
    # A measurement from a single follower is not reliable.
    measured = {each.node: each.duration_ms for each in records.find(term, "committed")}
    is_known = (
        len(measured) > 1
        or leader in measured
        or (cause.code == "no-quorum" and previous in measured)
    )
    no_writes_ms = min(measured.values()) if is_known else None
    evidence = tuple(_evidence(records, last))
    return LeaderChange(term, leader, first.time_ms, previous, last, cause, no_writes_ms, evidence)


def _without_successor(records: Records, leader: str, term: int) -> MemberEvent | None:
    if leader in records.events:
        return records.ending(leader, term)
    followers = dict.fromkeys(each.node for each in records.find(term, "leader"))
    ends = [records.ending(node, term) for node in followers]
    return ends[0] if ends and all(ends) else None


def _evidence(records: Records, term: int) -> Iterator[str]:
    for node in sorted(records.events):
        end = records.ending(node, term)
        if end is None:
            continue
        long = duration(end.duration_ms)
        if text := message(end):
            yield f"{moment(end.time_ms)} {text}"
        elif end.reason.startswith("disk"):
            yield f"{node} stepped down; its own clients had to wait for its disk"
        elif end.reason == "no-quorum":
            yield f"{node} stepped down after {long} without a response from a majority"
        elif end.kind == "leader-lost" and end.reason != "transfer" and end.duration_ms:
            trouble = f" ({end.text})" if end.text else ""
            yield f"{node} received no heartbeat from {end.leader} for {long}{trouble}"
