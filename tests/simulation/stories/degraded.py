"""Stories with a degraded leader, or with an outage that the status must report. `ALL` has them."""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial

import msgspec
import trio

from raftd.node.admin.poll import poll
from raftd.state_machine import features
from raftd.state_machine.kv.commands import Put, encode
from raftd.wire.client_messages import ForwardRequest
from tests.simulation.scenarios import degradations
from tests.simulation.scenarios.degraded import QUICK, STABLE, TRUTHFUL, Degraded
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator.stage import FAST, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}
PLAN = msgspec.structs.replace(FAST, latency=0.001, disk_latency=0.001, tick=0.001, duration=600.0)
EXPLAINED = "a replaced leader is explained"


def story(function):
    ALL[function.__name__.replace("_", "-")], PLANS[function] = function, PLAN
    return function


async def settled_nodes(stage, priorities=(1, 1, 1)):
    """Return the nodes with these priorities, the leader first."""
    await stage.leader()
    up = stage.world.up
    await stage.until(lambda: all(each.node.feature_level == features.SUPPORTED for each in up))
    await trio.sleep(2)
    nodes = await stage.nodes()
    for process, priority in zip(nodes, priorities, strict=True):
        process.node.core.health.priority = priority
        process.enter(process.node.core.health.update)
    return nodes


def _degrade(stage, process, kind, share=1.0):
    degradations.degrade(stage.world, process.host, kind, stage.world.random, share)


async def _put(process, size=0, timeout=TIMEOUT):
    with suppress(*EXPECTED_ERRORS):
        body = encode(Put(b"k", bytes(size)))
        await process.ask(partial(process.node.propose, body, uid=0, timeout=timeout))
        return True
    return False


async def _write_often(process, pause, size=0):
    while True:
        await _put(process, size)
        await trio.sleep(pause)


async def _within(stage, seconds, condition, text):
    with trio.move_on_after(seconds):
        await stage.until(condition)
        return
    raise Violation(QUICK, f"after {seconds} s {text}")


async def _status(process):
    return await process.order(process.node.status, timeout=1.0)


# ---- a degraded leader is replaced


async def _replaced(stage, kind, reason=None, large_bytes=0, priorities=(2, 1, 1)):
    """The degraded node has the highest priority."""
    leader, *_ = await settled_nodes(stage, priorities)
    degraded = Degraded(stage.world)
    degraded.large_bytes = large_bytes
    await degraded.minority({leader.name: kind})
    reasons = [each.reason for each in leader.node.recorder.events if each.kind == "stepped-down"]
    if reason is not None and reasons != [reason]:
        raise Violation(EXPLAINED, f"{leader.name} has recorded {reasons}")


@story
async def leader_sends_no_large_messages(stage):
    await _replaced(stage, "sends no large messages", large_bytes=20_000)


@story
async def leader_receives_no_large_messages(stage):
    await _replaced(stage, "receives no large messages", "slow", large_bytes=20_000)


@story
async def leader_with_a_slow_uplink(stage):
    await _replaced(stage, "slow uplink", "slow")


@story
async def leader_with_a_slow_disk(stage):
    await _replaced(stage, "slow disk", "slow")


@story
async def leader_with_a_hung_disk(stage):
    await _replaced(stage, "hung disk", "disk-slow")


@story
async def follower_restarts_beside_a_hung_leader(stage):
    """The leader accepts no message from the follower until it has saved the new incarnation."""
    leader, other, third = await settled_nodes(stage)
    _degrade(stage, leader, "hung disk")
    other = await stage.restart(other)
    await _put(third, timeout=0.5)
    await _within(stage, 4, lambda: other.leads or third.leads, "no healthy node leads")
    degradations.repair(stage.world)


@story
async def hung_leader_cannot_reach_a_voter(stage):
    """The leader's heartbeats keep the third node from voting for the unreachable one."""
    leader, other, third = await settled_nodes(stage)
    _degrade(stage, leader, "hung disk")
    stage.cut_link(leader, other)
    await _put(third, timeout=0.5)
    await _within(stage, 4, lambda: other.leads or third.leads, "no healthy node leads")
    degradations.repair(stage.world)
    stage.heal()


@story
async def call_waits_for_a_hung_disk(stage):
    """The response is the first from a new incarnation, which the caller has to save."""
    leader, other, _ = await settled_nodes(stage)
    _degrade(stage, other, "hung disk")
    await stage.restart(leader)
    await trio.sleep(1)
    with trio.move_on_after(5) as waited:
        await other.order(poll, other.node.peers, [leader.name], 1.0)
    degradations.repair(stage.world)
    if waited.cancelled_caught:
        raise Violation("a call ends by its timeout", f"{other.name} waits for its disk")


