"""Reconstructs where elected units ran and why they moved, from the history of their keys.

All reads are stale, so they work without a quorum.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from raftd.ha.cluster import encoding
from raftd.ha.cluster.keys import history_pages
from raftd.ha.cluster.session import Session
from raftd.workloads import services
from raftd.workloads.keys import SERVICES, UNITS
from raftd.workloads.services import Candidate

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Event

_ALL = 1 << 62
SEARCHED = 1000
"""The maximum number of changes to a unit's lock or reports that are searched."""


class Move(NamedTuple):
    """A move of `unit` from `previous` to `node`. Either may be None.

    `down_ms` is the time from the recorded stop to the start. `since` is the revision of the
    previous start, and `revision` is the revision of this move."""

    unit: str
    node: str | None
    previous: str | None
    reason: str
    time_ms: int
    down_ms: int | None
    since: int
    revision: int

    @property
    def lacks_a_stop(self) -> bool:
        """Whether two starts are recorded without a stop between them."""
        return bool(self.node and self.since) and self.down_ms is None

    @property
    def way(self) -> str:
        if self.node is None:
            return f"stopped on {self.previous}"
        if self.previous in {None, self.node}:
            return f"{'restarted' if self.previous else 'started'} on {self.node}"
        return f"moved from {self.previous} to {self.node}"


def moves(session: Session, unit: str = "") -> list[Move]:
    """Return the moves of one unit or of all units, oldest first. Raises Failure."""
    found: dict[int, Move] = {}
    last: dict[str, Move] = {}
    for event in reversed(list(history(session, SERVICES + unit, prefix=not unit))):
        name = text(event["key"]).removeprefix(SERVICES)
        before = last.pop(name, None)
        record = services.decode(services.Move(), text(event.get("value")))
        if not record.node and not record.before:
            continue
        time_ms, revision = event["time_ms"], event["revision"]
        down_ms, since = None, before.revision if before else 0
        if before is not None and before.node is None and record.node:
            found.pop(before.revision, None)
            down_ms, since = max(0, time_ms - before.time_ms), before.since
        node, previous = record.node or None, record.before or None
        move = Move(name, node, previous, record.reason, time_ms, down_ms, since, revision)
        found[revision] = last[name] = move
    return list(found.values())


def failures(session: Session, unit: str, since: int) -> dict[str, str]:
    """Return the last failure that each host reported after the revision `since`."""
    found: dict[str, str] = {}
    for event in islice(history(session, f"{UNITS}{unit}/", prefix=True), SEARCHED):
        if event["revision"] <= since:
            break
        state = text(event.get("value"))
        if state and Candidate(event["node"], 0, state, 0).has_failed:
            found.setdefault(event["node"], state)
    return found


def history(session: Session, key: str, *, prefix: bool) -> Iterator[Event]:
    parameters = {"key": encoding.wire(key.encode()), "prefix": prefix, "stale": True}
    for page in history_pages(session, parameters, _ALL):
        yield from page


def text(data: str | None) -> str:
    return encoding.from_wire(data or "").decode(errors="replace")
