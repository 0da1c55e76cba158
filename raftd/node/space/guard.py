"""`SpaceGuard.screen` admits, delays or refuses commands before they are proposed.

The leader decides, so that it does not matter at which node a put arrives. A leader of 0.6.0 does
not decide, so each follower then decides for its own clients. A follower finds that out by asking
the leader once in each term.

While there is ample room, a batch costs one addition, and the leader asks the voters once a second.
An idle cluster sends no messages for this.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence

import trio

from raftd.node.core import Core
from raftd.node.peers.peers import PeerRefused, Peers
from raftd.node.space.gauge import Gauge
from raftd.node.space.ledger import UNLIMITED, Ledger, Level
from raftd.node.space.puts import MAX_COST_PER_BYTE, Tier, demand_of
from raftd.raft.state import LEADER
from raftd.scheduler.future import Future
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ReportRequest, ReportResponse, Room

log = logging.getLogger("raftd.node")

INTERVAL_S = 1.0
"""Seconds between two measurements, unless writes use up the room sooner."""
MIN_INTERVAL_S = 0.05
TIMEOUT_S = 1.0
MAX_AGE_S = 5.0
"""For this long, a voter's last measurement stands in for the responses that it misses."""
REFUSAL = (
    "database space exceeded: no majority of the voters has room for this write beyond the reserve"
    " for deleting keys; delete keys or free disk space (see `raftctl doctor`)"
)


class Unmeasured(Exception):
    """Earlier writes may have used up the room. Screen the commands again after MIN_INTERVAL_S."""


