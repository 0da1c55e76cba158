"""Commands that a follower has its leader append: each is applied once, whatever is lost."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
import trio
from trio.testing import MockClock

from raftd.errors import NoQuorum, OutcomeUnknown
from raftd.node.requests import writes
from raftd.raft.log import EntryType
from raftd.raft.messages import AppendEntriesRequest
from raftd.raft.overlap import MAX_ROUNDS
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import Changed, Compare, Decided, Put, Txn
from raftd.state_machine.state_machine import Command, encode_command
from raftd.transport.transport import Unreachable
from raftd.wire import codec
from raftd.wire.client_messages import (
    MAX_FORWARDED,
    FailedResponse,
    ForwardRequest,
    ForwardResponse,
)
from tests.raftd.node.cluster import Cluster, Host, running, until
from tests.raftd.node.faults import on_answers

RUN = 7


def count_commands(host: Host) -> int:
    log = host.node.core.state.log
    entries = [log.entry(index) for index in range(1, log.last_index + 1)]
    return sum(entry is not None and entry.type is EntryType.COMMAND for entry in entries)


def put(key: bytes) -> bytes:
    return encode_command(Command(key.ljust(8), 0, "n1", commands.encode(Put(key, b"1"))))


def hold_entries(cluster: Cluster, host: Host) -> Callable[[], None]:
    """It does not hear from its leader, until what is returned is called."""
    handler = cluster.network.handlers[host.name]
    healed = trio.Event()

    async def answer(data: bytes, certified: str | None) -> bytes | None:
        if isinstance(codec.decode(data).message, AppendEntriesRequest):
            await healed.wait()
        return await handler(data, certified)

    cluster.network.handlers[host.name] = answer  # type: ignore[assignment]
    return healed.set


# ---- the node whose client writes


async def test_a_write_whose_answer_is_lost_is_done_once_and_answered(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower = (await cluster.followers())[0]
        answers = itertools.count()

        async def lose_the_first() -> None:
            if next(answers) == 0:
                raise Unreachable("the connection broke", sent=True)

        on_answers(cluster, leader, lose_the_first)
        assert await follower.put("a", "1") == Changed(3, False)
        assert await follower.put("b", "1") == Changed(4, False)
        assert count_commands(leader) == 2


async def test_a_write_is_applied_once_although_its_leader_vanishes_before_responding(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """It is committed, and the follower finds it in what it applies later. pitfall 86"""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower, other = await cluster.followers()

        async def vanish() -> None:
            await leader.node.applier.when_applied(3)
            cluster.network.isolate(leader.name, cluster.names)
            await trio.sleep_forever()

        on_answers(cluster, leader, vanish)
        assert await follower.put("a", "1", timeout=20) == Changed(3, False)
        assert await other.get("a", timeout=20) == "1"
        assert [count_commands(host) for host in (follower, other)] == [1, 1]


async def test_a_write_that_vanishes_with_its_leader_is_done_by_the_next_one(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        followers = await cluster.followers()
        handlers = dict(cluster.network.handlers)
        for host in followers:
            hold_entries(cluster, host)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(followers[0].put, "a", "1", 20)
            await until(lambda: count_commands(leader) == 1)
            cluster.network.isolate(leader.name, cluster.names)
            cluster.network.handlers |= handlers
        assert [count_commands(host) for host in followers] == [1, 1]
        cluster.network.heal()
        await until(lambda: leader.node.core.state.log.term(3) != 1)
        assert await leader.get("a") == "1"
        assert count_commands(leader) == 1


async def test_writes_keep_their_order_when_the_leader_changes(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Those that came later wait until the log has decided about the first one."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        for host in (leader, (await cluster.followers())[0]):
            leader = await cluster.leader()
            cluster.network.isolate(leader.name, cluster.names)
            async with trio.open_nursery() as nursery:
                for number in range(20):
                    nursery.start_soon(host.put, "a", str(number), 60)
                    await trio.sleep(0.2)
                cluster.network.heal()
            assert await host.get("a") == "19"


async def test_the_outcome_is_unknown_if_the_call_times_out_before_the_commit(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        followers = await cluster.followers()
        hear_again = [hold_entries(cluster, host) for host in followers]
        with pytest.raises(OutcomeUnknown, match=writes.LATE):
            await followers[0].put("a", "1", timeout=0.3)
        for heal in hear_again:
            heal()
        assert await leader.get("a", timeout=30) == "1"


async def test_a_write_that_never_reached_the_leader_was_not_done(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower = (await cluster.followers())[0]
        del cluster.network.dialled[follower.name, leader.name]
        with pytest.raises(NoQuorum, match="nothing was done"):
            await follower.put("a", "1", timeout=0.3)


# ---- the leader


async def ask(cluster: Cluster, request: ForwardRequest) -> object:
    """What the leader answers to a follower; `None` if that is nothing."""
    leader, follower = await cluster.leader(), (await cluster.followers())[0]
    try:
        return await follower.node.peers.call(leader.name, request, 1)
    except Unreachable:
        return None


async def test_the_leader_appends_a_batch_once(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        term = (await cluster.leader()).node.core.state.current_term
        first, second = [
            ForwardRequest(term, RUN, number, (put(b"a%d" % number), put(b"b%d" % number)))
            for number in (1, 2)
        ]
        answer = await ask(cluster, first)
        assert isinstance(answer, ForwardResponse)
        assert len(answer.results) == 2
        assert await ask(cluster, first) == answer
        assert isinstance(await ask(cluster, second), ForwardResponse)
        assert await ask(cluster, first) == answer
        assert count_commands(await cluster.leader()) == 4
        for number in range(3, 2 + MAX_ROUNDS):
            await ask(cluster, ForwardRequest(term, RUN, number, (put(b"c%d" % number),)))
        assert await ask(cluster, first) is None
        assert count_commands(await cluster.leader()) == 3 + MAX_ROUNDS
        restarted = msgspec.structs.replace(first, run=RUN + 1)
        assert isinstance(await ask(cluster, restarted), ForwardResponse)


@pytest.mark.parametrize("difference", [-1, 1])
async def test_the_leader_appends_nothing_that_is_meant_for_another_term(
    autojump_clock: MockClock, tmp_path: Path, difference: int
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.node.give_up_leadership(timeout=5)
        leader = await cluster.leader()
        term = leader.node.core.state.current_term + difference
        answer = await ask(cluster, ForwardRequest(term, RUN, 1, (put(b"a"),)))
        assert answer == FailedResponse(
            "no-quorum", f"{leader.name} is not the leader of term {term}"
        )
        assert count_commands(leader) == 0


async def test_a_leader_that_was_replaced_answers_nothing(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Other entries have taken the place of the batch, and their results are not its results."""
    async with running(tmp_path) as cluster:
        old = await cluster.leader()
        cluster.network.isolate(old.name, cluster.names)
        request = ForwardRequest(1, RUN, 1, (put(b"a"),))
        answer = old.node.exchange._answers.answer("n9", request)
        new = await cluster.leader(among=[n for n in cluster.names if n != old.name])
        await new.put("b", "1")
        assert not answer.is_done
        cluster.network.heal()
        assert await answer is None


