"""The end of a run, when nothing is broken any more: what must come true then.

All nodes catch up within a fixed time, with one state. And nothing waits until something else
happens to wake it up: a node that forgets to look at what has changed is not wrong, only slow,
because its next heartbeat sets it going again. So calls are timed, and compared with what their
messages and saves may take. A few at once must not make a follower refuse entries.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from raftd.errors import CallFailed
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Get, Put, encode
from tests.simulation.scenarios.clients import Client
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

QUICK = "quick when all is well"
CALLS = 8
KEY = b"speed"


async def settle(world: World) -> None:
    """Raises Violation."""
    await catch_up(world)
    _compare_states(world)
    try:
        await _check_speed(world)
    except CallFailed as error:
        raise Violation(QUICK, f"a call fails: {error}") from error


async def catch_up(world: World) -> None:
    """Liveness: everybody catches up, writes and reads work, within the stated time."""
    end = world.now + world.plan.liveness
    probe = Client(world, len(world.clients))
    world.clients.append(probe)
    world.nursery.start_soon(probe.run)
    while world.now < end and probe.answered < 3:
        world.operators.undrain()
        await trio.sleep(0.5)
    probe.stopped = True
    while world.now < end and _unsettled(world):
        world.operators.undrain()
        await world.keys.refresh()
        await trio.sleep(0.25)
    problem = _unsettled(world)
    if probe.answered < 3:
        problem = f"clients get no answers; {problem}"
    if problem:
        raise Violation("liveness", f"{world.plan.liveness:.0f} s after the last fault: {problem}")


def _unsettled(world: World) -> str:
    """What is still missing; empty if nothing is."""
    leading = world.leader()
    members = world.initial if leading is None else leading.state.configuration
    if members.is_joint or members.promotions:
        return f"the members are still being changed: {members}"
    if late := world.keys.unsettled(members):
        return f"{', '.join(late)} has not joined, or still renews its key"
    live = [host for host in world.insiders() if not host.excluded]
    for host in live:
        if host.process is not None and (wrong := host.process.node.core.health.wrong_state):
            raise Violation("state machine safety", f"{host.name} has found that {wrong}")
    down = [host.name for host in live if host.process is None]
    if down:
        return f"{', '.join(down)} does not start"
    processes = [host.process for host in live if host.process is not None]
    ending = [each.name for each in processes if each.is_ending]
    if ending:
        return f"{', '.join(ending)} does not end"
    leaders = [each for each in processes if each.leads]
    if len(leaders) != 1:
        return f"{len(leaders)} leaders; {', '.join(map(_describe, processes))}"
    leader = leaders[0].state
    if leader.transfer is not None:
        return f"{leader.name} hands leadership over and never ends it"
    for each in processes:
        if (
            each.state.current_term != leader.current_term
            or each.applied_index != leader.log.last_index
            or each.state.log.last_index != leader.log.last_index
        ):
            return ", ".join(map(_describe, processes))
    return ""


def _compare_states(world: World) -> None:
    contents = {
        host.machine.content()
        for host in world.insiders()
        if host.machine is not None and not host.excluded
    }
    if len(contents) != 1:
        raise Violation("state machine safety", "the nodes end in different states")


def _describe(process: Process) -> str:
    state = process.state
    return (
        f"{state.name} is {state.role.value} of term {state.current_term} with entries up to"
        f" {state.log.last_index}, applied up to {process.applied_index}"
    )


async def _check_speed(world: World) -> None:
    """Raises Violation."""
    plan = world.plan
    slowest = plan.quick
    timeout = plan.settings.election_timeout[1]
    hosts = [host for host in world.insiders() if not host.excluded]
    processes = [host.process for host in hosts if host.process is not None]
    late = 0
    for number in range(CALLS):
        began = world.now
        await _call(world.random.choice(processes), timeout, reads=number % 2 == 0)
        late += world.now - began > slowest
        await trio.sleep(world.random.uniform(0.0, 2 * plan.settings.heartbeat_interval))
    if late > CALLS / 4:
        raise Violation(QUICK, f"{late} of {CALLS} calls took more than {slowest:.3f} s")
    refused = world.faults["entries refused"]
    leader = world.leader()
    assert leader is not None
    answers = []
    # In the worst plan, a thread reads and another one applies each entry by itself.
    timeout += 2 * CALLS * slowest
    for _ in range(2 * CALLS):
        answers.append(_call(leader, timeout, reads=False))
        await trio.sleep(plan.tick)
    for answer in answers:
        await answer
    # The network may bring two messages in the wrong order, but that is rare.
    if world.faults["entries refused"] > refused + CALLS / 4:
        raise Violation(QUICK, "a follower refuses entries that are right")


def _call(process: Process, timeout: float, *, reads: bool) -> Future[Any]:
    node = process.node
    if reads:
        query = encode(Get(KEY))
        return process.ask(partial(node.read, query, stale=False, timeout=timeout))
    body = encode(Put(KEY, b""))
    return process.ask(partial(node.propose, body, uid=0, timeout=timeout))
