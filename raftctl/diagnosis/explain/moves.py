"""Reconstructs where elected units ran and why they moved, from the history of their keys."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from raftctl.diagnosis.explain.history import KeyChange, history
from raftctl.diagnosis.explain.outage import LEASE_EXPIRED, Outage
from raftctl.diagnosis.explain.stays import Stay, stays
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import services
from raftd.workloads.keys import SERVICES, UNITS
from raftd.workloads.run_notes import LAPSED, RUN_NOTES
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
    stop_revision: int = 0
    """The revision that recorded the stop on `previous`. It is never later than `revision`."""
    target: str = ""
    has_lapsed: bool = False
    """`previous` has noted that it could not renew its lease."""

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
    """Return the moves of one unit or of all units, each unit's oldest first. Raises Failure."""
    changes: dict[str, list[KeyChange]] = {}
    for prefix in (SERVICES, RUN_NOTES):
        for change in history(connection, prefix + unit, prefix=not unit):
            changes.setdefault(change.key.removeprefix(prefix), []).append(change)
    found: list[Move] = []
    for name, of_unit in changes.items():
        for setup in stays(sorted(of_unit, key=lambda change: change.revision)):
            found += _between(name, setup)
    return found


def _between(unit: str, known: Sequence[Stay]) -> Iterator[Move]:
    """Yield the move to each stay, and the stop of the last one."""
    last = None
    for stay in known:
        if stay.revision:
            yield _move_to(unit, stay, last)
        last = stay
    if last is not None and last.stop is not None:
        record, time_ms, revision = last.stop
        move = Move(unit, None, last.node, record.reason, time_ms, None, last.revision, revision)
        yield move._replace(stop_revision=revision, target=record.target)


def _move_to(unit: str, stay: Stay, last: Stay | None) -> Move:
    if last is None:
        record = stay.record or services.Move(stay.node, reason=services.FIRST_START)
    elif last.stop is not None:
        record = last.stop.record.completed_by(stay.node)
    elif last.record is not None and stay.record is not None:
        record = stay.record
    else:
        record = services.Move(stay.node, last.node, services.UNRECORDED)
    stop = last.stop if last else None
    return Move(
        unit,
        stay.node,
        previous=record.before or None,
        reason=record.reason,
        time_ms=stay.time_ms,
        down_ms=max(0, stay.time_ms - stop.time_ms) if stop else None,
        since=last.revision if last else 0,
        revision=stay.revision,
        stop_revision=min(stop.revision, stay.revision) if stop else stay.revision,
        target=record.target,
        has_lapsed=last is not None and last.has_lapsed,
    )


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
    """Return what the `lock_changes` show about a move without a recorded reason. Commands call
    `MoveCauses.describe`, which also considers the other evidence."""
    outage = outage_of(move, outages)
    # With such an outage, the lease was revoked, or the set had stopped before it expired.
    is_ruled_out = outage and outage.code is None and outage.previous == move.previous
    if not is_ruled_out and has_expired(changes, move.previous or "", move.since, move.revision):
        return SILENT
    return LAPSED if move.has_lapsed else move.reason


def has_expired(changes: Iterable[KeyChange], node: str, since: int, until: int = _ALL) -> bool:
    """Return whether the lease with which `node` last ran the unit expired between two revisions.
    False means that it did not, or that its `lock_changes` cannot show it."""
    ends: dict[str, KeyChange] = {}
    for event in changes:
        if event.revision > until:
            continue
        if event.is_deletion:
            ends[event.key] = event
        # A host whose check has never passed keeps the status that it had at its start.
        elif event.node == node and (event.revision < since or _says_running(event)):
            end = ends.get(event.key)
            return end is not None and end.revision > since and is_expiry(end, node)
    return False


def _says_running(change: KeyChange) -> bool:
    return QueueStatus.of(change.text).is_running


def is_expiry(deletion: KeyChange, owner: str) -> bool:
    """Return whether a key of the node `owner` is known to have been deleted by a lease's expiry.

    An agent revokes its lease through its own node, whereas the leader expires leases. The two
    cannot be told apart if `owner` is the leader. A restore deletes keys in the name of no node."""
    return bool(deletion.lease) and deletion.node not in {owner, ""}


def lease_of(event: KeyChange) -> str:
    """Return the part of the name that an agent's queue key and report key have in common."""
    return event.key.rpartition("/")[2].removesuffix(".json")
