"""`Handovers`: lets a node that cannot write pass a set's lock on, using only outgoing calls.

Behind a firewall, or after a change of its IP address, a node still renews its direct leases, but
receives no log entries. Its own state is then outdated, so it sends two requests to other members:

* `find_standby` asks whether their hosts can take over. Each member responds only for its own host,
  and only after it has committed and applied a test write.
* `release` asks one member to release the lease's claim of the set's disks and to revoke the lease,
  after the set has stopped.

Mutual exclusion depends on neither response.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress

import trio

from raftd.errors import CallFailed, NoQuorum
from raftd.node.admin.poll import poll
from raftd.node.admin.reports import NodeReport
from raftd.node.admin.write_test import TEST_WRITE
from raftd.node.core import Core
from raftd.node.peers.peers import Peers
from raftd.node.requests.peer_calls import ask, attempt
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.scheduler.future import Future
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.queries import Claim, Claims
from raftd.wire.client_messages import Handover, HandoverResult, ReportRequest, ReportResponse
from raftd.workloads import services, set_records
from raftd.workloads.keys import DRAINED, HOLDS, SERVICES, UNITS, place_of
from raftd.workloads.status import QueueStatus

TIMEOUT_S = 2.0
"""The timeout of each read and write that this node makes for another member."""


class Handovers:
    """Sends the requests of this node's agents, and handles those of other members."""

    def __init__(self, core: Core, peers: Peers, reads: Reads, writes: Writes) -> None:
        self._core = core
        self._state = core.state
        self._peers = peers
        self._reads = reads
        self._writes = writes

    # ---- on the holder's node

    async def find_standby(
        self, unit: str, lease: int, *, allow_drained: bool, timeout: float
    ) -> str | None:
        """Return a member that confirms that it can take the unit over from the lease, or None."""
        request = Handover("ask", unit, lease, allow_drained=allow_drained)
        standby = None

        async def ask_member(name: str) -> None:
            nonlocal standby
            with suppress(CallFailed):
                if await self._send(name, request, timeout) == "yes":
                    standby = name
                    nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for name in self._state.peers:
                nursery.start_soon(ask_member, name)
        return standby

    async def release(self, unit: str, lease: int, reason: str, timeout: float) -> HandoverResult:
        """Ask another member to record `reason` and to revoke the lease. Raises CallFailed."""
        deadline = trio.current_time() + timeout
        reports = await poll(
            self._peers,
            self._state.peers,
            timeout / 2,
            is_enough=lambda arrived: bool(_able_to_release(arrived)),
        )
        members = _able_to_release(reports)
        if not members:
            raise NoQuorum("no other member can release the lock")
        left_s = max(0.0, deadline - trio.current_time())
        return await self._send(members[0], Handover("release", unit, lease, reason), left_s)

    async def _send(self, name: str, handover: Handover, timeout: float) -> HandoverResult:
        request = ReportRequest(handover=handover)
        response = await ask(self._peers, name, request, ReportResponse, timeout)
        return response.handover

    # ---- on the other members

    def handle(self, sender: str, request: Handover) -> Future[ReportResponse]:
        """Handle a request of the holder's node. Fails with CallFailed."""
        return attempt(self._core, self._respond, sender, request)

    async def _respond(self, sender: str, request: Handover) -> ReportResponse:
        result, queue = await self._evaluate(sender, request)
        if result != "held" and request.action == "release":
            await self._release_claim(sender, request)
        if result == "yes" and request.action == "release":
            await self._revoke(queue[0], request)
        elif result == "yes":
            # Reads succeed even while all disks hang, but the lock cannot move without a write.
            await self._write(TEST_WRITE)
            result, _ = await self._evaluate(sender, request)
        return ReportResponse(b"", handover=result)

    async def _evaluate(
        self, sender: str, request: Handover
    ) -> tuple[HandoverResult, Sequence[Claim]]:
        """Return whether the current state permits the request, and the queue for the lock."""
        if self._core.health.wrong_state is not None:
            return "no", ()
        queue = await self._queue(request.unit)
        if not queue or queue[0].lease != request.lease or queue[0].node != sender:
            return "no", queue
        if await self._exists(f"{HOLDS}{request.unit}"):
            return "held", queue
        if request.action == "ask" and not await self._is_eligible(queue[1:], request):
            return "no", queue
        return "yes", queue

    async def _is_eligible(self, standbys: Sequence[Claim], request: Handover) -> bool:
        name = self._state.name
        if not request.allow_drained and await self._exists(f"{DRAINED}{name}"):
            return False
        for standby in standbys:
            status = QueueStatus.of(standby.process.decode(errors="replace"))
            if standby.node == name and status is QueueStatus.WAITS and not standby.closed:
                return True
        return False

    async def _release_claim(self, sender: str, request: Handover) -> None:
        """Clear the hazards of the claim that the lease has made, even if the lease has expired."""
        if self._core.health.wrong_state is not None:
            return
        items = {key: await self._get(key) for key in set_records.keys_read(request.unit)}
        cluster_id = self._core.disk.identity.cluster_id.hex()
        record = set_records.load(request.unit, items.get, cluster_id)
        claim = record.claim
        if record.is_claim_unknown or (claim.node, claim.lease) != (sender, request.lease):
            return
        changes = record.released().changes(record)
        puts = [commands.Put(key.encode(), value.encode()) for key, value in changes.items()]
        unchanged = [
            commands.Compare(key.encode(), "modified", "=", revision)
            for key, revision in record.revisions.items()
        ]
        if puts:
            await self._write(commands.Txn(tuple(unchanged), tuple(puts)))

    async def _revoke(self, holder: Claim, request: Handover) -> None:
        """Record why the holder gives its set up, and revoke the holder's lease."""
        # A move or drain that has closed the lease has also recorded the real reason.
        if request.reason and not holder.closed:
            now_ms = int(self._core.wall_clock() * 1000)
            move = services.encode(services.Move("", holder.node, request.reason, now_ms))
            record = commands.Put(f"{SERVICES}{request.unit}".encode(), move.encode())
            place = place_of(request.unit, holder.lease).encode()
            # If the lease has just expired, the next holder may already have written its record.
            still_holds = commands.Compare(place, "created", "=", holder.token)
            await self._write(commands.Txn((still_holds,), (record,)))
        await self._write(commands.LeaseRevoke((holder.lease,)))

    async def _queue(self, unit: str) -> Sequence[Claim]:
        response = await self._read(queries.Locks(f"{UNITS}{unit}".encode()))
        claims: Claims = queries.decode_answer(response)
        return claims.claims

    async def _exists(self, key: str) -> bool:
        return await self._get(key) is not None

    async def _get(self, key: str) -> queries.Item | None:
        response = await self._read(commands.Get(key.encode()))
        return next(iter(queries.decode_items(response).items), None)

    async def _read(self, query: queries.Query) -> bytes:
        return await self._reads.read(queries.encode(query), stale=False, timeout=TIMEOUT_S)

    async def _write(self, command: commands.BaseCommand) -> None:
        await self._writes.propose(commands.encode(command), uid=os.geteuid(), timeout=TIMEOUT_S)


def _able_to_release(reports: Mapping[str, NodeReport]) -> list[str]:
    """Return the members that have a leader and report no problem."""
    return [
        name
        for name, report in reports.items()
        if report.leader is not None and report.problem is None
    ]
