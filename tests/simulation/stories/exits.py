"""Stories about leaders whose process exits, or only seems to, and about short outages."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import trio

from raftd.errors import OutcomeUnknown
from raftd.raft.changes import DemoteMember
from raftd.state_machine.kv.commands import Get, Put, encode
from tests.simulation.scenarios.degraded import QUICK, STABLE
from tests.simulation.simulator.stage import TIMEOUT
from tests.simulation.simulator.violation import Violation
from tests.simulation.stories.degraded import settled_nodes

ALL = {}
PAUSE = 0.25
"""The seconds for which a leader's exit may delay a call."""


def story(function):
    ALL[function.__name__.replace("_", "-")] = function
    return function


def _kill(stage, process, *, power=False):
    process.host.is_left_out = True
    stage.world.hosts.kill(process.host, power=power, what="goes down")


async def _put(process):
    await process.ask(partial(process.node.propose, encode(Put(b"k", b"")), uid=0, timeout=TIMEOUT))


async def _get(process):
    await process.ask(partial(process.node.read, encode(Get(b"k")), stale=False, timeout=TIMEOUT))


async def _demote(process):
    change = DemoteMember(process.name)
    with suppress(OutcomeUnknown):
        await process.order(
            process.node.change_members, change, dry_run=False, force=True, timeout=TIMEOUT
        )


@story
async def calls_wait_for_a_killed_leader(stage):
    """Each follower has a write, a read and a keep-alive in flight."""
    leader, *followers = await settled_nodes(stage)
    lease = await stage.grant(leader)
    leader.stop()
    with trio.move_on_after(0.05 + PAUSE) as waiting:
        async with trio.open_nursery() as nursery:
            for follower in followers:
                nursery.start_soon(_put, follower)
                nursery.start_soon(_get, follower)
                nursery.start_soon(stage.keep_alive, follower, lease)
            await trio.sleep(0.05)
            _kill(stage, leader)
    leader.host.is_left_out = False
    if waiting.cancelled_caught:
        raise Violation(QUICK, f"calls still wait {PAUSE} s after the leader's exit")


@story
async def leader_is_killed_before_a_membership_change(stage):
    """The leader has assessed the change, but never gets the request to make it."""
    leader, follower, _ = await settled_nodes(stage)

    def kill_before_the_change(message):
        if getattr(message, "dry_run", True) is False and not leader.is_dead:
            stage.world.after(0.0, _kill, stage, leader)
        return 0.0

    stage.world.network.detour = kill_before_the_change
    with trio.move_on_after(2 * PAUSE) as waiting:
        await _demote(follower)
    assert leader.is_dead
    leader.host.is_left_out = False
    if waiting.cancelled_caught:
        raise Violation(QUICK, "the change still waits for the old leader")


@story
async def follower_gets_false_hints(stage):
    leader, misled, _ = await settled_nodes(stage)
    term = leader.state.current_term
    for _ in range(10):
        misled.enter(misled.port.report_exit, leader.name)
        await _put(misled)
        await trio.sleep(0.13)
    if any(each.state.current_term != term for each in stage.world.up):
        raise Violation(STABLE, f"the false hints of {misled.name} have caused an election")


@story
async def leader_returns_after_each_outage(stage):
    """The whole network fails repeatedly. Only the old leader has the last entry."""
    leader, one, other = await settled_nodes(stage, (1, 0, 0))
    for _ in range(4):
        stage.cut_off(leader)
        stage.cut_link(one, other)
        stage.write(leader)
        await stage.until(lambda: not leader.leads)
        stage.heal()
        await stage.leader()
        await trio.sleep(0.5)
        if leader.backs_off:
            raise Violation(QUICK, f"{leader.name} backs off, although no other node has led")
