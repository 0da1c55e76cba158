"""Stories about one round trip through a follower: witnesses, promises and overlapping rounds."""

import math
from contextlib import suppress
from functools import partial

import msgspec
import trio

from raftd.errors import CallFailed
from raftd.raft.messages import AppendEntriesResponse
from raftd.state_machine.kv.commands import Get, LeaseGrant, LeaseRevoke, Put, encode
from raftd.state_machine.kv.queries import decode_items
from raftd.wire.client_messages import ForwardRequest, ReadIndexRequest
from tests.simulation.simulator.stage import FAST, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}
ROUND_TRIP = 0.02


def story(function):
    ALL[function.__name__.replace("_", "-")], PLANS[function] = function, FAST
    return function


async def _nodes(stage):
    """The leader comes first. The cluster is quiet."""
    await stage.leader()
    await stage.until(lambda: all(each.node.feature_level for each in stage.world.up))
    await trio.sleep(0.3)
    return await stage.nodes()


def _do(process, command, timeout=TIMEOUT):
    return process.ask(partial(process.node.propose, encode(command), uid=0, timeout=timeout))


def _write(process, value=b"new", timeout=TIMEOUT):
    return _do(process, Put(b"k", value), timeout)


def _read(process):
    return process.ask(partial(process.node.read, encode(Get(b"k")), stale=False, timeout=TIMEOUT))


async def _expect(process, *values):
    found = [item.value for item in decode_items(await _read(process)).items]
    if found != [*values]:
        raise Violation("linearizability", f"{process.name} reads {found}, not {[*values]}")


async def _within(stage, seconds, name, *calls):
    began = stage.world.now
    for call in calls:
        with suppress(CallFailed):
            await call
    if (took := stage.world.now - began) > seconds:
        raise Violation(name, f"it took {took:.3f} s, not at most {seconds:.3f} s")


def _hide_saves(stage, leader, seconds, *, reports=True):
    """The leader hears late of what followers save from now on."""
    last = leader.state.log.last_index

    def detour(message):
        if not isinstance(message, AppendEntriesResponse):
            return 0.0
        told = max(message.match_index, message.saved_index if reports else 0)
        return seconds if told > last else 0.0

    stage.world.network.detour = detour


# ---- speed


@story
async def one_round_trip(stage):
    """Through any node, also for clients that come while a round is under way."""
    leader, follower, _ = await _nodes(stage)
    stage.delay(object, ROUND_TRIP / 2)
    for process in (follower, leader):
        for call in (_write, _read):
            earlier = []
            for _ in range(3):
                earlier.append(call(process))
                await trio.sleep(ROUND_TRIP / 10)
            await _within(stage, 1.3 * ROUND_TRIP, "one round trip", call(process), *earlier)
            await trio.sleep(2 * ROUND_TRIP)
    await _read(follower)
    applied = follower.applied_index
    _write(leader)
    await trio.sleep(0.8 * ROUND_TRIP)
    if follower.applied_index == applied:
        raise Violation("one round trip", "a follower with readers waits for the leader's commit")


@story
async def asked_follower_cannot_save(stage):
    """The promise is of no use to it, so it asks for the result."""
    _, asked, _ = await _nodes(stage)
    asked.host.stalls = lambda function: True
    await _within(stage, 0.06, "writes go on", _write(asked))
    await _within(stage, 0.02, "writes go on", _write(asked))
    asked.host.stalls = None
    await stage.restart(asked)


@story
async def reads_while_no_follower_can_save(stage):
    """They do not wait for a promised entry that is not committed."""
    nodes = await _nodes(stage)
    stage.lose_entries()
    _write(nodes[1])
    await trio.sleep(0.01)
    for reader in nodes:
        await _within(stage, 0.05, "reads go on", _read(reader))
    stage.heal()


# ---- commits


async def _write_with_slow_disks(asked, *slow):
    for process in slow:
        process.host.disk_latency = 0.05
    await _write(asked)
    for process in slow:
        process.host.disk_latency = FAST.disk_latency


@story
async def leader_saves_last(stage):
    leader, asked, third = await _nodes(stage)
    await _write_with_slow_disks(asked, leader, third)


@story
async def follower_saves_last(stage):
    _, asked, third = await _nodes(stage)
    await _write_with_slow_disks(asked, asked, third)


@story
async def two_of_five(stage):
    """They are no majority, for a write or for a read."""
    leader, asked, *others = await _nodes(stage)
    stage.world.network.cut = {(leader.name, other.name) for other in others}
    for call in (_read(asked), _write(asked, timeout=0.5)):
        with trio.move_on_after(0.5), suppress(CallFailed):
            await call
            raise Violation("linearizability", "two of five voters have answered")
    stage.heal()