@story
async def hung_disk_and_a_restarted_asker(stage):
    """The node with the hung disk cannot save the new incarnations of the others."""
    leader, other, hung = await settled_nodes(stage)
    _degrade(stage, hung, "hung disk")
    await stage.restart(other)
    await stage.restart(leader)
    check = Degraded(stage.world)
    async with check.faulty({hung.name: "hung disk"}):
        await trio.sleep(30)
        await check.check_hung_disks()


@story
async def leader_with_heavy_packet_loss(stage):
    await _replaced(stage, "heavy packet loss")


@story
async def leader_is_mostly_stopped(stage):
    await _replaced(stage, "mostly stopped")


async def _stalled(stage, priorities):
    """The leader's log is longer than the others', by an entry that it cannot send."""
    nodes = await settled_nodes(stage, priorities)
    _degrade(stage, nodes[0], "sends no large messages")
    await _put(nodes[0], 20_000, timeout=0.5)
    return nodes


@story
async def leader_cannot_commit(stage):
    """The others lead only as a last resort."""
    leader, other, third = await _stalled(stage, (1, 0, 0))
    await _within(stage, 12, lambda: other.leads or third.leads, "no healthy node leads")
    ended = [each.reason for each in leader.node.recorder.events if each.kind == "stepped-down"]
    found = [(each.code, each.subject) for each in (await _status(other)).findings]
    if ended != ["no-progress"] or ("leader-degraded", leader.name) not in found:
        raise Violation(EXPLAINED, f"the events are {ended}, and the findings {found}")


@story
async def first_election_after_a_stall_fails(stage):
    """The former leader refuses its vote to a shorter log, and could then win with its own."""
    leader, other, third = await _stalled(stage, (1, 1, 1))
    await stage.until(lambda: not leader.leads)
    stage.cut_off(third)
    await trio.sleep(2.6)
    stage.world.network.cut.clear()
    if await stage.leader() not in {other, third}:
        raise Violation(STABLE, "the longer log has brought the former leader straight back")


@story
async def leader_keeps_losing_its_quorum(stage):
    """Each of its terms is too short for a comparison, and its priority keeps returning leadership
    to it."""
    leader, *_ = await settled_nodes(stage, (2, 1, 1))
    terms = 0
    with trio.move_on_after(200):
        while True:
            await stage.until(lambda: leader.leads)
            terms += 1
            stage.cut_off(leader)
            await stage.leader(after=leader)
            stage.heal()
            await trio.sleep(2)
    if terms > 4:
        raise Violation(STABLE, f"{leader.name} has led {terms} times in 200 s")


@story
async def slow_leader_loses_its_quorum(stage):
    """That happens after the first comparison, before it would transfer leadership."""
    leader, *_ = await settled_nodes(stage)
    _degrade(stage, leader, "slow uplink")
    await stage.until(lambda: leader.node.degradation._was_slow)
    stage.cut_off(leader)
    await stage.until(lambda: not leader.leads)
    await trio.sleep(0.1)
    if not leader.backs_off:
        raise Violation(QUICK, f"{leader.name} is slow, but may win the next election")
    stage.heal()
    degradations.repair(stage.world)


@story
async def only_electable_node_backs_off(stage):
    leader, other, third = await _stalled(stage, (1, 1, 1))
    await stage.until(lambda: not leader.leads)
    stage.heal()
    stage.cut_off(third)
    await _within(stage, 12, lambda: leader.leads, "the node with the longest log does not lead")
    assert await _put(other)


@story
async def back_off_doubles_and_expires(stage):
    """The node with the highest priority is slow only while it leads."""
    leader, *_ = await settled_nodes(stage, (2, 1, 1))
    away = []
    for _ in range(2):
        _degrade(stage, leader, "slow uplink")
        await _within(stage, 20, lambda: not leader.leads, "the slow node leads")
        stage.heal()
        left = stage.world.now
        await _within(stage, 200, lambda: leader.leads, "the back-off has not expired")
        away.append(stage.world.now - left)
    if away[0] < 60 or away[1] < 120:
        raise Violation(STABLE, f"leadership returned after {away} s")


@story
async def transfer_ends_a_back_off(stage):
    leader, *_ = await settled_nodes(stage)
    _degrade(stage, leader, "slow uplink")
    await stage.until(lambda: not leader.leads)
    stage.heal()
    await trio.sleep(5)
    await stage.transfer_leadership(leader)
    await trio.sleep(5)
    if not leader.leads:
        raise Violation(STABLE, "the administrator's transfer was undone")


