"""`Survey`: which hosts run units, and which would run them next, for commands of raftctl."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from raftctl.elect.candidates import (
    DRAINED,
    HELD,
    HELD_SILENT,
    MOVES,
    PART,
    STUCK,
    Candidate,
    by_unit,
    choose,
)
from raftctl.keys import below
from raftctl.session import Session
from raftd.client.protocol import LEASES

T = TypeVar("T")

POLL_S = 0.2


class Survey:
    """`units` has the candidates for each unit, and the first one has its lock. `moves` has the
    nodes that an administrator wants for units. `drained` has the nodes that should run none."""

    def __init__(self, session: Session) -> None:
        """Raises Failure."""
        self.moves = below(session, MOVES)
        self.drained = set(below(session, DRAINED))
        self.units = units(session)

    def runs(self, unit: str) -> Candidate | None:
        return next(iter(self.units.get(unit, ())), None)

    def next(self, unit: str) -> Candidate | None:
        """Who gets the unit when the one that has it now stops it."""
        return choose(self.units[unit][1:], self.moves.get(unit), self.drained)

    def has_standby(self, unit: str) -> bool:
        return any(not each.has_failed for each in self.units[unit][1:])

    def is_held(self, unit: str) -> bool:
        return any(each.state.startswith(HELD) for each in self.units.get(unit, ())[:1])

    def stays(self, unit: str) -> bool:
        """True if the host that has the unit keeps it."""
        if self.units[unit][0].state.startswith((HELD, STUCK, PART)):
            return True
        chosen = choose(self.units[unit], self.moves.get(unit), self.drained)
        return chosen == self.units[unit][0]


def units(session: Session, *, stale: bool = False) -> dict[str, list[Candidate]]:
    parameters = {"stale": stale, "timeout_ms": session.timeout_ms}
    found = by_unit(session.call(f"{LEASES}.Locks", parameters)["claims"])
    return {
        unit: _merge_hold(candidates)
        for unit, candidates in found.items()
        if not all(each.state.startswith(PART) for each in candidates)
    }


def _merge_hold(candidates: list[Candidate]) -> list[Candidate]:
    """A host with a hold has two keys in the queue. That of its agent knows more."""
    hold = next((each for each in candidates if each.state == HELD_SILENT), None)
    if hold is None or hold.node != candidates[0].node:
        return candidates
    own = [each for each in candidates if each.node == hold.node and each is not hold]
    if own:
        hold = hold._replace(state=own[0].state if own[0].state.startswith(HELD) else HELD)
    return [hold, *(each for each in candidates if each.node != hold.node)]


def why_needed(session: Session, node: str) -> str | None:
    """Why the host of `node` should not reboot: one of its units is held, or has no working
    standby. Raises Failure."""
    found = Survey(session)
    for unit, (holder, *_) in sorted(found.units.items()):
        if holder.node != node:
            continue
        if found.is_held(unit):
            return f"{unit} is held on {node}: `raftctl units resume {unit}` ends that"
        if holder.works and not found.has_standby(unit):
            return f"{unit} has no working standby: `raftctl units` says why"
    return None


def until(session: Session, look: Callable[[Survey], T | None]) -> T:
    """Make a new survey again and again, until `look` returns something for it."""
    while (found := look(Survey(session))) is None:
        time.sleep(POLL_S)
    return found