class SpaceGuard:
    def __init__(self, core: Core, peers: Peers, gauge: Gauge) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._gauge = gauge
        self.is_enabled = gauge.has_meter
        """Whether to call `run`. Otherwise all room is unknown, and every put is admitted."""
        self._term = -1
        """The term to which the ledger and all fields below belong."""
        self.ledger = Ledger()
        self._levels = [Level(UNLIMITED, UNLIMITED)] * len(Tier)
        self._ample_until = 0
        """While the ledger's sum stays below this, commands need not be decoded."""
        self._resume_above = 0
        """The room that ordinary puts need. After a refusal it is more than what was left, so that
        puts do not alternate between success and failure."""
        self._leader_decides: bool | None = None
        """None on the leader, and on a follower until the leader has responded."""
        self._heard_at: dict[str, float] = {}
        self._asking: set[str] = set()
        self._hurry = trio.Event()
        self._logged_refusal = False

    @property
    def decides(self) -> bool:
        """Whether this node decides about puts."""
        is_current = self._term == self._state.current_term
        return is_current and (self._state.role is LEADER or self._leader_decides is False)

    @property
    def is_refusing(self) -> bool:
        """Whether this node refuses all ordinary puts."""
        return self.decides and self._levels[Tier.PUT].room_bytes <= self._resume_above

    @property
    def wants_trimming(self) -> bool:
        """Whether the history should give way to the current keys."""
        return self.is_refusing or (
            self.decides and self.ledger.is_tight(self._state.configuration)
        )

    # ---- commands

    def screen(self, payloads: Sequence[bytes]) -> tuple[int, ...]:
        """Return the positions of the commands to refuse, and charge for the others, which the
        caller then proposes. Raises Unmeasured."""
        if self._term != self._state.current_term:
            self._begin_term()
        ledger = self.ledger
        spent_bytes = ledger.spent_bytes + MAX_COST_PER_BYTE * sum(map(len, payloads))
        if spent_bytes < self._ample_until:
            ledger.spent_bytes = spent_bytes
            return ()
        return () if self._leader_decides else self._screen_each(payloads)

    def _screen_each(self, payloads: Sequence[bytes]) -> tuple[int, ...]:
        refused = []
        admitted_bytes = 0
        for position, payload in enumerate(payloads):
            demand = demand_of(payload)
            if demand is None:
                continue
            if demand.tier is Tier.PUT and self.is_refusing:
                refused.append(position)
                continue
            level = self._levels[demand.tier]
            left_bytes = level.room_bytes - admitted_bytes
            if demand.cost_bytes > left_bytes:
                refused.append(position)
                self._note_refusal(demand.tier, left_bytes)
                continue
            admitted_bytes += demand.cost_bytes
            if self.ledger.spent_bytes + admitted_bytes > level.limit_bytes:
                self._hurry.set()
                raise Unmeasured
        if admitted_bytes:
            self.ledger.spent_bytes += admitted_bytes
            self._hurry.set()
        return tuple(refused)

    def _note_refusal(self, tier: Tier, left_bytes: int) -> None:
        """Refuse all ordinary puts from now on, unless the refused one was merely very large."""
        margin_bytes = self.ledger.margin_bytes
        if tier is Tier.PUT and left_bytes < 2 * margin_bytes:
            self._resume_above = max(0, left_bytes) + margin_bytes // 8
            self._decide()

    def _begin_term(self) -> None:
        state = self._state
        self._term = state.current_term
        self.ledger = Ledger(state.log.last_index, MAX_COST_PER_BYTE * self._unmeasured_bytes())
        self._resume_above = 0
        self._leader_decides = None
        self._heard_at = {}
        for name in state.configuration.members:
            self.ledger.guess(name, self._gauge.room)
        self._decide()
        self._hurry.set()

    def _unmeasured_bytes(self) -> int:
        """Return the size of the entries since this node's last measurement."""
        room = self._gauge.room
        if room is None or room.applied_index >= self._state.log.last_index:
            return 0
        return self._state.log.bytes_above(room.applied_index)

    def _decide(self) -> None:
        """Update the limits from the ledger."""
        ledger = self.ledger
        self._levels = [ledger.level(self._state.configuration, tier) for tier in Tier]
        level = self._levels[Tier.PUT]
        self._ample_until = 0
        if level.room_bytes > self._resume_above:
            self._resume_above = 0
            # The other half lets writes continue while the voters measure again.
            self._ample_until = (ledger.spent_bytes + level.limit_bytes) // 2
        if self.is_refusing and not self._logged_refusal:
            log.warning("refusing clients' puts: no majority has disk space beyond the reserve")
        elif self._logged_refusal and not self.is_refusing and self.decides:
            log.info("accepting clients' puts again")
        self._logged_refusal = self.is_refusing

    # ---- measurements

    def handle_report(self) -> Future[ReportResponse]:
        """Respond to another node's request for this node's room."""
        return self._core.scheduler.in_task(self._respond)

    async def _respond(self) -> ReportResponse:
        return ReportResponse(b"", room=await self._gauge.measure())

    async def run(self) -> None:
        await self._gauge.measure()  # for the first guesses about the other voters
        measured_index = -1
        while True:
            last_index = self._state.log.last_index
            is_due = last_index != measured_index or self._is_tight_here or self.wants_trimming
            if is_due or self._hurry.is_set():
                self._hurry = trio.Event()
                measured_index = last_index
                self._start_round()
                await trio.sleep(MIN_INTERVAL_S)
            with trio.move_on_after(INTERVAL_S):
                await self._hurry.wait()

    @property
    def _is_tight_here(self) -> bool:
        room = self._gauge.room
        return room is not None and room.is_tight

    def _start_round(self) -> None:
        """Ask each voter in a task of its own, so that a silent one delays no decision."""
        state = self._state
        if self._term != state.current_term:
            self._begin_term()
        self.ledger.mark(state.log.last_index)
        names = [state.name]
        if self.decides:
            names += [name for name in state.peers if state.configuration.is_voter(name)]
        elif self._leader_decides is None and state.leader is not None:
            names.append(state.leader)
        for name in names:
            if name not in self._asking:
                self._asking.add(name)
                self._core.scheduler.in_task(self._ask, name)

    async def _ask(self, name: str) -> None:
        try:
            room = await self._room_of(name)
        except (Unreachable, PeerRefused):
            silence_s = trio.current_time() - self._heard_at.get(name, -math.inf)
            if silence_s > MAX_AGE_S:
                self.ledger.record(name, None)
        else:
            self._heard_at[name] = trio.current_time()
            self.ledger.record(name, room)
        self._asking.remove(name)
        self._decide()

    async def _room_of(self, name: str) -> Room | None:
        if name == self._state.name:
            return await self._gauge.measure()
        response = await self._peers.call(name, ReportRequest(room=True), TIMEOUT_S)
        if not isinstance(response, ReportResponse):
            return None
        if name == self._state.leader and self._leader_decides is None:
            # 0.6.0 ignores the question, and sends its ordinary report.
            self._leader_decides = not response.report
            self._hurry.set()
        return response.room
