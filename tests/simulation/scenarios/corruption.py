"""`check` flips bits in the files of running nodes, and requires them to repair themselves.

Any number of nodes is affected, including the leader. A follower may be down meanwhile, so that the
leader must read the corrupt files for it. At the end, every node must start again.
"""

from contextlib import suppress
from functools import partial
from random import Random

import trio

from raftd.state_machine.kv.commands import Put, encode
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator import flips
from tests.simulation.simulator.process import Process
from tests.simulation.simulator.settling import catch_up
from tests.simulation.simulator.violation import Violation
from tests.simulation.simulator.world import World

REPAIRED = "a running node repairs its files"


async def check(world: World) -> None:
    """Call this last, in a healthy cluster. Raises Violation."""
    random = Random(f"corruption {world.plan.seed}")
    leader = world.leader()
    if leader is None:
        return
    members = [process for process in world.up if process.host in world.insiders()]
    voters = leader.state.configuration.voters
    absent = None
    if len(voters) >= 3 and random.random() < 0.6:
        absent = random.choice([process for process in members if process is not leader])
        members.remove(absent)
        absent.host.is_left_out = True
        world.hosts.kill(absent.host, power=False, what="is stopped")
    await _write(leader, random.choice((0, 5, 30)))
    if random.random() < 0.5:
        with suppress(*EXPECTED_ERRORS):
            await leader.order(leader.node.take_snapshot)
    await trio.sleep(world.plan.settings.election_timeout[1])

    world.say("---- bits flip in running nodes")
    for process in random.sample(members, random.randint(1, len(members))):
        for _ in range(random.choice((1, 1, 3))):
            if process.applied_index == process.state.log.last_index:
                flips.in_running_node(process, random)
    if absent is not None:
        absent.host.is_left_out = False
        world.hosts.start(absent.host)
    if random.random() < 0.7:
        await catch_up(world)  # without any help from an administrator

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_write, leader, random.choice((0, 5)))
        for process in members:
            nursery.start_soon(_verify_until_intact, world, process)
    for process in members:
        if process.host.rotten:
            process.host.rotten = False  # so a refusal to start is a violation
            world.count("restart after a repair")
            world.hosts.kill(process.host, power=True, what="loses power")
            process.host.machine = None
    await catch_up(world)


async def _write(process: Process, count: int) -> None:
    body = encode(Put(b"corruption", bytes(300)))
    for _ in range(count):
        with suppress(*EXPECTED_ERRORS):
            await process.ask(partial(process.node.propose, body, uid=0, timeout=5.0))


async def _verify_until_intact(world: World, process: Process) -> None:
    """Verify as an administrator would. Each result must agree with the node's findings."""
    end = world.now + world.plan.liveness
    while world.now < end:
        if process.is_dead:
            raise Violation(REPAIRED, f"{process.name} has exited")
        result = await process.order(process.node.verify_log, _ignore_progress)
        is_reported = bool(list(process.node.integrity.facts()))
        if not result.damage and not is_reported:
            return
        if result.why_not_repaired and not is_reported:
            raise Violation(REPAIRED, f"{process.name} does not report {result.damage}")
        await trio.sleep(1.0)
    raise Violation(REPAIRED, f"{process.name}: {result}")


async def _ignore_progress(_done_bytes: int, _total_bytes: int) -> None:
    await trio.lowlevel.checkpoint()
