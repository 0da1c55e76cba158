"""Stories about the basic rules of a node: leadership, leases and writes."""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial

import msgspec
import trio

from raftd.errors import CallFailed, LeaseLost, NoQuorum, OutcomeUnknown
from raftd.raft.messages import (
    AppendEntriesRequest,
    RequestVoteRequest,
    RequestVoteResponse,
    TimeoutNowRequest,
)
from raftd.raft.state import Settings
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Put, decode_result, encode
from raftd.wire.client_messages import KeepAliveResponse
from tests.simulation.simulator.process import Process
from tests.simulation.simulator.stage import ORDINARY_LEASES, PLANS, TIMEOUT, Stage, Story
from tests.simulation.simulator.violation import Violation

ALL: dict[str, Story] = {}
_ONCE = encode(Put(b"once", b""))


def story(function: Story) -> Story:
    ALL[function.__name__.replace("_", "-")] = function
    return function


def leader_path_story(function: Story) -> Story:
    """The sessions have ordinary leases, so the leader renews them."""
    PLANS[function] = ORDINARY_LEASES
    return story(function)


# ---- leadership


@story
async def transfer_to_nobody(stage):
    """The request to take over is lost."""
    _, target, _ = await stage.nodes()
    await trio.sleep(2)
    stage.delay(TimeoutNowRequest, math.inf)
    with suppress(CallFailed):
        await stage.transfer_leadership(target)
    await trio.sleep(5)


@story
async def longer_log_of_an_older_term(stage):
    """An old leader with uncommitted entries comes back when its successor fails."""
    old = await stage.leader()
    await trio.sleep(1)
    stage.cut_off(old)
    for _ in range(10):
        _write(old, encode(Put(b"uncommitted", b"")))
    new = await stage.leader(after=old)
    await _write(new, _ONCE)
    stage.cut_off(new)
    await trio.sleep(10)


@story
async def vote_arrives_in_the_next_term(stage):
    """A candidate gets each vote so late that it may be campaigning again. Its requests in that
    next term are lost."""
    old = await stage.leader()
    term = old.state.current_term

    def detour(message):
        match message:
            case RequestVoteResponse(pre_vote=False):
                return 1.9
            case RequestVoteRequest(pre_vote=False) if (message.term - term) % 2 == 0:
                return math.inf
        return math.inf if isinstance(message, AppendEntriesRequest) else 0.0

    stage.world.network.detour = detour
    await trio.sleep(30)
    stage.heal()


# ---- leases


@story
async def sleeping_leader(stage: Stage) -> None:
    """The next leader ends the lease. The old one wakes up, and gets a keep-alive."""
    old = await stage.leader()
    lease = await stage.grant(old)
    await trio.sleep(2)
    stage.suspend(old)
    await stage.ended(lease)
    stage.wake(old)
    await stage.keep_alive(old, lease)


@story
async def lease_of_the_next_leader(stage: Stage) -> None:
    """An old leader gets a keep-alive for a lease that it has never heard of."""
    old = await stage.leader()
    await trio.sleep(2)
    stage.suspend(old)
    lease = await stage.grant(await stage.leader(after=old))
    stage.wake(old)
    with suppress(NoQuorum):
        answer = await old.ask(partial(old.node.leases.keep_alive, [lease], TIMEOUT))
        for each in answer.gone:
            stage.world.locks.lost(LeaseLost(each, f"{old.name} says that it is gone"))


@story
async def end_in_the_log(stage: Stage) -> None:
    """A keep-alive comes when the end of its lease is in the log, but not committed."""
    leader, lease = await _uncommitted_end(stage)
    await stage.keep_alive(leader, lease)
    stage.heal()
    await stage.ended(lease)


@story
async def end_in_the_log_of_an_old_leader(stage: Stage) -> None:
    """The next leader gets a keep-alive, and fails before it has committed anything. The old one
    wins again, because its log is longer, and commits the end."""
    old, lease = await _uncommitted_end(stage)
    stage.cut_off(old)
    new = await stage.leader(after=old)
    await stage.keep_alive(new, lease)
    stage.heal()
    stage.cut_off(new)
    await stage.ended(lease)


async def _uncommitted_end(stage: Stage) -> tuple[Process, int]:
    leader = await stage.leader()
    lease = await stage.grant(leader)
    await trio.sleep(14)
    stage.lose_entries()
    await stage.until(lambda: leader.state.log.last_index > leader.state.commit_index)
    return leader, lease


