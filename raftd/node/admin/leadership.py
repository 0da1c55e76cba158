"""Decides which node should lead, by priorities and drained nodes.

Elections do not depend on priorities, so they stay quick and safe. From time to time the leader
asks the voters for their status. It hands over to one with a higher priority that has all entries
and has been running for a while. A node that is drained or has priority 0 does not stand for
election, and hands over at once. A drained node stays so, also after a restart, until it is
undrained.
"""

from __future__ import annotations

import logging

import msgspec
import trio

from raftd.errors import CallFailed, NoQuorum, NoSuchMember, Refused
from raftd.node.admin import transfers
from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.asking import ask, at_leader, attempt
from raftd.raft.state import Role
from raftd.scheduler.promise import Promise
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
"""The leader compares priorities after so many of the longest election timeouts. A node with a
higher priority must have been running for as long."""


class Leadership:
    def __init__(self, core: Core, peers: Peers) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._period = PERIOD * core.settings.raft.election_timeout[1]
        self.drain_changed = trio.lowlevel.ParkingLot()
        """Wakes tasks when this node was drained or undrained."""

    # ---- handing over

    async def transfer(self, target: str | None, *, timeout: float) -> str:
        """Hand leadership to `target`, or to the best voter. Returns the new leader's name.

        Raises NoSuchMember, Refused, NoQuorum, OutcomeUnknown."""
        if target is not None and target not in self._state.configuration.members:
            raise NoSuchMember(f"there is no member {target}")
        request = TransferRequest(target, int(timeout * 1000))
        response = await at_leader(
            self._core, self._peers, request, self.handle_transfer, TransferResponse, timeout
        )
        return response.leader

    def handle_transfer(self, request: TransferRequest) -> Promise[TransferResponse]:
        """Handle a request to transfer leadership, on the leader."""
        return attempt(self._core, self._transfer, request)

    async def _transfer(self, request: TransferRequest) -> TransferResponse:
        timeout, target = request.timeout_ms / 1000, request.target
        reports = await self._ask_voters(min(ASK_TIMEOUT, timeout / 2))
        report = reports.get(target or "")
        if report is not None and report.drained:
            raise Refused(
                f"{target} is drained: first let it lead again with `raftctl undrain {target}`"
            )
        if report is not None and report.priority == 0:
            raise Refused(
                f"{target} has priority 0, so it never leads; raise `priority` in its configuration"
            )
        return TransferResponse(await transfers.hand_over(self._core, target, timeout))

    async def run(self) -> None:
        """While this node leads, look for a better leader."""
        while True:
            await trio.sleep(self._period)
            if not self._may_hand_over:
                continue
            reports = await self._ask_voters(ASK_TIMEOUT)
            better = [
                (_rank(report), report.last_index, name)
                for name, report in reports.items()
                if _rank(report) > self._core.health.rank
                and report.uptime_ms >= self._period * 1000
            ]
            if better and self._may_hand_over:
                await self._hand_over_to(max(better)[2])

    @property
    def _may_hand_over(self) -> bool:
        return self._state.role is Role.LEADER and self._state.transfer is None

    async def _hand_over_to(self, name: str) -> None:
        own = self._state.name
        log.info("%s has a higher priority than %s: handing leadership over", name, own)
        try:
            await transfers.hand_over(
                self._core, name, self._core.settings.raft.election_timeout[1], "priority"
            )
        except CallFailed as error:
            log.info("%s remains the leader: %s", own, error)

    async def _ask_voters(self, timeout: float) -> dict[str, NodeReport]:
        """Return the reports of the voters that answer in time, and give the algorithm their
        ranks."""
        state = self._state
        voters = [peer for peer in state.peers if state.configuration.is_voter(peer)]
        reports = await poll(self._peers, voters, timeout)
        self._core.raft.rank({name: _rank(report) for name, report in reports.items()})
        return reports

    # ---- drained nodes

    async def drain(self, name: str | None, *, drained: bool, force: bool, timeout: float) -> str:
        """Keep a member, by default this node, from leading, or let it lead again. Returns its
        name. Raises NoSuchMember, Refused, OutcomeUnknown."""
        name = name or self._state.name
        request = DrainRequest(drained, force, int(timeout * 1000))
        if name == self._state.name:
            await self.handle_drain(request)
        elif name in self._state.configuration.members:
            try:
                await ask(self._peers, name, request, DrainResponse, timeout)
            except NoQuorum as error:  # it cannot be reached, but the others may have a quorum
                raise Refused(f"{name} does not answer: repeat this when it is back") from error
        else:
            raise NoSuchMember(f"there is no member {name}")
        return name

    def handle_drain(self, request: DrainRequest) -> Promise[DrainResponse]:
        """Handle a request to drain or undrain this node."""
        return attempt(self._core, self._drain, request)

    async def _drain(self, request: DrainRequest) -> DrainResponse:
        disk, name = self._core.disk, self._state.name
        drained, timeout = request.drained, request.timeout_ms / 1000
        if drained == disk.standing.drained:
            return DrainResponse()
        reports = await self._ask_voters(min(ASK_TIMEOUT, timeout / 2)) if drained else {}
        if drained and not request.force and not any(map(_rank, reports.values())):
            raise Refused(f"no other voter can lead now: without {name} there would be no leader")
        standing = msgspec.structs.replace(disk.standing, drained=drained)
        try:
            await self._core.scheduler.in_thread(disk.note_standing, standing)
        except DiskFull as error:
            raise Refused(f"cannot save this: {error}") from error
        log.info("%s is %s", name, "drained" if drained else "no longer drained")
        self._core.health.update()
        self.drain_changed.unpark_all()
        if drained:
            await transfers.handed_over(self._core, timeout)
        return DrainResponse()


def _rank(report: NodeReport) -> int:
    return 0 if report.drained or report.problem is not None else report.priority
