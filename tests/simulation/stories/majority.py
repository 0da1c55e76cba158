"""Stories in which a host half works, and the healthy majority must serve. `ALL` has them."""

from __future__ import annotations

from functools import partial

import msgspec
import trio

from raftd.errors import Busy
from raftd.node import clock
from raftd.raft.state import Role
from raftd.state_machine import features
from raftd.state_machine.kv.commands import Put, encode
from tests.simulation.scenarios.clones import boot_clone
from tests.simulation.scenarios.logins import Tokens
from tests.simulation.scenarios.majority import DAYS_40, SERVES, Majority
from tests.simulation.simulator.stage import PLAN, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}


def story(function):
    ALL[function.__name__.replace("_", "-")] = function
    return function


def _put(process, value=b""):
    body = encode(Put(b"k", value))
    return process.ask(partial(process.node.propose, body, uid=0, timeout=TIMEOUT))


async def _nodes(stage):
    """The leader comes first. All have applied the newest feature level."""
    await stage.leader()
    up = stage.world.up
    await stage.until(lambda: all(each.node.feature_level == features.SUPPORTED for each in up))
    await trio.sleep(2)
    return await stage.nodes()


async def _within(stage, seconds, condition, name, text):
    with trio.move_on_after(seconds):
        await stage.until(condition)
        return
    raise Violation(name, f"after {seconds} s {text}")


# ---- elections


async def _witness_ahead(stage, entries, value):
    leader, witness, willing = await _nodes(stage)
    await witness.order(witness.node.drain, None, drained=True, force=False, timeout=TIMEOUT)
    stage.world.network.starved.add(willing.name)
    for _ in range(entries):
        await _put(leader, value)
    Majority(stage.world).strike(leader.host, "dead")
    stage.heal()
    leads = lambda: witness.leads or willing.leads  # noqa: E731
    await _within(stage, 2.3, leads, SERVES, "there is no leader")
    await _within(stage, 5, lambda: willing.leads, "a last resort ends", "the drained node leads")
    leader.host.is_left_out = False


@story
async def witness_one_entry_ahead(stage):
    await _witness_ahead(stage, 1, b"")


@story
async def witness_a_snapshot_ahead(stage):
    await _witness_ahead(stage, 150, bytes(200))


@story
async def witness_waits_its_turn(stage):
    """Its log is no longer than the willing voter's, so it never leads."""
    _, witness, _ = await _nodes(stage)
    await witness.order(witness.node.drain, None, drained=True, force=False, timeout=TIMEOUT)
    for _ in range(8):
        old = await stage.leader()
        stage.cut_off(old)
        await stage.leader(after=old)
        stage.heal()
        await trio.sleep(31)  # a node that loses three terms in two minutes backs off
    if witness in stage.world.checker.leaders.values():
        raise Violation("a last resort comes last", f"{witness.name} has led without need")


def _end_timers(stage, processes):
    """Their election timers end at the same moment."""
    for process in processes:
        process.stop()
    stage.world.after(2.1, lambda: [process.resume() for process in processes])


@story
async def timers_end_together(stage):
    for _ in range(10):
        old, *others = await _nodes(stage)
        term = old.state.current_term
        stage.cut_off(old)
        await trio.sleep(0.1)
        _end_timers(stage, others)
        new = await stage.leader(after=old)
        if new.state.current_term != term + 1:
            raise Violation("no split vote", f"term {term + 1} had no leader")
        stage.heal()


@story
async def rival_that_cannot_win(stage):
    """The first node by name hears nobody, and asks for pre-votes whenever another one does."""
    nodes = sorted(await _nodes(stage), key=lambda each: each.name)
    deaf, *others = nodes
    await stage.transfer_leadership(deaf)
    await trio.sleep(1)
    Majority(stage.world).strike(deaf.host, "deaf")
    await stage.until(lambda: not deaf.leads)
    with trio.move_on_after(10):
        while not any(each.leads for each in others):
            if deaf.state.role is not Role.LEADER:
                deaf.state.election_deadline = 0.0
                deaf.enter(deaf.node.core.raft.timed_out)
            await trio.sleep(0.02)
        return
    raise Violation(SERVES, "all give way to a rival that cannot win")


PLANS[rival_that_cannot_win] = msgspec.structs.replace(PLAN, latency=0.03)


# ---- a leader that half works


