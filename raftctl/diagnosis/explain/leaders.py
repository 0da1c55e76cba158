"""Reconstructs the leader changes from the members' events, oldest first.

Events are joined by term, and each duration comes from one node's monotonic clock. A wrong clock
therefore affects the displayed times, and can make a duration unknown, but never changes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftctl.diagnosis.explain.causes import Cause, cause_of
from raftctl.diagnosis.explain.records import MemberEvent, Records, message
from raftd.ha.base.formats import duration, moment

_PROMPT_MS = 5000
"""A node that learns of a leader later than this after the election was out of contact."""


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
    no_writes_ms = _no_writes_ms(records, first, previous, last)
    evidence = tuple(_evidence(records, last))
    return LeaderChange(term, leader, first.time_ms, previous, last, cause, no_writes_ms, evidence)


def _no_writes_ms(records: Records, elected: MemberEvent, previous: str, last: int) -> int | None:
    """Return the time between the leader of the term `last` and the first commit of its successor.

    A node that was out of contact has measured its own absence, and a node that has restarted has
    measured nothing. Return None unless the measurements cover both the start and the end."""
    measured = {event.node: event.duration_ms for event in records.find(elected.term, "committed")}
    saw_start = {previous}
    for event in records.find(last, "leader-lost"):
        if event.reason == "transfer":
            saw_start.add(event.node)
    saw_end = set()
    for event in records.find(elected.term, "leader"):
        if abs(event.time_ms - elected.time_ms) <= _PROMPT_MS:
            saw_end.add(event.node)
    has_start = len(measured) > 1 or not saw_start.isdisjoint(measured)
    has_end = not saw_end.isdisjoint(measured)
    if not (has_start and has_end):
        return None
    shortest_ms = min(measured.values())
    if _is_implausible(shortest_ms, records.ending(previous, last)):
        return None
    return shortest_ms


def _is_implausible(no_writes_ms: int, end: MemberEvent | None) -> bool:
    """Return whether the time is far shorter than the old leader has run without a quorum. A
    follower has then measured from a heartbeat that the network had delayed."""
    if end is None or end.reason != "no-quorum":
        return False
    return no_writes_ms < (end.duration_ms - end.paused_ms) / 2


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
