"""Calls over a link that is slow but works."""

from __future__ import annotations

import pytest
import trio

from raftd.transport import peer
from raftd.transport.transport import Unreachable
from tests.raftd.transport.wire import (
    caller,
    eventually,
    port_of,
    probes_per_reconnection,
    proxy,
    transport,
)

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("each_scheme")]

LARGE = 256 << 10


async def brief(request: bytes) -> bytes:
    return request[:10]


async def test_large_messages_arrive_over_a_slow_link(monkeypatch: pytest.MonkeyPatch) -> None:
    """The call does not time out before its bytes have arrived, and the connection is kept."""
    monkeypatch.setattr(peer, "DEAD_TIMEOUT", 0.03)
    monkeypatch.setattr(peer, "EXPECTED_RATE", LARGE // 8)
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.rate = LARGE
        started = trio.Event()

        async def call(request: bytes) -> None:
            promise = client.call("a", request, 0.5, bulk=True)
            started.set()
            assert await promise == request[:10]

        async with trio.open_nursery() as nursery:
            nursery.start_soon(call, b"one" + bytes(LARGE))
            nursery.start_soon(call, b"other" + bytes(LARGE))
            await started.wait()
            with pytest.raises(Unreachable, match="did not respond"):
                await client.call("a", b"too impatient", 0.1)
        assert between.accepted == 2, "one beside the other, none anew"
        assert client._peers["a"].in_flight == 0


async def test_a_link_that_is_slower_than_expected_has_more_time_with_each_attempt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise no large request would ever arrive, and the link would be full all the time."""
    monkeypatch.setattr(peer, "DEAD_TIMEOUT", 0.03)
    monkeypatch.setattr(peer, "EXPECTED_RATE", 16 * LARGE)
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.rate = LARGE
        with pytest.raises(Unreachable, match="did not respond"):
            await client.call("a", bytes(LARGE), 0.01, bulk=True)
        assert await eventually(lambda: client.call("a", bytes(LARGE), 0.01, bulk=True)) == bytes(
            10
        )
        assert peer.MIN_RATE < client._peers["a"]._rate < peer.EXPECTED_RATE


async def test_a_peer_that_was_down_is_not_considered_slow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(peer, "DEAD_TIMEOUT", 0.03)
    monkeypatch.setattr(peer, "EXPECTED_RATE", 4 * LARGE)
    monkeypatch.setattr(peer, "DIAL_TIMEOUTS", (0.2, 0.2))
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.frozen = lambda _: True
        with pytest.raises(Unreachable, match="did not respond"):
            await client.call("a", bytes(LARGE), 0.01, bulk=True)
        known = client._peers["a"]
        assert known._rate < peer.EXPECTED_RATE
        with trio.fail_after(20):
            while known._rate < peer.EXPECTED_RATE:
                with pytest.raises(Unreachable):
                    await client.call("a", b"x", 0.01)
                await trio.sleep(0.005)


async def test_small_requests_do_not_wait_behind_large_ones() -> None:
    """They use a second connection. Bulk requests, which must stay in order, use the first one."""
    handled: list[bytes] = []

    async def handler(request: bytes) -> bytes:
        handled.append(request[:10])
        return b""

    async with transport(handler) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        handled.clear()
        between.frozen = lambda number: number == 1
        large = client.call("a", b"large".ljust(LARGE), 5, bulk=True)
        behind = client.call("a", b"behind it", 5, bulk=True)
        for _ in range(3):
            await eventually(lambda: client.call("a", b"beside", 0.05))
        between.thaw()
        await large
        await behind
        assert handled[:3] == [b"beside"] * 3
        assert {b"large     ", b"behind it"} <= set(handled[3:])
        await client.call("a", b"x", 5)
        client.remove_peer("a")
        assert not client._secondary


async def test_without_a_second_connection_small_requests_share_the_first() -> None:
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.frozen = lambda number: number > 1
        between.rate = LARGE
        large = client.call("a", bytes(LARGE), 5, bulk=True)
        assert await client.call("a", b"small", 5) == b"small"
        assert await large == bytes(10)


async def test_a_dead_connection_is_replaced_regardless_of_the_bytes_in_flight(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(peer, "DEAD_TIMEOUT", 0.03)
    monkeypatch.setattr(peer, "EXPECTED_RATE", LARGE)
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.frozen = lambda number: number == 1
        began = trio.current_time()
        with pytest.raises(Unreachable, match="did not respond"):
            await client.call("a", bytes(LARGE), 0.1, bulk=True)
        assert trio.current_time() - began > 1
        assert await eventually(lambda: client.call("a", b"y", 5, bulk=True)) == b"y"
        connections = between.accepted - probes_per_reconnection()
        assert connections == 3, "the second is the one for what does not wait"


async def test_a_dead_connection_can_be_replaced_before_its_call_times_out(monkeypatch):
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        accepted = between.accepted
        between.frozen = lambda number: number <= accepted
        waiting = client.call("a", b"x", 600)
        client.call("a", bytes(LARGE), 600, bulk=True)
        client.reconnect_if_dead("a")
        await trio.sleep(0.1)
        assert not waiting.is_done

        monkeypatch.setattr(peer, "DEAD_TIMEOUT", 0.03)
        client.reconnect_if_dead("a")
        with pytest.raises(Unreachable, match="was lost"):
            await waiting
        assert await eventually(lambda: client.call("a", b"x", 5)) == b"x"


async def test_a_connection_that_carries_a_large_request_is_not_replaced_early(monkeypatch):
    monkeypatch.setattr(peer, "DEAD_TIMEOUT", 0.03)
    async with transport(brief) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.rate = 2 * LARGE
        large = client.call("a", bytes(LARGE), 60, bulk=True)
        while not large.is_done:
            client.reconnect_if_dead("a")
            await trio.sleep(0.02)
        assert await large == bytes(10)