async def _broken_leader(stage, fault):
    leader, other, _ = await _nodes(stage)
    majority = Majority(stage.world)
    majority.strike(leader.host, fault)
    _put(other)
    await _within(stage, 15, lambda: not leader.leads, SERVES, f"{leader.name} leads: {fault}")
    await _put(other)
    majority.repair()


@story
async def leader_takes_no_calls(stage):
    await _broken_leader(stage, "takes no calls")


@story
async def first_leader_takes_no_calls(stage):
    """One member hears nobody from the start, so the first leader never has all members."""
    majority = Majority(stage.world)
    majority.strike(stage.world.nodes["n5"], "deaf")
    leader = await stage.leader()
    majority.strike(leader.host, "takes no calls")
    await _within(stage, 15, lambda: not leader.leads, SERVES, f"{leader.name} still leads")
    majority.repair()


PLANS[first_leader_takes_no_calls] = msgspec.structs.replace(PLAN, nodes=5)


@story
async def leader_cannot_apply(stage):
    await _broken_leader(stage, "stalled state")


@story
async def preferred_node_makes_no_calls(stage):
    """It answers the leader, but could not ask anybody for a vote."""
    leader, mute, _ = await _nodes(stage)
    await _prefer_mute_node(stage, leader, mute)


@story
async def preferred_node_makes_no_calls_after_its_probes(stage):
    """No measurement of its speed reveals this."""

    async def everybody(voters):
        return set(voters)

    leader, mute, _ = await _nodes(stage)
    leader.node.leadership._fast_enough = everybody
    await _prefer_mute_node(stage, leader, mute)


async def _prefer_mute_node(stage, leader, mute):
    term = leader.state.current_term
    Majority(stage.world).strike(mute.host, "makes no calls")
    await trio.sleep(10)
    mute.node.core.health.priority = 2
    await trio.sleep(45)
    if leader.state.current_term != term:
        raise Violation(SERVES, f"{leader.name} hands over to {mute.name}, which cannot win")


# ---- locks on a node that cannot apply


async def _placed(stage, process, lock, **options):
    session = await stage.session(process, lock=lock, ttl=7, **options)
    await stage.until(lambda: session.place)
    return session


async def _stuck_waiter(stage, fault, *, restarts=False):
    """The broken node holds one lock, and waits for another."""
    first, broken, last = await _nodes(stage)
    holder = await _placed(stage, first, b"queue")
    stuck = await _placed(stage, broken, b"queue")
    waiter = await _placed(stage, last, b"queue")
    held = await _placed(stage, broken, b"held")
    majority = Majority(stage.world)
    majority.strike(broken.host, fault)
    await trio.sleep(0.1)
    stage.release(holder)
    if restarts:
        broken = await stage.restart(broken)
        await stage.session(broken, resume=held.id, lock=b"held")
    with trio.move_on_after(22) as waited:
        while waiter.place.before:
            await trio.sleep(1)
            if restarts:  # its client connects again and again
                try:
                    await stage.session(broken, resume=stuck.id, lock=b"queue")
                except Busy:
                    restarts = False
    if waited.cancelled_caught:
        raise Violation("a released lock moves on", f"not past {broken.name}: {fault}")
    await trio.sleep(20)
    if held.id in stage.world.locks.gone:
        raise Violation("a holder keeps its lock", f"not on {broken.name}: {fault}")
    majority.repair()
    stage.release_all()


@story
async def waiter_with_a_full_disk(stage):
    await _stuck_waiter(stage, "full disk")


@story
async def waiter_gets_no_entries(stage):
    await _stuck_waiter(stage, "gets no entries")


@story
async def restart_with_a_differing_state(stage):
    await _stuck_waiter(stage, "differing state", restarts=True)


@story
async def long_lease_and_short_terms(stage):
    """A lease of 61 s, and a new leader every 10 s."""
    lease = await stage.grant((await _nodes(stage))[0], ttl=61)
    for _ in range(9):
        await trio.sleep(10)
        await stage.transfer_leadership((await stage.nodes())[1])
    if lease not in stage.world.locks.gone:
        raise Violation("an abandoned lease ends", "elections keep a long lease alive")


# ---- clocks


async def _wrong_date(stage, offset, *, is_alone):
    """The node with the wrong date leads, and then one with the right date."""
    right, wrong, third = await _nodes(stage)
    wrong.host.wall_offset = offset
    if offset > 0:
        await _put(right)
    if is_alone:
        stage.cut_off(third)
    await stage.transfer_leadership(wrong)
    await trio.sleep(2)
    await _put(wrong)
    await Tokens(stage.world).check([wrong.host, right.host])
    await trio.sleep(3)
    await stage.transfer_leadership(right)
    await trio.sleep(3)
    if right.machine.trimmed():
        raise Violation("one clock erases nothing", "a change of a moment ago is trimmed")


