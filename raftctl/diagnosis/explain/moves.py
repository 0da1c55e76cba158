"""Reconstructs where elected units ran and why they moved, from the history of their keys."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import NamedTuple

from raftctl.diagnosis.explain.history import KeyChange, history
from raftctl.diagnosis.explain.outage import LEASE_EXPIRED, Outage
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import services
from raftd.workloads.keys import SERVICES, UNITS
from raftd.workloads.status import QueueStatus

_ALL = 1 << 62
SILENT = f"it {LEASE_EXPIRED}"
SEARCHED = 1000
"""The maximum number of changes to a unit's lock or reports that are searched."""
_RECORDED_MS = 5000
"""An agent may record a start this long after it has published that the set runs."""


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


def moves(connection: NodeConnection, unit: str = "") -> list[Move]:
    """Return the moves of one unit or of all units, oldest first. Raises Failure."""
    found: dict[int, Move] = {}
    last: dict[str, Move] = {}
    for event in reversed(list(history(connection, SERVICES + unit, prefix=not unit))):
        name = event.key.removeprefix(SERVICES)
        before = last.pop(name, None)
        record = services.decode(services.Move(), event.text)
        if not record.node and not record.before:
            continue
        time_ms, revision = event.time_ms, event.revision
        down_ms, since = None, before.revision if before else 0
        if before is not None and before.node is None and record.node:
            found.pop(before.revision, None)
            down_ms, since = max(0, time_ms - before.time_ms), before.since
        node, previous = record.node or None, record.before or None
        move = Move(name, node, previous, record.reason, time_ms, down_ms, since, revision)
        found[revision] = last[name] = move
    return list(found.values())


def lock_changes(connection: NodeConnection, unit: str) -> list[KeyChange]:
    """Return the latest changes to a unit's lock, newest first."""
    return list(islice(history(connection, f"{UNITS}{unit}/", prefix=True), SEARCHED))


def outage_of(move: Move, outages: Sequence[Outage]) -> Outage | None:
    """Return the outage that the move began or ended, if the history still has it."""
    for outage in reversed(outages):
        if outage.start_ms <= move.time_ms:
            is_over = outage.end_ms is not None and outage.end_ms + _RECORDED_MS < move.time_ms
            return None if is_over else outage
    return None


def outage_after(move: Move | None, outages: Sequence[Outage]) -> Outage | None:
    """Return the last outage if it began after the move had completed.

    No move is recorded if a set returns to a host that could not record its stop."""
    if move is None or move.node is None or not outages:
        return None
    return outages[-1] if outages[-1].start_ms > move.time_ms else None


def cause_of(move: Move, changes: Iterable[KeyChange], outages: Sequence[Outage]) -> str:
    """Return the recorded reason for a move, or else what its `lock_changes` show."""
    if move.reason != services.UNRECORDED:
        return move.reason
    outage = outage_of(move, outages)
    if outage is not None and outage.code is None:
        return move.reason  # The lease was revoked, or the set had stopped before it expired.
    is_silent = has_expired(changes, move.previous or "", move.since, move.revision)
    return SILENT if is_silent else move.reason


def has_expired(changes: Iterable[KeyChange], node: str, since: int, until: int = _ALL) -> bool:
    """Return whether the lease with which `node` last ran the unit expired between two revisions.
    False means that it did not, or that its `lock_changes` cannot show it."""
    ends: dict[str, KeyChange] = {}
    for event in changes:
        if event.revision > until:
            continue
        if event.is_deletion:
            ends[event.key] = event
        elif event.node == node and QueueStatus.of(event.text).is_running:
            end = ends.get(event.key)
            return end is not None and end.revision > since and is_expiry(end, node)
    return False


def is_expiry(deletion: KeyChange, owner: str) -> bool:
    """Return whether a key of the node `owner` is known to have been deleted by a lease's expiry.

    An agent revokes its lease through its own node, whereas the leader expires leases. The two
    cannot be told apart if `owner` is the leader. A restore deletes keys in the name of no node."""
    return bool(deletion.lease) and deletion.node not in {owner, ""}


def lease_of(event: KeyChange) -> str:
    """Return the part of the name that an agent's queue key and report key have in common."""
    return event.key.rpartition("/")[2].removesuffix(".json")
