"""Stories about remote clients: revoked rights and slow renewals."""

import math
from contextlib import suppress
from functools import partial
from random import Random

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.errors import CallFailed, NoQuorum
from raftd.raft.messages import AppendEntriesRequest
from raftd.state_machine.kv.commands import (
    Changed,
    Delete,
    LeaseGrant,
    OnBehalf,
    Put,
    decode_result,
    encode,
)
from raftd.state_machine.kv.guards import entry_key
from raftd.state_machine.kv.writers import NO_USER
from raftd.wire.client_messages import KeepAliveRequest, KeepAliveResponse
from tests.simulation.simulator.stage import TIMEOUT
from tests.simulation.simulator.violation import Violation
from tests.simulation.stories.promises import _hide_saves
from tests.simulation.stories.store import ROOT, _propose, _writable_nodes

REVOKED = "old rights are refused"
SLOW = "slow renewals succeed"
ENTRY = entry_key("app")
LEASE = 1 << 60


async def _admit(process):
    """Write the entry of the client "app", and return the caller that a port would make of it."""
    changed = decode_result(await _propose(process, Put(ENTRY, b"{}"), ROOT))
    return Caller.remote("app", entry_revision=changed.revision)


async def _writes(process, caller):
    async def put():
        return await Store(process.node).put(b"app", b"", caller=caller, timeout=TIMEOUT)

    with suppress(CallFailed):
        return bool(await process.order(put))
    return False


async def _renews(stage, process, caller, lease=LEASE):
    """The usual checks hold the cluster to the time that the client is told here."""
    locks = stage.world.locks
    with suppress(CallFailed):
        keep_alive = locks.leases(process).keep_alive
        locks.promise(process, await process.order(keep_alive, lease, caller=caller, timeout=7))
        return True
    return False


async def rights_change(stage):
    """Immediately after each change, a random node acts on the earlier entry. A follower
    acknowledges the change before the leader knows that it is committed."""
    dice = Random(stage.world.plan.seed)
    nodes = leader, asked, _ = await _writable_nodes(stage)
    await _propose(leader, LeaseGrant(60_000, LEASE), await _admit(leader))
    for change in dice.sample([Delete(ENTRY), Put(ENTRY, b"{}")] * 6, 12):
        caller, process = await _admit(leader), dice.choice(nodes)
        if not (await _writes(process, caller) and await _renews(stage, process, caller)):
            raise Violation("current rights are accepted", f"{process.name} refuses {caller}")
        _hide_saves(stage, leader, dice.choice([0, 0.3]))
        await _propose(asked, change, ROOT)
        if await _renews(stage, process, caller):
            raise Violation(REVOKED, f"{process.name} renews a lease after {change}")
        if await _writes(process, caller):
            raise Violation(REVOKED, f"{process.name} writes after {change}")
        stage.heal()


async def removed_client_insists(stage):
    """Its refused keep-alives do not keep its lease from expiring."""
    leader, follower, _ = await _writable_nodes(stage)
    caller = await _admit(leader)
    await _propose(leader, LeaseGrant(7000, LEASE), caller)
    await _propose(leader, Delete(ENTRY), ROOT)
    for _ in range(12):
        await _renews(stage, follower, caller)
        await trio.sleep(1)
    if LEASE not in stage.world.locks.gone:
        raise Violation(REVOKED, "the lease of a removed client has not expired")


async def node_below_level_4(stage):
    """A follower sends what it would send if it had not applied feature level 4."""
    leader, follower, _ = await _writable_nodes(stage)
    await _propose(leader, LeaseGrant(60_000, LEASE), await _admit(leader))
    await _propose(leader, Delete(ENTRY), ROOT)
    body = encode(OnBehalf(Put(b"app", b""), 0, "app"))
    result = await follower.ask(partial(follower.node.propose, body, uid=NO_USER, timeout=TIMEOUT))
    if isinstance(decode_result(result), Changed):
        raise Violation(REVOKED, "a write without a revision is applied")
    request = KeepAliveRequest((LEASE,), 1000)
    with suppress(NoQuorum):
        await leader.ask(partial(leader.node.leases.handle_keep_alive, request, follower.name))
        raise Violation(REVOKED, "a keep-alive without a revision is accepted")


async def slow_renewals(stage):
    """The responses to keep-alives take up to most of the TTL, or of the client's timeout."""
    dice = Random(stage.world.plan.seed)
    _, follower, _ = await _writable_nodes(stage)
    for ttl in 2, 7, 30, 90:
        lease, seconds = await stage.grant(follower, ttl), min(ttl, 7) * dice.uniform(0.75, 0.9)
        stage.delay(KeepAliveResponse, seconds)
        if not await _renews(stage, follower, Caller(1), lease):
            raise Violation(SLOW, f"one of {seconds:.1f} s fails for a TTL of {ttl} s")
        stage.heal()


async def lost_renewal(stage):
    """The first attempt is lost, and the leader stays the same."""
    _, follower, _ = await _writable_nodes(stage)
    lease, until = await stage.grant(follower, 7), stage.world.now + 1
    stage.world.network.detour = lambda message: (
        math.inf if isinstance(message, KeepAliveRequest) and stage.world.now < until else 0.0
    )
    if not await _renews(stage, follower, Caller(1), lease):
        raise Violation(SLOW, "a lost attempt is not repeated")


async def transfer_after_a_restart(stage):
    """The command arrives before the leader's first heartbeat."""
    _, follower, _ = await _writable_nodes(stage)
    stage.delay(AppendEntriesRequest, 0.3)
    restarted = await stage.restart(follower)
    assert restarted.state.leader is None
    transfer = restarted.order(restarted.node.transfer_leadership, restarted.name, timeout=TIMEOUT)
    stage.heal()
    try:
        await transfer
    except NoQuorum as error:
        raise Violation("a restarted node waits for its leader", str(error)) from error


ALL = {
    story.__name__.replace("_", "-"): story
    for story in (
        rights_change,
        removed_client_insists,
        node_below_level_4,
        slow_renewals,
        lost_renewal,
        transfer_after_a_restart,
    )
}
