"""The order law in whole drivers: what leaves, and what is applied, is on this node's disk.

Paper 5.1 and Figure 2: persistent state is "updated on stable storage before responding to RPCs".
"""

from __future__ import annotations

from pathlib import Path

import trio
from trio.testing import MockClock

from raftd.node.peers.exchange import TIMEOUT_FACTOR
from raftd.raft.messages import AppendEntriesRequest, AppendEntriesResponse
from tests.raftd.node.cluster import Cluster, Host, running, until

ANY_ID = 1 << 40


async def stalled(cluster: Cluster, host: Host) -> int:
    """From now on the node cannot save the entry at that index, nor any behind it."""
    leader = await cluster.leader()
    await leader.put("a", "1")
    last = leader.node.core.state.log.last_index
    await until(lambda: host.node.applier.applied_index >= last)
    host.stalled = trio.Event()
    return host.disk.last_index + 1


def last_entry_again(host: Host, request_id: int) -> AppendEntriesRequest:
    """As a leader sends it that has had no answer."""
    state = host.node.core.state
    last = state.log.last_index
    entry, before = state.log.entry(last), state.log.term(last - 1)
    assert entry is not None
    assert before is not None
    return AppendEntriesRequest(
        state.current_term, last - 1, before, state.commit_index, request_id, (entry,)
    )


async def test_a_response_waits_for_an_earlier_save_that_is_in_progress(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The request needs no save of its own, but its response confirms an entry that is not yet
    durable. pitfalls 2, 38"""
    async with running(tmp_path) as cluster:
        leader, follower = await cluster.leader(), (await cluster.followers())[0]
        index = await stalled(cluster, follower)
        await leader.put("b", "2")
        await until(lambda: follower.node.core.state.log.last_index >= index)
        request = last_entry_again(follower, ANY_ID)
        answer = follower.node.exchange._answer_request(leader.name, request)
        await trio.sleep(0.5)
        assert follower.disk.last_index < index
        assert not answer.is_done
        assert follower.stalled is not None
        follower.stalled.set()
        response = await answer
        assert isinstance(response, AppendEntriesResponse)
        assert response.success
        assert index <= response.match_index <= follower.disk.last_index


async def test_a_leader_applies_only_what_it_has_saved(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The followers commit the entry without the leader. If the leader applied it, its state would
    be ahead of its log. pitfall 37"""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        index = await stalled(cluster, leader)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.put, "b", "2")
            await until(lambda: leader.node.core.state.commit_index >= index)
            assert leader.disk.last_index < index
            assert leader.store.last_applied == leader.node.applier.applied_index == index - 1
            assert leader.stalled is not None
            leader.stalled.set()
        assert await leader.get("b") == "2"


async def test_a_request_that_the_algorithm_ignores_times_out(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Otherwise such requests would accumulate for as long as a disk is stalled."""
    async with running(tmp_path) as cluster:
        leader, follower = await cluster.leader(), (await cluster.followers())[0]
        index = await stalled(cluster, follower)
        await leader.put("b", "2")
        await until(lambda: follower.node.core.state.log.last_index >= index)
        exchange = follower.node.exchange
        request = last_entry_again(follower, ANY_ID)
        answer = exchange._answer_request(leader.name, request)
        with trio.fail_after((TIMEOUT_FACTOR + 2) * exchange._timeout):
            assert (await answer).failure == "busy"
        assert (leader.name, ANY_ID) not in exchange._unanswered
        assert follower.disk.last_index < index
        assert follower.stalled is not None
        follower.stalled.set()