@leader_path_story
async def leader_comes_back(stage: Stage) -> None:
    """Meanwhile another leader got the keep-alives, for longer than the lease lasts."""
    first, second, holder = await stage.nodes()
    session = await stage.session(holder)
    await trio.sleep(2)
    await stage.transfer_leadership(second)
    await trio.sleep(20)
    stage.cut_off(holder)
    await stage.transfer_leadership(first)
    await stage.ended(session.id)


@leader_path_story
async def slow_answers(stage: Stage) -> None:
    """The answers to the last keep-alives take longer than the leader's margin."""
    _, holder, _ = await stage.nodes()
    lease = await stage.grant(holder)
    session = await stage.session(holder)
    holder.host.slew(stage.world.now, 0.9)  # this uses up the allowance in `until_ms`
    stage.delay(KeepAliveResponse, 4.0)
    await stage.keep_alive(holder, lease)
    await trio.sleep(1)
    stage.world.network.cut |= {(holder.name, other) for other in stage.world.nodes}
    await stage.ended(lease, session.id)


@leader_path_story
async def late_resume(stage: Stage) -> None:
    """A node is cut off, and restarted when the lease of its client is almost over."""
    _, holder, _ = await stage.nodes()
    session = await stage.session(holder)
    await trio.sleep(1)
    stage.cut_off(holder)
    await trio.sleep(10)
    with suppress(NoQuorum):
        await stage.session(await stage.restart(holder), resume=session.id)
    await stage.ended(session.id)


@story
async def fast_leader(stage: Stage) -> None:
    """Its clock is 1 % fast. One of the leases is kept alive just before it looks at them."""
    leader, holder, _ = await stage.nodes()
    stage.world.nemesis.run_clock(leader.host, 1.01)
    holder.host.slew(stage.world.now, 0.9)  # this uses up the allowance in `until_ms`
    leases = [await stage.grant(holder, ttl=60) for _ in range(4)]
    await trio.sleep(2)
    for lease in leases:
        await stage.keep_alive(holder, lease)
        await trio.sleep(0.25)
    await stage.ended(*leases)


@story
async def long_lease(stage: Stage) -> None:
    """A leader writes down the age of a lease, answers a keep-alive, and fails."""
    leader, holder, _ = await stage.nodes()
    lease = await stage.grant(holder, ttl=70)
    await trio.sleep(65)
    await stage.keep_alive(holder, lease)
    stage.cut_off(leader)
    await stage.ended(lease)


@story
async def waiter_without_a_key(stage: Stage) -> None:
    """The lease of the first who waits for a lock is revoked. Then the holder leaves."""
    nodes = await stage.nodes()
    sessions = []
    for node in nodes:
        sessions.append(await stage.session(node, lock=b"lock"))
        await stage.until(lambda: sessions[-1].place)
    holder, first, second = sessions
    await stage.revoke(nodes[0], first.id)
    await stage.revoke(nodes[0], holder.id)
    await trio.sleep(1)
    told = [each.id for each in (first, second) if each.place and each.place.before == 0]
    if told != [second.id]:
        raise Violation("one holder", f"the sessions {told} were told that they have the lock")


# ---- ordinary leases of 2 s, with short election timeouts


def lan_story(function: Story) -> Story:
    settings = Settings(election_timeout=(0.2, 0.4), heartbeat_interval=0.05)
    PLANS[function] = msgspec.structs.replace(ORDINARY_LEASES, settings=settings)
    return story(function)


@lan_story
async def short_session_and_failing_leaders(stage: Stage) -> None:
    """The holder never has to stop. Its node has a usual session, too."""
    _, holder, other = await stage.nodes()
    await stage.session(holder)
    session = await stage.session(holder, ttl=2)

    async def rely(seconds: float) -> None:
        for _ in range(int(seconds / 0.02)):
            await trio.sleep(0.02)
            left = session.until_ms / 1000 - holder.host.lease_clock.local(stage.world.now)
            if left < 0.8:
                raise Violation("a live holder keeps its lease", f"only {left:.3f} s are left")

    for number in range(5):
        if await stage.leader() is holder:
            await stage.transfer_leadership(other)
        await rely(0.5 + 0.2 * number)
        stage.cut_off(await stage.leader())
        await rely(1)
        stage.heal()
        await rely(0.5)


