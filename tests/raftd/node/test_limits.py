"""The limits on waiting reads and on their responses, and the timeouts of calls."""

from types import SimpleNamespace

import pytest
import trio

from raftd.errors import Busy, NoQuorum, OutcomeUnknown
from raftd.node.requests import reads
from raftd.node.requests.lanes import CLIENT
from raftd.state_machine.kv import queries
from tests.raftd.node.cluster import running

QUERY = queries.encode(queries.Range(b""))


async def test_a_read_beyond_the_limit_is_rejected_as_busy(tmp_path, monkeypatch):
    monkeypatch.setattr(reads, "MAX_WAITING", 10)
    async with running(tmp_path, 1) as cluster:
        node = (await cluster.leader()).node
        results = [node.read(QUERY, stale=False, timeout=5, reader=CLIENT) for _ in range(11)]
        assert isinstance(results[-1].error, Busy)
        assert await results[0]


async def test_a_response_is_produced_only_when_the_client_has_room(tmp_path):
    async with running(tmp_path, 1) as cluster:
        node, callbacks = (await cluster.leader()).node, []
        read = node.read(QUERY, stale=False, timeout=5, reader=CLIENT)
        read.recipient = SimpleNamespace(is_gone=False, has_room=False, when_room=callbacks.append)
        await trio.sleep(1)
        assert not read.is_done
        read.recipient.has_room = True
        callbacks.pop()()
        assert await read


async def test_a_call_without_a_quorum_times_out(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        cluster.network.isolate(leader.name, cluster.names)
        with trio.fail_after(4), pytest.raises(OutcomeUnknown):
            await leader.put("a", "1", timeout=3)
        with trio.fail_after(4), pytest.raises(NoQuorum):
            await leader.get("a", timeout=3)
