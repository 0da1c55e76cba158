"""Stories about a busy leader that prefers some followers. `ALL` has them by name."""

from contextlib import suppress
from functools import partial

import trio

from raftd.errors import NoQuorum
from raftd.state_machine.kv.commands import Get, Put, encode
from tests.simulation.simulator.stage import FAST, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}


def story(function):
    ALL[function.__name__.replace("_", "-")], PLANS[function] = function, FAST
    return function


def _write(process):
    return process.ask(
        partial(process.node.propose, encode(Put(b"k", b"")), uid=1, timeout=TIMEOUT)
    )


def _read(process):
    return process.ask(partial(process.node.read, encode(Get(b"k")), stale=False, timeout=TIMEOUT))


async def _durations(stage, call):
    """Of calls in a row, the shortest first."""
    found = []
    for _ in range(25):
        began = stage.world.now
        await call()
        found.append(stage.world.now - began)
    return sorted(found)


async def _freeze_in_turn(stage, call, preferred):
    leader = await stage.leader()
    await trio.sleep(1)
    for _ in range(4):
        usual = await _durations(stage, partial(call, leader))
        frozen = stage.world.nodes[getattr(leader.state.pacing, preferred)[0]].process
        frozen.stop()
        *_, second, worst = await _durations(stage, partial(call, leader))
        if worst > usual[0] + 0.02 or second > usual[-1] + 0.005:
            raise Violation("one short pause", f"calls took {worst:.4f} s and {second:.4f} s")
        frozen.resume()
        await trio.sleep(0.5)


@story
async def preferred_follower_freezes(stage):
    """One write waits, and less than 20 ms."""
    await _freeze_in_turn(stage, _write, "for_entries")


@story
async def preferred_follower_freezes_in_a_read(stage):
    await _freeze_in_turn(stage, _read, "for_reads")


@story
async def readers_on_all_followers(stage):
    """They read what was just written, so their nodes cannot wait for the next batch."""
    leader, *followers = await stage.nodes()
    await trio.sleep(1)

    async def write_and_read():
        await _write(leader)
        for read in [*map(_read, followers)]:
            await read

    if (median := (await _durations(stage, write_and_read))[12]) > 0.008:
        raise Violation("no pause for readers", f"a write and its reads took {median:.4f} s")


@story
async def busy_leader_sleeps(stage):
    """By its clock, the preferred follower has only just answered. Another leader has written."""
    old = await stage.leader()
    await _durations(stage, partial(_read, old))
    stage.suspend(old)
    await _write(await stage.leader(after=old))
    stage.wake(old)
    with suppress(NoQuorum):
        await _read(old)
        raise Violation("linearizability", f"{old.name} has answered a read alone")
