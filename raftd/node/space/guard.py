"""`SpaceGuard.screen` admits, delays or refuses commands before they are proposed.

The leader decides, so that it does not matter at which node a put arrives.

While there is ample room, a batch costs one addition, and the leader asks the voters once a second.
An idle cluster sends no messages for this.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence

import trio

from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.reads import Reads
from raftd.node.space.gauge import Gauge
from raftd.node.space.ledger import UNLIMITED, Ledger, Level
from raftd.node.space.puts import MAX_COST_PER_BYTE, Demand, Tier, demand_of
from raftd.node.space.reserve import COPIES
from raftd.node.space.survey import TIMEOUT_S, Survey
from raftd.node.space.updates import Charges, Found, Shares, look_up
from raftd.raft.state import LEADER
from raftd.scheduler.future import Future
from raftd.wire.client_messages import ReportRequest, ReportResponse

log = logging.getLogger("raftd.node")

INTERVAL_S = 1.0
"""Seconds between two measurements, unless writes use up the room sooner."""
MIN_INTERVAL_S = 0.05
REFUSAL = (
    "database space exceeded: too few working voters have room for this write beyond the reserve"
    " for deleting keys; run `raftctl doctor` for the cause and the remedy"
)


class Unmeasured(Exception):
    """Earlier writes may have used up the room. Screen the commands again after MIN_INTERVAL_S."""


class LookingUp(Exception):
    """Some puts are admitted only if their keys exist. Screen the same commands again with the
    result of `found`."""

    def __init__(self, found: Future[Found]) -> None:
        super().__init__()
        self.found = found


class SpaceGuard:
    def __init__(self, core: Core, peers: Peers, reads: Reads, gauge: Gauge) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._reads = reads
        self._gauge = gauge
        self.is_enabled = gauge.has_meter
        """Whether to call `run`. Otherwise all room is unknown, and every put is admitted."""
        self._term = -1
        """The term to which the ledger and all fields below belong."""
        self.ledger = Ledger()
        self._survey = Survey(core, peers, gauge, self.ledger, self._decide)
        self._shares = Shares()
        self._levels = [Level(UNLIMITED, UNLIMITED, UNLIMITED)] * len(Tier)
        self._ample_until = UNLIMITED
        """While the ledger's sum stays below this, commands need not be decoded."""
        self._resume_above = 0
        """The room that ordinary puts need. After a refusal it is more than what was left, so that
        puts do not alternate between success and failure."""
        self._held_bytes = 0
        self._held_until = -math.inf
        """The cost of the largest batch that was delayed, and until when it may be repeated."""
        self._hurry = trio.Event()
        self._logged_refusal = False
        self._leader_accepted_puts = False
        """Whether the last leader, which may be this node, accepted puts in its last round."""

    @property
    def decides(self) -> bool:
        """Whether this node decides about puts."""
        return self._state.role is LEADER and self._term == self._state.current_term

    @property
    def is_refusing(self) -> bool:
        """Whether this node refuses ordinary puts."""
        return self.decides and self._levels[Tier.PUT].room_bytes <= self._resume_above

    @property
    def is_short(self) -> bool:
        """Whether this node refuses ordinary puts, or may soon do so."""
        return self.is_refusing or (
            self.decides and self.ledger.is_tight(self._state.configuration)
        )

    def lacking(self) -> list[str]:
        """Return the voters for whose sake puts are refused."""
        return self.ledger.lacking(self._state.configuration, self._resume_above)

    def excess_bytes(self, since_index: int = 0) -> int:
        """Return by how much the store must shrink to give ordinary puts clearly more room.
        Measurements that lack the entry `since_index` ask for nothing."""
        room_bytes = self._levels[Tier.PUT].room_bytes
        return self.ledger.excess_bytes(self._state.configuration, room_bytes, since_index)

    @property
    def overdraft_bytes(self) -> int:
        """By how much the store must shrink to restore the room for updates, leased keys and locks.
        It is 0 until half of the room for updates is used."""
        full_bytes = self.ledger.margin_bytes // 4
        room_bytes = self._levels[Tier.UPDATE].room_bytes
        return (full_bytes - room_bytes) // COPIES if room_bytes < full_bytes // 2 else 0

    # ---- commands

    def is_ample_for(self, payload_bytes: int) -> bool:
        """Return whether commands of this size are admitted without a look at them."""
        if self._term != self._state.current_term:
            self._begin_term()
        return self.ledger.spent_bytes + MAX_COST_PER_BYTE * payload_bytes < self._ample_until

    def screen(self, payloads: Sequence[bytes], found: Found | None = None) -> tuple[int, ...]:
        """Return the positions of the commands to refuse, and charge for the others, which the
        caller then proposes. Raises Unmeasured, and LookingUp unless `found` is given."""
        if self._term != self._state.current_term:
            self._begin_term()
        ledger = self.ledger
        spent_bytes = ledger.spent_bytes + MAX_COST_PER_BYTE * sum(map(len, payloads))
        if spent_bytes < self._ample_until:
            ledger.spent_bytes = spent_bytes
            return ()
        return self._screen_each([demand_of(payload) for payload in payloads], found)

    def _screen_each(
        self, demands: Sequence[Demand | None], found: Found | None
    ) -> tuple[int, ...]:
        refused = []
        admitted_bytes = 0
        is_over_limit = False
        charges = Charges()
        for position, demand in enumerate(demands):
            if demand is None:
                continue
            tier = demand.tier
            cost_bytes: int | None = demand.cost_bytes
            if not self._fits(demand, admitted_bytes):
                tier, cost_bytes = Tier.UPDATE, None
                if demand.unleased:
                    if found is None:
                        raise LookingUp(self._look_up(demands))
                    free_bytes = self._levels[tier].room_bytes - admitted_bytes
                    now = trio.current_time()
                    cost_bytes = self._shares.admit(demand, found, free_bytes, charges, now)
            if cost_bytes is None:
                refused.append(position)
                continue
            admitted_bytes += cost_bytes
            if self.ledger.spent_bytes + admitted_bytes > self._levels[tier].limit_bytes:
                is_over_limit = True
        if is_over_limit:
            self._hold(admitted_bytes)
            raise Unmeasured
        self._charge(admitted_bytes, charges)
        return tuple(refused)

    def _fits(self, demand: Demand, admitted_bytes: int) -> bool:
        """Return whether the demand's own tier has room for it after `admitted_bytes`."""
        if demand.tier is Tier.PUT and self.is_refusing:
            return False
        left_bytes = self._levels[demand.tier].room_bytes - admitted_bytes
        if demand.cost_bytes > left_bytes:
            self._note_refusal(demand.tier, left_bytes)
            return False
        return True

    def _look_up(self, demands: Sequence[Demand | None]) -> Future[Found]:
        keys = {put.key for demand in demands if demand is not None for put in demand.unleased}
        return self._core.scheduler.in_task(look_up, self._reads, sorted(keys))

    def _hold(self, cost_bytes: int) -> None:
        """Ask the voters soon, and for a credit that covers a delayed batch."""
        if cost_bytes >= self._waiting_bytes:
            self._held_bytes = cost_bytes
            self._held_until = trio.current_time() + TIMEOUT_S
        self._hurry.set()

    @property
    def _waiting_bytes(self) -> int:
        return self._held_bytes if trio.current_time() < self._held_until else 0

    def _charge(self, cost_bytes: int, charges: Charges) -> None:
        if cost_bytes:
            self.ledger.spent_bytes += cost_bytes
            self._shares.charge(charges)
            self._hurry.set()
        if cost_bytes >= self._held_bytes:
            self._held_bytes = 0

    def _note_refusal(self, tier: Tier, left_bytes: int) -> None:
        """Refuse all ordinary puts from now on, unless the refused one was merely very large."""
        margin_bytes = self.ledger.margin_bytes
        if tier is Tier.PUT and left_bytes < 2 * margin_bytes:
            self._resume_above = max(0, left_bytes) + margin_bytes // 8
            self._decide()

    def _begin_term(self) -> None:
        state = self._state
        self._term = state.current_term
        if not self.is_enabled:
            return
        self.ledger = Ledger(state.log.last_index, MAX_COST_PER_BYTE * self._unmeasured_bytes())
        self._survey = Survey(self._core, self._peers, self._gauge, self.ledger, self._decide)
        self._resume_above = 0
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
            self._ample_until = (ledger.spent_bytes + level.common_limit_bytes) // 2
        if self.is_refusing and not self._logged_refusal:
            log.warning("refusing clients' puts: %s", self.describe_shortage())
        elif self._logged_refusal and not self.is_refusing and self.decides:
            log.info("accepting clients' puts again")
        self._logged_refusal = self.is_refusing

    def describe_shortage(self) -> str:
        """Say which voters lack room, and which others cannot take their place."""
        lacking = self.lacking()
        verb = "has" if len(lacking) == 1 else "have"
        causes = [f"{', '.join(lacking)} {verb} too little disk space beyond the reserve"]
        for name, absence in self.ledger.absences(self._state.configuration).items():
            causes.append(f"{name} {absence}")
        return ", and ".join(causes)

    # ---- measurements

    def handle_report(self, request: ReportRequest) -> Future[ReportResponse]:
        """Respond to another node's request for this node's room."""
        if request.puts_index:
            self._gauge.puts_index = max(self._gauge.puts_index, request.puts_index)
            self._leader_accepted_puts = request.accepts_puts
        return self._core.scheduler.in_task(self._survey.respond)

    async def run(self) -> None:
        await self._gauge.measure()  # for the first guesses about the other voters
        measured_index = -1
        while True:
            last_index = self._state.log.last_index
            is_due = last_index != measured_index or self._is_tight_here or self.is_short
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
        state = self._state
        if self._term != state.current_term:
            self._begin_term()
        self.ledger.mark(state.log.last_index)
        names = [state.name]
        if self.decides:
            is_settled = self.ledger.is_settled(state.configuration)
            # Puts may have entered the log since the last round, also under another leader.
            if self._leader_accepted_puts or (is_settled and not self.is_refusing):
                self._gauge.puts_index = state.log.last_index
            self._leader_accepted_puts = is_settled and not self.is_refusing
            names += [name for name in state.peers if state.configuration.is_voter(name)]
        request = ReportRequest(
            room=True,
            puts_index=self._gauge.puts_index if self.decides else 0,
            accepts_puts=self._leader_accepted_puts,
        )
        for name in names:
            self._survey.ask(name, request, self._waiting_bytes)
