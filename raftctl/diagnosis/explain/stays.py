"""Lists the hosts that have run a set, from the records of its moves and the agents' notes.

A note can arrive long after the next host has started the set, so notes are placed by their times.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from raftctl.diagnosis.explain.history import KeyChange
from raftd.workloads import run_notes, services
from raftd.workloads.keys import SERVICES


class Stop(NamedTuple):
    record: services.Move
    time_ms: int
    revision: int


@dataclass
class Stay:
    """One period in which the set was on `node`. Restarts without a recorded stop are included."""

    node: str
    time_ms: int
    revision: int
    """The revision of the start, or 0 if the history no longer has it."""
    record: services.Move | None = None
    """The record of the start. There is none until the health check has passed."""
    stop: Stop | None = None
    has_lapsed: bool = False
    """The agent has noted that it stopped the set because it could not renew its lease."""


def stays(changes: Iterable[KeyChange]) -> list[list[Stay]]:
    """Return the stays of one set, with a list for each time that the unit was set up. `changes`
    are those of its keys under SERVICES and RUN_NOTES. Everything is oldest first."""
    setups: list[list[Stay]] = [[]]
    for change in changes:
        if not change.key.startswith(SERVICES):
            if not change.is_deletion:
                _apply_note(setups[-1], change)
            continue
        record = services.decode(services.Move(), change.text)
        if record.node:
            _apply_start(setups[-1], record, change)
        elif record.before:
            _apply_stop(setups[-1], record, change)
        else:
            setups.append([])
    return setups


def _apply_start(known: list[Stay], record: services.Move, change: KeyChange) -> None:
    if known:
        last = known[-1]
        if last.node == record.node and last.record is None and last.stop is None:
            known.pop()  # The start that a note has announced is now complete.
    known.append(Stay(record.node, change.time_ms, change.revision, record))


def _apply_stop(known: list[Stay], record: services.Move, change: KeyChange) -> None:
    if not known:
        known.append(Stay(record.before, change.time_ms, revision=0))
    elif known[-1].node != record.before:  # The host could not record its start.
        known.append(Stay(record.before, change.time_ms, change.revision))
    known[-1].stop = Stop(record, change.time_ms, change.revision)


def _apply_note(known: list[Stay], change: KeyChange) -> None:
    note = run_notes.decode(change.text)
    stay = _find_or_insert(known, change, change.time_ms - note.start_age_ms)
    stay.has_lapsed = note.reason == run_notes.LAPSED
    if note.reason and not stay.has_lapsed and stay.stop is None:
        record = services.Move("", stay.node, note.reason)
        stay.stop = Stop(record, change.time_ms - note.stop_age_ms, change.revision)


def _find_or_insert(known: list[Stay], note: KeyChange, start_ms: int) -> Stay:
    """Return the stay that includes the run which the note's writer began at `start_ms`."""
    position = len(known)
    revision = note.revision
    for stay in reversed(known):
        if stay.node == note.node and (stay.stop is None or stay.stop.time_ms > start_ms):
            return stay
        if stay.time_ms <= start_ms:
            break
        position -= 1
        revision = stay.revision
    known.insert(position, Stay(note.node, start_ms, revision))
    return known[position]
