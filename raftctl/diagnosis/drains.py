"""Reads who has drained a node, and why (raftd.workloads.drain_notes)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from raftd.client import calls
from raftd.client.values import Event
from raftd.ha.base import formats
from raftd.ha.cluster import conditional
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import event_pages
from raftd.workloads import drain_notes
from raftd.workloads.drain_notes import DRAIN_NOTES, DrainNote
from raftd.workloads.keys import DRAINED


class Drain(NamedTuple):
    """A period in which `node` was drained for one purpose."""

    node: str
    revision: int
    """The first revision that can belong to the drain."""
    time_ms: int
    by: str = ""
    """Who has drained the node, as in "root@node1". It is empty if the drain has no note."""
    note: DrainNote = DrainNote()
    end: Event | None = None
    """The undrain, or the note that has replaced this one."""

    @property
    def details(self) -> str:
        """Who has drained the node and why, as text that follows the word "drained"."""
        if not self.by:
            return ""
        return f" by {self.by}: {self.note.reason}" if self.note.reason else f" by {self.by}"

    def in_words(self, verb: str) -> str:
        """Describe the drain in a sentence about the node. `verb` is "is" or "was"."""
        if self.note.for_reboot:
            return f"{self.node} {verb} taken out of service for a rolling reboot by {self.by}"
        return f"{self.node} {verb} drained{self.details}"

    def as_json(self) -> dict[str, Any]:
        return {
            "by": self.by,
            "time_ms": self.time_ms,
            "reboot": self.note.for_reboot,
            "reason": self.note.reason or None,
        }


def current(connection: NodeConnection, node: str) -> Drain | None:
    """Return the node's drain if it has a note, and otherwise None. Raises Failure."""
    event = conditional.last_change(connection, f"{DRAIN_NOTES}{node}", stale=True)
    if event is None:
        return None
    item = connection.do(calls.get(f"{DRAINED}{node}", None, stale=True))
    drain = _noted(node, event)
    return drain if item is not None and item.created == drain.note.drain else None


def history(connection: NodeConnection) -> list[Drain]:
    """Return the drains of all nodes, oldest first. Raises Failure."""
    events: list[Event] = []
    for prefix in (DRAINED, DRAIN_NOTES):
        for page in event_pages(connection, prefix, prefix=True, stale=True):
            events += page
    return _replay(sorted(events, key=lambda event: event.revision))


def _replay(events: Iterable[Event]) -> list[Drain]:
    ended: list[Drain] = []
    ongoing: dict[str, Drain] = {}
    created: dict[str, int] = {}
    for event in events:
        is_note = event.key.startswith(DRAIN_NOTES)
        node = event.key.removeprefix(DRAIN_NOTES if is_note else DRAINED)
        drain = ongoing.get(node)
        unnoted = Drain(node, event.revision, event.time_ms or 0)
        if not is_note and event.value is not None:
            created[node] = event.created
            ongoing.setdefault(node, unnoted)
        elif drain is None:
            continue
        elif not is_note:
            ended.append(ongoing.pop(node)._replace(end=event))
        elif event.value is None and drain.by:  # The node was undrained without a quorum.
            ended.append(drain._replace(end=event))
            ongoing[node] = unnoted
        elif (noted := _noted(node, event)).note.drain == created[node]:
            if 0 < noted.note.began < drain.revision and not drain.by:
                noted = noted._replace(revision=noted.note.began + 1, time_ms=drain.time_ms)
            else:  # The node was already drained when this command began.
                ended.append(drain._replace(end=event))
            ongoing[node] = noted
    return sorted([*ended, *ongoing.values()], key=lambda drain: drain.revision)


def _noted(node: str, event: Event) -> Drain:
    note = drain_notes.decode(event.value or b"")
    by = formats.who(event.uid, event.node, event.client, note.sudo_user)
    return Drain(node, event.revision, event.time_ms or 0, by, note)
