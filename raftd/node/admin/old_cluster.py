"""`OldCluster` keeps a restored or recovered cluster from starting services beside the old one.

While the store lists old voters (raftd.node.peers.old_voters), each node looks for them. Whenever a
majority of them responds, the node begins the wait after a restore again. During that wait, it
grants no leases, so no agent can queue for a lock. Existing leases are not affected.

The key is deleted when nodes of this cluster have taken over so many of the old addresses that the
rest is no majority. An administrator who deletes the key accepts the risk.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator
from contextlib import suppress

import msgspec
import trio

from raftd.errors import CallFailed, Code, NoQuorum, Refused
from raftd.findings import CLUSTER, Fact
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.node.peers import old_voters
from raftd.node.peers.old_voters import OldVoters
from raftd.node.peers.peers import Peers
from raftd.node.requests.leases import Leases
from raftd.node.requests.reads import Reads
from raftd.node.requests.writes import Writes
from raftd.state_machine.kv import commands, queries
from raftd.wire import address
from raftd.wire.client_messages import CloneRequest
from raftd.workloads.keys import OLD_VOTERS

log = logging.getLogger("raftd.node")

INTERVAL_S = 10.0
_RETRY_INTERVAL_S = 0.2
_TIMEOUT_S = 5.0


class OldCluster:
    def __init__(
        self,
        core: Core,
        applier: Applier,
        peers: Peers,
        reads: Reads,
        writes: Writes,
        leases: Leases,
    ) -> None:
        self._identity = core.disk.identity
        self._applier = applier
        self._peers = peers
        self._reads = reads
        self._writes = writes
        self._leases = leases
        self._first_survey: trio.Event | None = None
        """Exists while `run` does not know yet whether the old cluster responds."""
        self._fact: Fact | None = None
        """Describes the majority that responded in the last survey."""

    def facts(self) -> Iterator[Fact]:
        if self._fact is not None:
            yield self._fact

    async def permit_grant(self, timeout: float) -> float:
        """Return the rest of `timeout` if this node may grant a lease. Raises CallFailed."""
        if self._first_survey is not None:
            deadline = trio.current_time() + timeout
            with trio.move_on_at(deadline):
                await self._first_survey.wait()
            timeout = deadline - trio.current_time()
            if timeout <= 0:
                raise NoQuorum(f"{self._identity.name} is still starting, or has no quorum")
        if self._leases.waits_for_old_cluster:
            raise Refused(
                "this cluster was restored or recovered, and grants no lease while the old cluster"
                " may be running: see `raftctl doctor`",
                code=Code.UNAVAILABLE,
            )
        return timeout

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Look for the old voters until their key is gone. Start this before serving clients."""
        self._first_survey = trio.Event()
        task_status.started()
        await self._applier.when_applied(1)  # a new member gets the key with its first snapshot
        while (voters := await self._read()) is not None:
            survey = await old_voters.survey(voters.addresses, self._is_ours)
            self._note(voters, survey.running)
            self._end_first_survey()
            if not voters.can_form_majority(without=survey.replaced):
                await self._delete_key()
            await trio.sleep(INTERVAL_S)
        self._fact = None
        self._end_first_survey()

    def _end_first_survey(self) -> None:
        if self._first_survey is not None:
            self._first_survey.set()
            self._first_survey = None

    def _note(self, voters: OldVoters, running: set[str]) -> None:
        if not voters.is_majority(running):
            if self._fact is not None:
                log.info("a majority of the old cluster no longer responds")
            self._fact = None
            return
        self._leases.wait_for_old_cluster()
        fact = _fact_about(voters, running)
        if fact != self._fact:
            log.warning("%s", fact.cause)
        self._fact = fact

    async def _is_ours(self, name: str, url: str) -> bool:
        member = self._peers.identity_of(name) or self._identity
        request = CloneRequest(member.node_id, member.incarnation, is_passed_on=True)
        response = await self._peers.call_unadmitted(name, request, old_voters.TIMEOUT_S, url)
        return old_voters.is_from_cluster(response, self._identity.cluster_id)

    async def _read(self) -> OldVoters | None:
        """Return the record in this node's state, or None if there is no valid one."""
        query = queries.encode(commands.Get(OLD_VOTERS.encode()))
        while True:
            try:
                answer = await self._reads.read(query, stale=True, timeout=_TIMEOUT_S)
            except CallFailed:
                await trio.sleep(_RETRY_INTERVAL_S)
            else:
                break
        for item in queries.decode_items(answer).items:
            try:
                return msgspec.json.decode(item.value, type=OldVoters)
            except (ValueError, RecursionError) as error:
                log.warning("ignoring the key %s, which is invalid: %s", OLD_VOTERS, error)
        return None

    async def _delete_key(self) -> None:
        command = commands.encode(commands.Delete(OLD_VOTERS.encode()))
        with suppress(CallFailed):  # the next survey retries
            await self._writes.propose(command, uid=os.geteuid(), timeout=_TIMEOUT_S)


def _fact_about(voters: OldVoters, running: set[str]) -> Fact:
    cause = (
        "this cluster grants no leases and starts no services, because a majority of the cluster"
        f" that it replaces still responds ({voters.describe(running)}). First decide which cluster"
        " to keep, because raftd does not merge their data. To keep this one, stop the old nodes,"
        " which also stops their services. To accept that a service runs in both clusters"
        f" (split-brain), run `raftctl kv delete {OLD_VOTERS}`"
    )
    name = min(running)
    # The name could also be that of a member of this cluster, so the address identifies the host.
    host = address.parse(voters.addresses[name]).host
    command = f"systemctl disable --now raftd@{name}"
    return Fact("old-cluster-running", cause, command, CLUSTER, host)