PLANS[two_of_five] = msgspec.structs.replace(FAST, nodes=5)


@story
async def promise_meets_an_old_entry(stage):
    """A former leader has another entry at the promised index, and the right one is lost."""
    old, *_ = await _nodes(stage)
    stage.cut_off(old)
    for _ in range(3):
        _write(old, b"lost", timeout=0.5)
    await _expect(await stage.leader(after=old))
    stage.heal()
    stage.lose_entries()
    await stage.until(lambda: old.state.leader not in {None, old.name})
    new = await stage.leader(after=old)
    _write(new)
    for _ in range(10):
        _read(old)
        await trio.sleep(0.5)
    stage.heal()


# ---- reads


@story
async def follower_answers_before_the_leader_knows(stage):
    leader, asked, third = await _nodes(stage)
    for reader in (leader, third, asked):
        _hide_saves(stage, leader, 0.3)
        await _write(asked, reader.name.encode())
        await _expect(reader, reader.name.encode())
        await trio.sleep(1.5)


@story
async def follower_forgets_its_commit(stage):
    """It loses power after it has answered, and then reports what it has of the promise."""
    leader, asked, _ = await _nodes(stage)
    _hide_saves(stage, leader, math.inf, reports=False)
    await _write(asked)
    stage.world.hosts.kill(asked.host, power=True, what="loses power")
    reading = _read(leader)
    stage.world.hosts.start(asked.host)
    if not decode_items(await reading).items:
        raise Violation("linearizability", f"{leader.name} misses an acknowledged write")
    stage.heal()


@story
async def witness_is_ahead_of_the_leader(stage):
    """Its read index covers its own commit, which a restart would make it forget."""
    leader, asked, _ = await _nodes(stage)
    _hide_saves(stage, leader, math.inf)
    await _write(asked)
    request = asked.node.reads._request()
    answer = await leader.ask(partial(leader.node.reads.tickets.handle, request, asked.name))
    if answer.index < asked.applied_index:
        raise Violation("linearizability", f"{asked.name} gets the read index {answer.index}")
    stage.heal()


# A voter's task reads when the node starts. That read would tell the leader what the node has
# saved, and make the leader give promises to the third node, too.
PLANS[follower_forgets_its_commit] = PLANS[witness_is_ahead_of_the_leader] = (
    msgspec.structs.replace(FAST, has_voter_tasks=False)
)


@story
async def old_leader_is_asked_by_a_newer_follower(stage):
    old, *_ = await _nodes(stage)
    stage.suspend(old)
    new = await stage.leader(after=old)
    await _write(new)
    stage.wake(old)
    request = ReadIndexRequest(200, new.state.current_term)
    if (await old.ask(partial(old.node.reads.tickets.handle, request, new.name))).index:
        raise Violation("linearizability", f"{old.name} has given a read index")


@story
async def leases_change_before_the_leader_knows(stage):
    """A keep-alive sees a grant and a revocation that a follower has answered."""
    leader, asked, third = await _nodes(stage)
    lease = 1 << 60
    for command, gone in ((LeaseGrant(60_000, id=lease), ()), (LeaseRevoke((lease,)), (lease,))):
        _hide_saves(stage, leader, 0.3)
        await _do(asked, command)
        answer = await third.ask(partial(third.node.leases.keep_alive, [lease], TIMEOUT))
        lost = (*answer.gone, *dict(answer.closed))
        if lost != gone:
            raise Violation("leases", f"after {command} a keep-alive gets {answer}")
        await trio.sleep(0.5)


# ---- batches


def _hold_back(stage, value, seconds):
    stage.world.network.detour = lambda message: (
        seconds if isinstance(message, ForwardRequest) and value in message.commands[0] else 0.0
    )


@story
async def batch_overtakes_another(stage):
    """For a moment, and for longer than the leader lets it wait."""
    _, asked, _ = await _nodes(stage)
    for seconds in (0.01, 0.2):
        _hold_back(stage, b"first", seconds)
        first = _write(asked, b"first")
        await trio.sleep(0.001)
        second = _write(asked, b"second")
        await _within(stage, 2 * seconds, "order of writes", first, second)
        await _expect(asked, b"second")


@story
async def batch_is_given_up(stage):
    """The later ones then do without it."""
    _, asked, _ = await _nodes(stage)
    _hold_back(stage, b"first", math.inf)
    _write(asked, b"first", timeout=0.1)
    await trio.sleep(0.001)
    await _within(stage, 0.5, "writes go on", _write(asked, b"second"))
    await _expect(asked, b"second")
    stage.heal()
