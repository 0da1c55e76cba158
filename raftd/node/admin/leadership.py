"""Chooses the preferred leader from priorities and drained nodes, and transfers leadership to it.

Elections do not depend on priorities, so they stay quick and safe. The leader periodically polls
the voters for their status. It transfers leadership to a voter with a higher priority that has
caught up and has been running for a while. A node that is drained or has priority 0 campaigns only
as a last resort, and transfers leadership as soon as an eligible voter has caught up. A node stays
drained, even across restarts, until it is undrained.

A degraded leader also transfers leadership: if it cannot apply entries, or if the others respond to
its requests but cannot send their own. Its heartbeats would keep them from electing another leader.
degradation.py replaces a leader that is slow, and priorities never move leadership to a slow node.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable
from typing import Literal

import msgspec
import trio

from raftd.errors import CallFailed, NoQuorum, NoSuchMember, Refused
from raftd.node.admin import speeds, transfers
from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport
from raftd.node.core import Core
from raftd.node.lag import Lag
from raftd.node.peers.peers import Peers
from raftd.node.requests.leases import Leases
from raftd.node.requests.peer_calls import ask, at_leader, attempt
from raftd.raft import quorum
from raftd.raft.state import Role
from raftd.scheduler.future import Future
from raftd.storage.disk import DiskFull
from raftd.wire.client_messages import (
    DrainRequest,
    DrainResponse,
    TransferRequest,
    TransferResponse,
)

log = logging.getLogger("raftd.node")

ASK_TIMEOUT = 0.5
"""Seconds that the voters have to report their status before leadership goes to the best."""
PERIOD = 10
"""The leader compares priorities after this many of the longest election timeouts. A node with a
higher priority must have been running for as long."""
SILENCE = 3
"""A member cannot reach its leader if it has sent no request for this many of the longest election
timeouts. raftd.node.peers.contacts sends at least one per timeout."""

Reason = Literal["priority", "stuck", "unreachable"]
_REASONS: dict[Reason, str] = {
    "priority": "{other} has a higher effective priority than {own}",
    "stuck": "{own} cannot apply its entries, but {other} can",
    "unreachable": "a majority responds to {own} but cannot connect to it",
}


class Leadership:
    def __init__(self, core: Core, peers: Peers, lag: Lag, leases: Leases) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._lag = lag
        self._leases = leases
        self._back_off = self._timeout = core.settings.raft.election_timeout[1]
        self._period = PERIOD * self._timeout
        self._not_before = -math.inf
        """After a transfer has failed, the next one waits until then."""
        self._term, self._leads_since = 0, 0.0
        """The last term in which this node was the leader, and when that began."""
        self._pause = trio.CancelScope()
        """Cancel this to run the next check immediately."""
        self.drain_changed = trio.lowlevel.ParkingLot()
        """Wakes tasks when this node was drained or undrained."""
        self.undrains = 0
        """How often this process has undrained the node."""

    # ---- leadership transfers

    async def transfer(self, target: str | None, *, timeout: float) -> str:
        """Transfer leadership to `target`, or to the best voter. Returns the new leader's name.

        Raises NoSuchMember, Refused, NoQuorum, OutcomeUnknown."""
        if target is not None and target not in self._state.configuration.members:
            raise NoSuchMember(f"there is no member {target}")
        request = TransferRequest(target, int(timeout * 1000))
        response = await at_leader(
            self._core, self._peers, request, self.handle_transfer, TransferResponse, timeout
        )
        return response.leader

    def handle_transfer(self, request: TransferRequest) -> Future[TransferResponse]:
        """Handle a request to transfer leadership, on the leader."""
        return attempt(self._core, self._transfer, request)

    async def _transfer(self, request: TransferRequest) -> TransferResponse:
        timeout, target = request.timeout_ms / 1000, request.target
        reports = await self._ask_voters(min(ASK_TIMEOUT, timeout / 2))
        report = reports.get(target or "")
        if report is not None and report.drained:
            raise Refused(f"{target} is drained; run `raftctl undrain {target}` first")
        if report is not None and report.priority == 0 and (report.is_suspect or report.data_lost):
            raise Refused(
                f"{target} has had corrupt or deleted files, so it becomes the leader only as a"
                " last resort; run `raftctl doctor`"
            )
        if report is not None and report.priority == 0 and not report.failures:
            raise Refused(
                f"{target} has priority 0, so it becomes the leader only as a last resort; raise"
                " `priority` in its configuration file"
            )
        return TransferResponse(await transfers.transfer(self._core, target, timeout))

    async def run(self) -> None:
        """Look for a better leader whenever this node is the leader."""
        core, state = self._core, self._state
        compare_at = trio.current_time() + self._period
        while True:
            committed = state.commit_index
            with trio.move_on_after(self._interval) as self._pause:
                await core.roles_changed.park()
            if not self._may_transfer:
                continue
            now = trio.current_time()
            if self._term != state.current_term:
                self._term, self._leads_since = state.current_term, now
                compare_at = now + self._period
                if core.raft.transfer_term == self._term - 1:  # this node was chosen on purpose
                    core.health.backoff.end()
                    core.health.update()
            is_due = now >= compare_at
            if is_due:
                compare_at = now + self._period
            reason = self._transfer_reason() if now >= self._not_before else None
            if reason or is_due:
                await self._rebalance(reason, max(committed, state.term_start_index))

    @property
    def _interval(self) -> float:
        """Seconds until the next check."""
        if self._state.role is not Role.LEADER:
            return math.inf
        settings = self._core.settings.raft
        return self._timeout if self._core.health.rank else settings.heartbeat_interval

    @property
    def _may_transfer(self) -> bool:
        return self._state.role is Role.LEADER and self._state.transfer is None

    def _transfer_reason(self) -> Reason | None:
        state = self._state
        if self._lag.is_stuck and self._core.health.log_problem is None:
            return "stuck"
        has_led_long = trio.current_time() - self._leads_since > SILENCE * self._timeout
        cut_off = {name for name, each in state.progress.items() if each.answers} - self._callers()
        if has_led_long and quorum.has_majority(state.configuration, cut_off.__contains__):
            return "unreachable"
        return "priority" if self._core.health.rank == 0 else None

    def _callers(self) -> set[str]:
        """Return the members whose requests arrive here."""
        oldest = trio.current_time() - SILENCE * self._timeout
        return {name for name, time in self._peers.called.items() if time >= oldest}

    async def _rebalance(self, reason: Reason | None, committed: int) -> None:
        """Transfer leadership to the best voter that has applied the entry `committed`, if that
        voter is a better leader than this node."""
        state, own_rank = self._state, self._core.health.rank
        matching = [
            name
            for name, progress in state.progress.items()
            if progress.answers and progress.match_index >= committed
        ]
        reports = await self._ask_voters(ASK_TIMEOUT, matching if reason else state.peers)
        able = reports.keys() if reason == "unreachable" else self._callers()
        ranked = [
            (report.rank, report.last_index, name)
            for name, report in reports.items()
            if name in able and report.problem is None and report.applied_index >= committed
        ]
        if reason in {None, "priority"}:
            ranked = [each for each in ranked if each[0] > own_rank]
        if reason is None:
            if self._leases.restore_wait_ms():
                return  # a new leader would start the wait again
            ranked = [each for each in ranked if reports[each[2]].uptime_ms >= self._period * 1000]
        if ranked and reason in {None, "priority"}:
            quick = await self._fast_enough(reports)
            ranked = [each for each in ranked if each[2] in quick]
            if not ranked:
                self._pause_longer()
        if reason == "priority" and self._core.health.rank > own_rank:
            return  # This node was undrained, or has recovered, during the measurement.
        if ranked and self._may_transfer:
            await self._transfer_to(max(ranked)[2], reason or "priority")

    async def _fast_enough(self, voters: Iterable[str]) -> set[str]:
        """Return those of `voters` that would commit about as quickly as this leader."""
        found = await speeds.measure(self._core, self._peers, voters)
        own = found.commit_time(self._state.name)
        limit = max(speeds.noticeable(self._core.settings.raft), speeds.FACTOR * own)
        return {name for name in found.reports if found.commit_time(name) <= limit}

    async def _transfer_to(self, name: str, reason: Reason) -> None:
        """Transfer leadership. That briefly blocks writes, so each failure doubles the delay before
        the next attempt."""
        own = self._state.name
        log.info("transferring leadership: %s", _REASONS[reason].format(own=own, other=name))
        try:
            await transfers.transfer(self._core, name, self._timeout, reason)
        except CallFailed as error:
            log.info("%s could not transfer leadership: %s", own, error)
            self._pause_longer()
        else:
            self._back_off = self._timeout

    def _pause_longer(self) -> None:
        self._not_before = trio.current_time() + self._back_off
        self._back_off = min(2 * self._back_off, self._period)

    async def _ask_voters(
        self, timeout: float, among: Iterable[str] | None = None
    ) -> dict[str, NodeReport]:
        """Return the reports of the voters that respond in time, and give the algorithm their
        ranks."""
        state = self._state
        voters = filter(state.configuration.is_voter, state.peers if among is None else among)
        reports = await poll(self._peers, voters, timeout)
        self._core.raft.rank({name: report.rank for name, report in reports.items()})
        return reports

    # ---- drained nodes

    async def drain(self, name: str | None, *, drained: bool, force: bool, timeout: float) -> str:
        """Drain or undrain a member, by default this node, and return its name.

        Raises NoSuchMember, Refused, OutcomeUnknown."""
        name = name or self._state.name
        request = DrainRequest(drained, force, int(timeout * 1000))
        if name == self._state.name:
            await self.handle_drain(request)
        elif name in self._state.configuration.members:
            try:
                await ask(self._peers, name, request, DrainResponse, timeout)
            except NoQuorum as error:  # it cannot be reached, but the others may have a quorum
                raise Refused(f"{name} does not respond; try again when it is back") from error
        else:
            raise NoSuchMember(f"there is no member {name}")
        return name

    def handle_drain(self, request: DrainRequest) -> Future[DrainResponse]:
        """Handle a request to drain or undrain this node."""
        return attempt(self._core, self._drain, request)

    async def _drain(self, request: DrainRequest) -> DrainResponse:
        disk, name = self._core.disk, self._state.name
        drained, timeout = request.drained, request.timeout_ms / 1000
        if drained == disk.standing.drained:
            return DrainResponse()
        reports = await self._ask_voters(min(ASK_TIMEOUT, timeout / 2)) if drained else {}
        has_successor = any(report.rank for report in reports.values())
        # Repeated network outages can make all voters back off. They still win elections.
        has_later_successor = any(report.only_backs_off for report in reports.values())
        if drained and not request.force and not (has_successor or has_later_successor):
            raise Refused(
                f"no other voter can become the leader now, so {name} would have to be the leader"
                " even while drained"
            )
        standing = msgspec.structs.replace(disk.standing, drained=drained)
        try:
            await self._core.scheduler.in_thread(disk.note_standing, standing)
        except DiskFull as error:
            raise Refused(f"cannot save the drain state: {error}") from error
        log.info("%s is %s", name, "drained" if drained else "no longer drained")
        if not drained:
            self.undrains += 1
        self._core.health.update()
        self.drain_changed.unpark_all()
        self._not_before = -math.inf
        self._pause.cancel()
        if has_successor:
            await transfers.wait_for_successor(self._core, timeout)
        return DrainResponse()