@story
async def preferred_node_is_slow(stage):
    """It is up to date, and reports its status in time."""
    leader, slow, _ = await settled_nodes(stage)
    term = leader.state.current_term
    _degrade(stage, slow, "slow uplink", share=0.4)
    slow.node.core.health.priority = 2
    await trio.sleep(45)
    if leader.state.current_term != term:
        raise Violation(STABLE, f"its priority has made {slow.name} the leader")


@story
async def preferred_node_has_an_erratic_disk(stage):
    """A third of its saves are quick, and sometimes most of the last five."""
    leader, slow, _ = await settled_nodes(stage)
    term = leader.state.current_term
    _degrade(stage, slow, "slow disk", share=0.25)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_write_often, leader, 1.0)
        await trio.sleep(25)
        slow.node.core.health.priority = 2
        await trio.sleep(400)
        nursery.cancel_scope.cancel()
    if leader.state.current_term != term:
        raise Violation(STABLE, f"its priority has made {slow.name} the leader")


# ---- no other voter would be better


@story
async def all_uplinks_are_slow(stage):
    await settled_nodes(stage)
    await Degraded(stage.world).all_alike("slow uplink")


@story
async def all_disks_hang(stage):
    await settled_nodes(stage)
    await Degraded(stage.world).all_alike("hung disk")


@story
async def short_delays(stage):
    """The leader is slow again and again, but never for a sustained time."""
    leader, *_ = await settled_nodes(stage)
    term = leader.state.current_term
    for _ in range(4):
        _degrade(stage, leader, "slow uplink", share=0.5)
        await trio.sleep(4)
        stage.world.network.links.clear()
        await trio.sleep(8)
    if leader.state.current_term != term:
        raise Violation(STABLE, "a short delay has moved leadership")


@story
async def busy_leader(stage):
    """All uplinks are equally narrow, and only the leader's is saturated by its own entries."""
    leader, *others = await settled_nodes(stage)
    term = leader.state.current_term
    for process in (leader, *others):
        _degrade(stage, process, "narrow uplink")
    with trio.move_on_after(16):
        async with trio.open_nursery() as nursery:
            for _ in range(6):
                nursery.start_soon(_write_often, leader, 0, 30_000)
    if leader.state.current_term != term:
        raise Violation(STABLE, "the load has moved leadership")


@story
async def leader_is_needed_for_the_quorum(stage):
    """It cannot commit, but without it there is no majority, and it still keeps leases alive."""
    leader, _, third = await _stalled(stage, (1, 1, 1))
    stage.cut_off(third)
    term = leader.state.current_term
    await trio.sleep(60)
    if not leader.leads or leader.state.current_term != term:
        raise Violation(STABLE, "the leader has stepped down in vain")


# ---- the status


@story
async def disks_of_all_followers_hang(stage):
    """The only write has expired, and was not made at the node that is asked."""
    leader, other, third = await settled_nodes(stage)
    for process in (other, third):
        _degrade(stage, process, "hung disk")
    await _put(other, timeout=0.5)
    await trio.sleep(14)
    if (await _status(leader)).writable:
        raise Violation(TRUTHFUL, "nothing was committed for 15 s")
    degradations.repair(stage.world)


@story
async def writes_of_one_node_fail(stage):
    """The leader works. Once the fault is over, the status says so without another write."""
    _, other, _ = await settled_nodes(stage)
    stage.delay(ForwardRequest, math.inf)
    with trio.move_on_after(15):
        await _write_often(other, 1)
    status = await _status(other)
    if status.writable or status.findings[0].code != "no-progress":
        raise Violation(TRUTHFUL, f"no write has succeeded for 15 s: {status.findings}")
    if status.findings[0].host != status.leader:
        raise Violation(TRUTHFUL, f"the advice does not lead to the leader: {status.findings}")
    await trio.sleep(10)
    stage.heal()
    await trio.sleep(10)
    if not (await _status(other)).writable:
        raise Violation(TRUTHFUL, "the outage is over, and the status does not say so")


@story
async def idle_node_does_not_hear_the_leader(stage):
    leader, other, _ = await settled_nodes(stage)
    stage.world.network.blocked.add((leader.name, other.name))
    await trio.sleep(15)
    if (await _status(other)).writable:
        raise Violation(TRUTHFUL, f"{other.name} has had no leader for 15 s")


@story
async def disk_hangs_under_load(stage):
    leader, *others = await settled_nodes(stage)
    degraded = Degraded(stage.world)
    degraded.faults = {leader.name: "hung disk"}
    async with trio.open_nursery() as nursery:
        for process in others:
            nursery.start_soon(_write_often, process, 0.02)
        _degrade(stage, leader, "hung disk")
        for _ in range(3):
            await trio.sleep(4)
            await degraded.check_hung_disks()
        nursery.cancel_scope.cancel()
    degradations.repair(stage.world)
