"""Fetches and describes the members' recorded events. See io.raftd.Node.varlink for the fields."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import asdict

from raftd.ha.base.formats import duration
from raftd.ha.cluster import node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.reports import MemberEvents, RecordedEvent

_TIMEOUT_MS = 2000
_STARTS = {
    "first": " with a new data directory",
    "killed": " after its previous process exited uncleanly",
    "host-reset": " after an unclean shutdown of its host",
    "unclean": " after an unclean shutdown",
}
_END_NO_TERM = {"committed", "disk-problem", "disk-recovered", "clone"}
"""The kinds of event that do not end a node's participation in a term."""
_DISKS = {"disk-full": "is full", "disk-slow": "is stalled on a write"}


class MemberEvent(RecordedEvent, frozen=True, kw_only=True):
    node: str
    """The member that recorded the event."""


class Records:
    """The events of all members.

    `events` lists them by node, oldest first. `missing` has the reason for each member whose events
    could not be fetched."""

    def __init__(self, records: Iterable[MemberEvents]) -> None:
        self.events: dict[str, list[MemberEvent]] = {}
        self.missing: dict[str, str] = {}
        self._by_term: dict[int, list[MemberEvent]] = {}
        for record in records:
            node = record.node
            if record.missing:
                self.missing[node] = record.missing
                continue
            self.events[node] = [MemberEvent(node=node, **asdict(event)) for event in record.events]
        for event in self:
            self._by_term.setdefault(event.term, []).append(event)

    def __iter__(self) -> Iterator[MemberEvent]:
        for events in self.events.values():
            yield from events

    def find(self, term: int, *kinds: str, node: str | None = None) -> list[MemberEvent]:
        found = self._by_term.get(term, ())
        return [each for each in found if each.kind in kinds and node in {None, each.node}]

    def after(self, event: MemberEvent) -> list[MemberEvent]:
        """Return the events that the same node recorded after `event`."""
        own = self.events[event.node]
        return own[own.index(event) + 1 :]

    def ending(self, node: str, term: int) -> MemberEvent | None:
        """Return the event with which `node` finally stopped leading or following in `term`."""
        found, follows = None, False
        for each in self._by_term.get(term, ()):
            if each.node != node:
                continue
            if each.kind in {"leader", "leader-found"}:
                found, follows = None, True
            elif follows and each.kind not in _END_NO_TERM:
                found, follows = each, False
        return found


def fetch(connection: NodeConnection) -> Records:
    """Fetch the events of all members through the local node. Raises Failure."""
    timeout_ms = _TIMEOUT_MS if connection.timeout is None else connection.timeout_ms
    return Records(connection.do(node_calls.events(timeout_ms)))


def message(event: MemberEvent) -> str | None:
    """Describe an event that concerns the node itself. Return None for the steps of an election."""
    node, long = event.node, duration(event.duration_ms)
    trouble = _DISKS.get(event.reason, "rejects writes")
    if event.reason == "disk-slow" and event.paused_ms:
        return f"{node} was frozen for {duration(event.paused_ms)} during a write"
    return {
        "started": f"raftd started on {node}{_STARTS.get(event.reason, '')}",
        "stopping": f"raftd on {node} received a stop request",
        "failed": f"raftd on {node} exited with an error: {event.text}",
        "clone": f"{node} saw {event.text} while another instance of that member was running",
        "repaired": f"{node} repaired corrupt data ({event.text})",
        "trimmed": f"{node} began to trim the key history for lack of disk space ({event.text})",
        "disk-problem": f"the disk of {node} ({event.text}) {trouble}",
        "disk-recovered": f"the disk of {node} accepts writes again, after {long}",
        "leader-found": f"{node} regained contact with the leader {event.leader} after {long}",
    }.get(event.kind)
