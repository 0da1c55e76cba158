"""`MoveCauses`: decides the cause of a move for every command that shows one."""

from __future__ import annotations

from functools import cached_property
from itertools import islice

from raftctl.diagnosis import drains
from raftctl.diagnosis.drains import Drain
from raftctl.diagnosis.explain import moves, outages
from raftctl.diagnosis.explain.history import KeyChange, history
from raftctl.diagnosis.explain.moves import Move
from raftctl.diagnosis.explain.outage import Outage
from raftctl.diagnosis.explain.resets import Reset, first_reported
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import agents
from raftd.workloads.keys import AGENTS
from raftd.workloads.services import AGENT_STOPPED, UNRECORDED, WAS_DRAINED, WAS_MOVED

RESET = "the watchdog reset the host, because a fenced set had not stopped in time"
ROLLING_REBOOT = "its host was taken out of service for a rolling reboot"
REBOOTED = f"{AGENT_STOPPED}, and its host then rebooted"


class MoveCauses:
    """The evidence about one unit, which is read only if a move needs it."""

    def __init__(self, connection: NodeConnection, unit: str) -> None:
        self._connection = connection
        self._unit = unit

    def describe(self, move: Move) -> str:
        """Return why the set left `move.previous`. Raises Failure."""
        if move.reason == UNRECORDED:
            return self._unrecorded_cause(move)
        if move.reason not in {WAS_DRAINED, WAS_MOVED, AGENT_STOPPED}:
            return move.reason
        drain = self._drain_of(move)
        if drain is not None and drain.note.for_reboot:
            return f"{ROLLING_REBOOT} by {drain.by}"
        if move.reason == AGENT_STOPPED:
            return REBOOTED if self._has_rebooted(move) else AGENT_STOPPED
        return move.reason if drain is None else WAS_DRAINED + drain.details

    def _unrecorded_cause(self, move: Move) -> str:
        for reset in first_reported(self._reports, move.since):
            if _has_caused(reset, move):
                return RESET
        return moves.cause_of(move, self.locks, self._outages)

    def _drain_of(self, move: Move) -> Drain | None:
        """Return the drain during which the set was stopped, if there was one."""
        for drain in reversed(self._drains):
            if drain.node != move.previous or drain.revision > move.stop_revision:
                continue
            # A slow stop can outlast the drain that has caused it.
            limit = move.since if move.reason == WAS_DRAINED else move.stop_revision
            return drain if drain.end is None or drain.end.revision > limit else None
        return None

    def _has_rebooted(self, move: Move) -> bool:
        """Return whether the next agent on the previous host has reported another boot ID."""
        next_boot = ""
        for change, report in self._reports:
            if change.node != move.previous or not report.boot:
                continue
            if change.revision <= move.stop_revision:
                return next_boot not in {"", report.boot}
            next_boot = report.boot
        return False

    @cached_property
    def locks(self) -> list[KeyChange]:
        """The latest changes to the unit's lock, newest first."""
        return moves.lock_changes(self._connection, self._unit)

    @cached_property
    def _reports(self) -> list[tuple[KeyChange, agents.Report]]:
        changes = history(self._connection, f"{AGENTS}{self._unit}/", prefix=True)
        return [(each, agents.decode(each.text)) for each in islice(changes, moves.SEARCHED)]

    @cached_property
    def _outages(self) -> list[Outage]:
        return outages.outages(self._connection, self._unit, is_elected=True)

    @cached_property
    def _drains(self) -> list[Drain]:
        return drains.history(self._connection)


def _has_caused(reset: Reset, move: Move) -> bool:
    return reset.node == move.previous and reset.time_ms <= move.time_ms