@story
async def leader_in_the_future(stage):
    """Only one other voter answers, so no majority agrees on the time."""
    await _wrong_date(stage, DAYS_40, is_alone=True)


@story
async def leader_in_the_past(stage):
    await _wrong_date(stage, -DAYS_40, is_alone=False)


@story
async def first_entry_of_a_leader_in_the_past(stage):
    """The node has never compared its clock, and gets a write in the moment of its election."""
    right, wrong, _ = await _nodes(stage)
    wrong.host.wall_offset = -DAYS_40
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stage.transfer_leadership, wrong)
        while right.leads and right.state.transfer is None:  # noqa: ASYNC110
            await trio.sleep(0.0001)
        await _put(wrong)
    await trio.sleep(3)
    if right.machine.trimmed():
        raise Violation("one clock erases nothing", "a change of a moment ago is trimmed")


async def _logins_beside(stage, wrong, offset):
    """Each node issues, uses, renews and sweeps tokens, for two lifetimes."""
    tokens, nodes = Tokens(stage.world), await stage.nodes()
    wrong.host.wall_offset += offset
    renewed_at = {process: await tokens.issue(process) for process in nodes}
    idle = [await tokens.issue(process) for process in nodes]
    seen_once = [await tokens.issue(process) for process in nodes]
    for step in range(6):
        for process, token in renewed_at.items():
            await tokens.demand_valid(process, token, *(seen_once if step == 0 else ()))
            if step == 3:
                await tokens.demand_expired(process, *seen_once)
        for process in nodes:
            await tokens.sweep(process)
        await tokens.pass_time()
    for process in nodes:
        await tokens.demand_valid(process, *renewed_at.values())
        await tokens.demand_expired(process, *idle)
    await tokens.demand_stored(wrong, len(renewed_at))


@story
async def logins_and_a_leader_in_the_future(stage):
    await _logins_beside(stage, (await _nodes(stage))[0], DAYS_40)


@story
async def logins_and_a_leader_in_the_past(stage):
    await _logins_beside(stage, (await _nodes(stage))[0], -DAYS_40)


@story
async def logins_and_a_follower_in_the_future(stage):
    await _logins_beside(stage, (await _nodes(stage))[1], 3600)


@story
async def logins_and_a_follower_in_the_past(stage):
    await _logins_beside(stage, (await _nodes(stage))[1], -3600)


async def _logins_without_agreement(stage, offset):
    """A node with a wrong clock starts while the third voter is partitioned, so it cannot tell
    which clock is right. Its tokens are valid, and expire normally after the partition."""
    right, wrong, third = await _nodes(stage)
    tokens = Tokens(stage.world)
    found = [await tokens.issue(right)]
    stage.cut_off(third)
    wrong.host.wall_offset = offset
    wrong = await stage.restart(wrong)
    await _put(wrong)
    found.append(await tokens.issue(wrong))
    await tokens.sweep(wrong)
    await tokens.demand_valid(wrong, *found)
    stage.heal()
    await trio.sleep(clock.INTERVAL + 2)
    for process in (right, wrong, third):
        await tokens.sweep(process)
        await tokens.demand_valid(process, *found)
    for _ in range(3):
        await tokens.pass_time()
    for process in (right, wrong, third):
        await tokens.demand_expired(process, *found)


@story
async def logins_with_two_clocks_one_ahead(stage):
    await _logins_without_agreement(stage, DAYS_40)


@story
async def logins_with_two_clocks_one_behind(stage):
    await _logins_without_agreement(stage, -DAYS_40)


# ---- clones


@story
async def clone_of_the_leader(stage):
    leader, *_ = await _nodes(stage)
    await boot_clone(stage.world, leader)


@story
async def clone_and_a_member_that_reaches_no_original(stage):
    """That member answers first."""
    original, blind, _ = await _nodes(stage)
    blind.port.remove_peer(original.name)
    await boot_clone(stage.world, original)
    blind.port.set_peer(original.name, "")
    await trio.sleep(2)


PLANS[clone_and_a_member_that_reaches_no_original] = msgspec.structs.replace(PLAN, latency=0.02)