@pytest.mark.long
async def test_the_answer_to_the_most_commands_fits_into_a_message(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """What a transaction has read is not in its result."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("key", "v" * 500_000)
        compare = Compare(b"key", "created", "=", 0)
        body = commands.encode(Txn((compare,) * 100, (), (commands.Get(b"key"),) * 2))
        payload = encode_command(Command(bytes(8), 0, "n1", body))
        answer = await ask(cluster, ForwardRequest(1, RUN, 1, (payload,) * MAX_FORWARDED))
        assert isinstance(answer, ForwardResponse)
        results = [commands.decode_result(result) for result in answer.results]
        assert {type(result) for result in results} == {Decided}
        assert len(msgspec.msgpack.encode(answer)) < 1 << 20, "nodes of every release accept this"


async def test_a_message_with_too_many_commands_is_not_read(
    autojump_clock: MockClock, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running(tmp_path) as cluster:
        assert await ask(cluster, ForwardRequest(1, RUN, 1, (b"",) * (MAX_FORWARDED + 1))) is None
        assert count_commands(await cluster.leader()) == 0
        assert [text for text in caplog.messages if "512" in text] != []


async def test_a_command_that_would_stop_all_nodes_does_not_enter_the_log(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        answer = await ask(cluster, ForwardRequest(1, RUN, 1, (put(b"a"), b"")))
        assert answer.failure == "refused"
        assert count_commands(await cluster.leader()) == 0
