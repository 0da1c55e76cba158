"""`Survey` asks the voters for their room, judges whether each helps to commit, and records both.

There is one survey for each term, like its ledger.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

import trio

from raftd.node.core import Core
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.node.space.gauge import Gauge
from raftd.node.space.ledger import Absence, Ledger
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReportRequest, ReportResponse

TIMEOUT_S = 1.0
MAX_LAG_S = 2.0
"""A voter that needs longer to save an entry does not help to commit."""


class _Due(NamedTuple):
    """A voter must have saved the entry `last_index` by `time`."""

    last_index: int
    time: float


class Survey:
    """Calls `on_change` after each change of the ledger."""

    def __init__(
        self, core: Core, peers: Peers, gauge: Gauge, ledger: Ledger, on_change: Callable[[], None]
    ) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._gauge = gauge
        self._ledger = ledger
        self._on_change = on_change
        self._asking: set[str] = set()
        self._due: dict[str, _Due] = {}

    def ask(self, name: str, request: ReportRequest, held_bytes: int) -> None:
        """Ask a voter in a task of its own, so that a silent one delays no decision. `held_bytes`
        is the cost of the largest batch that waits for the responses."""
        if name not in self._asking:
            self._asking.add(name)
            self._core.scheduler.in_task(self._ask, name, request, held_bytes)

    async def respond(self) -> ReportResponse:
        """Measure this node's room for a survey. The report is empty: a follower of 0.7.0 concludes
        from this that its leader checks the space."""
        room = await self._gauge.measure()
        health = self._core.health
        is_failing = health.problem is not None or health.wrong_state is not None
        return ReportResponse(b"", room=room, is_failing=is_failing)

    async def _ask(self, name: str, request: ReportRequest, held_bytes: int) -> None:
        if name == self._state.name:
            self._record(name, await self.respond(), held_bytes)
        else:
            await self._ask_peer(name, request, held_bytes)
        self._asking.remove(name)
        self._on_change()

    async def _ask_peer(self, name: str, request: ReportRequest, held_bytes: int) -> None:
        asked_at = trio.current_time()
        try:
            response = await self._peers.call(name, request, TIMEOUT_S)
        except (Unreachable, PeerRefused):
            progress = self._state.progress.get(name)
            if progress is None or progress.last_contact <= asked_at or not progress.answers:
                self._ledger.record_silence(name)
                return
            # The voter still responds to entries, so its last measurement stands in.
            response = ReportResponse(b"", room=self._ledger.room_of(name))
        else:
            if not isinstance(response, ReportResponse):
                response = ReportResponse(b"")
        self._record(name, response, held_bytes)

    def _record(self, name: str, response: ReportResponse, held_bytes: int) -> None:
        saved_index = self._saved_index(name)
        absence = Absence.BEHIND if self._is_behind(name, saved_index) else None
        if response.is_failing:
            absence = Absence.FAILING
        self._ledger.record(name, response.room, saved_index, held_bytes, absence)

    def _saved_index(self, name: str) -> int:
        """Return the last entry that a voter has saved. Only a leader knows that of others."""
        if name == self._state.name:
            return self._state.persisted_index
        progress = self._state.progress.get(name)
        return self._state.log.last_index if progress is None else progress.match_index

    def _is_behind(self, name: str, saved_index: int) -> bool:
        now = trio.current_time()
        due = self._due.get(name, _Due(0, math.inf))
        if saved_index < due.last_index:
            return now > due.time
        self._due[name] = _Due(self._state.log.last_index, now + MAX_LAG_S)
        return False
