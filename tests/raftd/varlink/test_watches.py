"""Clients that watch keys, with a real node and real sockets, but a virtual clock."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.api.base.limits import Limits
from raftd.varlink.protocol import KV
from tests.raftd.node.cluster import running
from tests.raftd.varlink.clients import A, RawClient, call_bytes, connect, put, serving

LARGE = "AAAA" * 4000
"""The socket holds a few of these."""
WATCH = call_bytes(f"{KV}.Watch", {"key": A}, more=True)


async def revisions(client: RawClient, last: int) -> list[int]:
    """Of all changes that the client gets, up to `last`."""
    found: list[int] = []
    while not found or found[-1] < last:
        message = await client.receive()
        assert message is not None
        assert message["continues"] is True
        if message["parameters"]["events"]:
            found.append(message["parameters"]["revision"])
    return found


@pytest.mark.system
async def test_a_watcher_that_reads_late_gets_the_same_as_others(
    path: Path, tmp_path: Path, autojump_clock: MockClock
) -> None:
    """It may pause for minutes, because a person may read page by page."""
    async with running(tmp_path, 1) as cluster:
        node = (await cluster.leader()).node
        async with serving(path, node):
            writer, quick, late = [await connect(path) for _ in range(3)]
            for client in (quick, late):
                await client.send(WATCH)
            await trio.sleep(1)
            written = []
            for _ in range(60):
                await writer.send(put(value=LARGE))
                answer = await writer.receive()
                assert answer is not None
                written.append(answer["parameters"]["revision"])
                assert await revisions(quick, written[-1]) == written[-1:]
            await trio.sleep(300)
            assert await revisions(late, written[-1]) == written


@pytest.mark.system
async def test_a_change_that_needs_more_memory_than_there_is_for_all_watchers_reaches_all(
    path: Path, tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with running(tmp_path, 1) as cluster:
        node = (await cluster.leader()).node
        async with serving(path, node, limits=Limits(memory_bytes=4 << 20)):
            writer, *watchers = [await connect(path) for _ in range(12)]
            for client in watchers:
                await client.send(WATCH)
            await trio.sleep(1)
            async with trio.open_nursery() as nursery:
                for client in watchers:
                    nursery.start_soon(revisions, client, 1)
                await writer.send(put(value="AAAA" * 150_000))
                answer = await writer.receive()
            assert answer is not None
            assert "error" not in answer