@lan_story
async def short_lock_of_a_dead_host(stage: Stage) -> None:
    """The next one gets the lock in time, also if the holder was the leader."""
    for number, bound in ((1, 2.5), (0, 3.2)) * 2:
        nodes = await stage.nodes()
        lock = b"lock %f" % stage.world.now
        held = await stage.session(nodes[number], lock=lock, ttl=2)
        await stage.until(partial(getattr, held, "place"))
        waiting = await stage.session(nodes[2], lock=lock, ttl=2)
        await trio.sleep(1.1)
        stage.cut_off(nodes[number])
        await trio.sleep(bound)
        if waiting.place is None or waiting.place.before:
            raise Violation("dead leases end", f"nobody has the lock after {bound} s")
        stage.heal()
        await trio.sleep(1)


@lan_story
async def short_leases_and_a_fast_leader(stage: Stage) -> None:
    """Its clock is 8 % fast, which the margin covers. It also stands still for a moment."""
    leader, holder, _ = await stage.nodes()
    stage.world.nemesis.run_clock(leader.host, 1.08)
    holder.host.slew(stage.world.now, 0.9)  # this uses up the allowance in `until_ms`
    leases = [await stage.grant(holder, ttl=2) for _ in range(16)]
    await trio.sleep(0.5)
    for lease in leases:
        await stage.keep_alive(holder, lease)
    leader.stop()
    await trio.sleep(0.1)
    leader.resume()
    await stage.ended(*leases)


# ---- writes


@story
async def write_in_a_snapshot(stage: Stage) -> None:
    """A node forwards a write, and hears nothing more until another leader sends a snapshot."""
    old, new, asked = await stage.nodes()
    await trio.sleep(1)
    stage.world.network.cut.add((old.name, asked.name))
    write = _write(asked, _ONCE)
    await trio.sleep(0.5)
    stage.cut_off(asked)
    await stage.transfer_leadership(new)
    await _answer_by_a_snapshot(stage, new, write)


@story
async def write_lost_with_a_log(stage: Stage) -> None:
    """A write is only in the log of a leader that is cut off. A snapshot replaces that log."""
    old = await stage.leader()
    await trio.sleep(1)
    stage.cut_off(old)
    write = _write(old, _ONCE)
    await _answer_by_a_snapshot(stage, await stage.leader(after=old), write)


@story
async def repeated_write_is_refused(stage: Stage) -> None:
    """The leader commits a forwarded write, and its response is lost. It has stepped down when the
    write is repeated, and refuses it. The next leader must not append the write again."""
    old, new, asked = await stage.nodes()
    network = stage.world.network
    await trio.sleep(1)
    network.cut |= {(old.name, asked.name), (new.name, asked.name)}
    write = _write(asked, _ONCE)
    await trio.sleep(0.1)
    await stage.transfer_leadership(new)
    stage.delay(RequestVoteResponse, math.inf)  # The node does not learn of the new term yet.
    network.cut.remove((old.name, asked.name))
    await trio.sleep(6)
    stage.heal()
    network.starved.add(asked.name)
    await trio.sleep(1)
    network.starved.clear()
    result = await write
    stage.world.outcomes.acknowledged(_ONCE, decode_result(result).revision, result)


def _write(process: Process, body: bytes) -> Future[bytes]:
    return process.ask(partial(process.node.propose, body, uid=1, timeout=60))


async def _answer_by_a_snapshot(stage: Stage, leader: Process, write: Future[bytes]) -> None:
    """No entry comes after the snapshot."""
    while leader.state.log.base_index < 20:
        await _write(leader, encode(Put(b"filler", bytes(1000))))
    await leader.order(leader.node.take_snapshot)
    stage.heal()
    try:
        result = await write
    except OutcomeUnknown as error:
        raise Violation("exactly once", f"a majority answers, but: {error}") from error
    stage.world.outcomes.acknowledged(_ONCE, decode_result(result).revision, result)


@story
async def short_timers_on_an_idle_node(stage: Stage) -> None:
    """Each timer is due long before the next heartbeat, which would wake the node up."""
    *_, follower = await stage.nodes()

    async def wait() -> None:
        await trio.sleep(0.013)  # The turn that has started this task is over.
        due: Future[None] = Future()
        follower.node.core.scheduler.at(trio.current_time() + 0.002, partial(due.set, None))
        await due

    for _ in range(20):
        began = stage.world.now
        await follower.order(wait)
        if (seconds := stage.world.now - began) > 0.03:
            raise Violation("timers are on time", f"a wait of 0.015 s took {seconds:.3f} s")
