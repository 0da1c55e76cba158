"""Determines why a leader's term ended.

A cause is reported only if a node has recorded it. Silence alone proves nothing: a killed, a frozen
and a partitioned leader look the same to the other members.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from raftctl.diagnosis.drains import Drain
from raftctl.diagnosis.explain.records import MemberEvent, Records
from raftd.ha.base.formats import duration


class Cause(NamedTuple):
    """Why a term ended.

    `code` is stable across releases. `nodes` are the nodes responsible. `unknown` describes what
    cannot be determined from the records."""

    code: str
    nodes: tuple[str, ...]
    text: str
    remedy: str = ""
    unknown: str = ""


_PUBLISHED_MS = 5000
"""A leader may publish its drain this long after it has transferred leadership."""
_PLANNED = {
    "transfer": "transferred leadership on request (raftctl leader transfer)",
    "stopped": "was stopped or restarted cleanly",
    "drained": "was drained (raftctl drain, or raftctl reboot)",
    "priority": "transferred leadership to a member with a higher effective priority",
    "removed": "was removed from the voters",
    "new-address": "transferred leadership because its address was changed",
}
_DEGRADED = {
    "wrong-state": "the state of {node} cannot be trusted: {text}",
    "stuck": "{node} could not apply its log entries, and transferred leadership",
    "unreachable": "the other members could not connect to {node}, so it transferred leadership",
    "no-progress": "{node} stepped down, because {text}",
    "slow": "{node} transferred leadership, because {text}",
}
MAY_BLOCK_WRITES = {*_DEGRADED, "disk-slow", "disk-full", "disk-failed", "handed-over"}
"""The causes with which a leader may have sent heartbeats for some time without serving writes."""


def cause_of(records: Records, leader: str, term: int) -> Cause:
    end = records.ending(leader, term)
    if end is not None and end.kind == "stepped-down":
        return _stepped_down(records, end)
    if end is not None and end.kind != "started":
        return _ended(end)
    gap = f"{leader} {records.missing.get(leader, 'has no record of it')}"
    remedy = f"on {leader}: {_journal(leader)}"
    if leader in records.missing:
        remedy += "; raftctl doctor; raftctl explain"
    if any(each.reason == "transfer" for each in records.find(term, "leader-lost")):
        return Cause(
            "handed-over", (leader,), f"{leader} transferred leadership", remedy, f"why: {gap}"
        )
    if end is not None:
        return _ended(end)
    if not records.find(term, "leader-lost"):
        return Cause("unknown", (), "not recorded", remedy, f"why the term ended: {gap}")
    unknown = "whether it was killed, frozen or partitioned: only its own events can show that"
    text = (
        f"the leader {leader} became unreachable, and"
        f" {records.missing.get(leader, 'has no record')}"
    )
    return Cause("silent", (leader,), text, remedy, unknown)


def with_drain(cause: Cause, time_ms: int, known: Iterable[Drain]) -> Cause:
    """Return the cause of a leader change at `time_ms`, with who has drained the leader and why."""
    if cause.code != "drained":
        return cause
    for drain in known:
        has_ended = drain.end is not None and (drain.end.time_ms or 0) < time_ms
        if drain.node in cause.nodes and not has_ended and drain.time_ms <= time_ms + _PUBLISHED_MS:
            return cause._replace(text=drain.in_words("was")) if drain.by else cause
    return cause


def _journal(node: str) -> str:
    return f"journalctl -u raftd@{node}"


def _ended(end: MemberEvent) -> Cause:
    """Return the cause for a process that exited. `end` is its last event, or its next start."""
    node = end.node
    remedy = f"on {node}: {_journal(node)}"
    if end.kind == "failed":
        return Cause("failed", (node,), f"raftd on {node} exited with an error: {end.text}", remedy)
    if end.kind == "stopping" or end.reason == "clean":
        return Cause("stopped", (node,), f"{node} {_PLANNED['stopped']}")
    if end.reason == "host-reset":
        text = f"raftd on {node} did not shut down cleanly, and its host has rebooted since"
        unknown = "whether the host lost power, crashed or was reset, or raftd was killed earlier"
        return Cause("host-reset", (node,), text, f"on {node}: journalctl -b -1 -e", unknown)
    text = f"raftd on {node} was killed or crashed"
    text += "; its host kept running" if end.reason == "killed" else ", or its host went down"
    unknown = "what killed it (a signal, the OOM killer, the watchdog), and whether it hung first"
    return Cause("killed", (node,), text, remedy, unknown)


def _stepped_down(records: Records, end: MemberEvent) -> Cause:
    node, reason = end.node, end.reason
    if reason in _PLANNED:
        return Cause(reason, (node,), f"{node} {_PLANNED[reason]}")
    if reason in _DEGRADED:
        text = _DEGRADED[reason].format(node=node, text=end.text)
        return Cause(reason, (node,), text, f"on {node}: raftctl doctor")
    if reason.startswith("disk"):
        return _disk(records, end)
    if end.paused_ms:
        return _frozen(end)
    if reason == "no-quorum" and end.silent:
        return _no_quorum(records, end)
    unknown = f"why: {node} recorded no fault. A node cannot detect that its machine was suspended"
    return Cause("unknown", (), f"{node} was replaced", f"on {node}: {_journal(node)}", unknown)


def _frozen(end: MemberEvent) -> Cause:
    node = end.node
    return Cause(
        "frozen",
        (node,),
        f"raftd on {node} was frozen: it did not run for at least {duration(end.paused_ms)}",
        f"on {node}: journalctl -k; head /proc/pressure/*",
        "what blocked it (SIGSTOP, a paused machine, swapping, CPU starvation, blocking I/O)",
    )


def _disk(records: Records, end: MemberEvent) -> Cause:
    node = end.node
    problems = records.find(end.term, "disk-problem", node=node)
    began = next((each for each in reversed(problems) if end in records.after(each)), None)
    path = began.text if began else "its data directory"
    if end.reason == "disk-full":
        text = f"the disk of {node} was full ({path})"
        remedy = f"on {node}: free space for {path} (df -h; df -i), but do not delete raftd's files"
        return Cause(end.reason, (node,), text, remedy)
    remedy = f"on {node}: check the disk and what else uses it: iostat -x 1; journalctl -k"
    if end.reason != "disk-slow":
        return Cause("disk-failed", (node,), f"{node} could not write: {end.text}", remedy)
    later = records.after(began) if began else []
    over = next((each for each in later if each.kind in {"disk-recovered", "started"}), None)
    if end.paused_ms and over and 2 * end.paused_ms > over.duration_ms > 0:
        # A frozen process sees its disk as slow, but a slow disk can also block a process.
        return _frozen(end)._replace(unknown=f"what blocked it; a write to {path} was in progress")
    took = duration(over.duration_ms) if over and over.duration_ms else "over an election timeout"
    text = f"the disk of {node} was slow: one write to {path} took {took}"
    return Cause(end.reason, (node,), text, remedy)


def _no_quorum(records: Records, end: MemberEvent) -> Cause:
    """Return the cause for a leader that lost its quorum.

    A partition is reported only between nodes that both kept running and both lost contact."""
    leader = end.node
    ran, absent, faults = [], [], []
    for name in end.silent:
        own = records.ending(name, end.term)
        if own is None:
            absent.append(name)
        elif own.kind != "leader-lost":
            faults.append(_ended(own))
        elif own.reason == "refused":
            faults.append(Cause("no-quorum", (name,), f"messages were refused: {own.text}"))
        elif own.paused_ms:
            faults.append(_frozen(own))
        else:
            ran.append(name)
    parts = [each.text for each in faults]
    unknown = ""
    if absent:
        unknown = f"whether {', '.join(absent)} stopped or the network failed: neither is recorded"
    if ran:
        others = ", ".join(ran)
        text = f"network partition: {leader} lost contact with {others}, while all kept running"
        remedy = f"on {leader}, {others}: raftctl doctor; ip -s link; journalctl -k"
        unknown = unknown or "whether packets were lost in one direction or both: TCP needs both"
        return Cause("partition", (leader, *ran), "; ".join([text, *parts]), remedy, unknown)
    names = ", ".join(end.silent)
    text = f"{leader} kept running, but lost its quorum: no response from {names}"
    remedy = f"on {names}: raftctl doctor; raftctl explain"
    return Cause("no-quorum", tuple(end.silent), "; ".join([text, *parts]), remedy, unknown)
