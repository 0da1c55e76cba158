"""`check` stops a node that the status calls safe to stop, and requires a commit within 10 s.

Before that, some voters fail or fall behind, and stay so for longer than a spare may lag. All links
between running nodes carry votes, so the remaining nodes can hold an election.
"""

from contextlib import suppress
from functools import partial
from random import Random

import trio

from raftd.state_machine.kv.commands import Put, encode
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator.process import Process
from tests.simulation.simulator.violation import Violation
from tests.simulation.simulator.world import World

SAFE = "safe to stop is safe"
COMMIT_S = 10.0
STEADY_S = 6.0
FAULTS = ("gets no entries", "gets no entries", "slow link", "slow link", "hung disk", "down")


async def check(world: World) -> None:
    """Call this last, in a healthy cluster, because it repairs nothing. Raises Violation."""
    random = Random(f"spares {world.plan.seed}")
    leader = world.leader()
    if leader is None:
        return
    voters = [process for process in world.up if leader.state.configuration.is_voter(process.name)]
    followers = [process for process in voters if process is not leader]
    minority = (len(voters) - 1) // 2
    faulty = random.sample(followers, random.randint(min(1, minority), minority))
    faults = {process.name: random.choice(FAULTS) for process in faulty}
    await _leave_behind(world, leader, faults, random)
    healthy = [process for process in voters if process not in faulty]
    if random.random() < 0.4:
        successor = random.choice(healthy)
        with suppress(*EXPECTED_ERRORS):
            await successor.order(successor.node.transfer_leadership, successor.name, timeout=5)

    running = [process for process in voters if not process.is_dead]
    asked = random.choice(running)
    status = await asked.order(asked.node.status, timeout=1.0)
    safe = [process for process in running if process.name not in status.must_not_stop]
    if not status.writable or not safe:
        world.count("safe to stop: no node")
        return
    # Stopping a healthy voter is the harder test.
    chosen = random.choice([process for process in safe if process in healthy] or safe)
    _count(world, chosen, running)
    _stop(world, chosen)
    running.remove(chosen)
    if not await _commits(running):
        text = f"{asked.name} called {chosen.name} safe to stop beside {faults}"
        raise Violation(SAFE, f"{text}, but nothing was committed for {COMMIT_S:.0f} s")


async def _leave_behind(
    world: World, leader: Process, faults: dict[str, str], random: Random
) -> None:
    """Write a backlog that the faulty voters miss, and wait until their faults are steady."""
    world.say(f"---- voters fall behind: {faults}")
    world.network.starved.update(faults)
    for _ in range(random.choice((1, 10, 40))):
        await _write(leader, size=600)
    for name, fault in faults.items():
        host = world.nodes[name]
        if fault == "down":
            _stop(world, host.process)
        elif fault == "hung disk":
            host.stalls = lambda _: True
        elif fault == "slow link":
            delay = partial(_transmission_s, random.choice((3000, 10_000, 30_000)))
            world.network.links |= {(other, name): delay for other in world.nodes}
        if fault != "gets no entries":
            world.network.starved.remove(name)
    is_idle = random.random() < 0.3
    end = world.now + STEADY_S + random.uniform(0, 2)
    while world.now < end:
        if not is_idle:
            await _write(leader)
        await trio.sleep(0.5)


def _transmission_s(bytes_per_s: int, size: int) -> float:
    return size / bytes_per_s


def _count(world: World, chosen: Process, running: list[Process]) -> None:
    """Count the situation, judged by the nodes' real logs."""
    commit_index = max(process.state.commit_index for process in running)
    first_index = (world.leader() or chosen).state.log.first_index
    lagging = [process for process in running if process.state.persisted_index + 2 < commit_index]
    world.count("safe to stop: stopped a node")
    if chosen in lagging:
        world.count("safe to stop: stopped a lagging voter")
    elif lagging:
        world.count("safe to stop: stopped another voter beside a lagging one")
    if any(process.state.persisted_index + 1 < first_index for process in lagging):
        world.count("safe to stop: a voter needed a snapshot")


def _stop(world: World, process: Process) -> None:
    process.host.is_left_out = True
    world.hosts.kill(process.host, power=False, what="is stopped")


async def _commits(running: list[Process]) -> bool:
    """Return whether a new write through any of these nodes succeeds in time."""

    async def keep_writing(process: Process) -> None:
        while not await _write(process):  # noqa: ASYNC110 - retries
            await trio.sleep(0.1)
        nursery.cancel_scope.cancel()

    with trio.move_on_after(COMMIT_S) as timeout:
        async with trio.open_nursery() as nursery:
            for process in running:
                nursery.start_soon(keep_writing, process)
    return bool(running) and not timeout.cancelled_caught


async def _write(process: Process, size: int = 0) -> bool:
    body = encode(Put(b"spares", bytes(size)))
    try:
        await process.ask(partial(process.node.propose, body, uid=0, timeout=COMMIT_S))
    except EXPECTED_ERRORS:
        return False
    return True
