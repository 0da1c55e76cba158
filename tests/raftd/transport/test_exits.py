"""The transport reports a peer's exit if its connection closes and a new one is refused."""

import pytest
import trio

from raftd.transport import dialers, hosts
from raftd.transport.errors import ConnectionRefused
from raftd.transport.transport import Unreachable
from tests.raftd.transport.handlers import echo
from tests.raftd.transport.wire import caller, eventually, port_of, proxy, transport, until

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("each_scheme")]


@pytest.fixture
def refusals(monkeypatch):
    """The connection attempts of the dialers that were refused."""
    refused = []
    connect = hosts.connect

    async def counting(address, ips):
        try:
            return await connect(address, ips)
        except ConnectionRefused:
            refused.append(address)
            raise

    monkeypatch.setattr(hosts, "connect", counting)
    monkeypatch.setattr(dialers, "RETRY_DELAYS", (0.01, 0.01))
    return refused


async def test_each_exit_is_reported_once(refusals):
    exits = []
    address = None
    async with caller() as client:
        client.on_peer_exit = exits.append
        for count in range(3):
            async with transport(echo, address) as server:
                address = server.address
                client.set_peer("a", address)
                await eventually(lambda: client.call("a", b"x", 5))
                assert exits == ["a"] * count
                refusals.clear()
            await until(lambda: len(refusals) >= 5)
            assert exits == ["a"] * (count + 1)


async def test_a_peer_that_was_never_connected_has_not_exited(refusals):
    exits = []
    async with transport(echo) as server:
        address = server.address
    async with caller() as client:
        client.on_peer_exit = exits.append
        client.set_peer("a", address)
        await trio.lowlevel.checkpoint()
        await client._dialer("a").diagnose()
        client._dialer("a").redial()
        await until(lambda: len(refusals) >= 5)
    assert not exits


async def test_a_peer_that_accepts_a_new_connection_has_not_exited():
    exits = []
    async with transport(echo) as server, proxy(port_of(server)) as between, caller() as client:
        client.on_peer_exit = exits.append
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        between.cut()
        await until(lambda: between.accepted > 1)
        await eventually(lambda: client.call("a", b"x", 5))
    assert not exits


async def test_a_request_that_was_not_sent_fails_with_the_exit():
    async with caller() as client:
        async with transport(echo) as server:
            client.set_peer("a", server.address)
            await eventually(lambda: client.call("a", b"x", 5))
            client._peers["a"].queues_requests = True  # as if it had not noticed the closing yet
            calls = []
            exited = client._dialer("a").on_exit

            def call_and_exit():
                calls.append(client.call("a", b"y", 1000))
                exited()

            client._dialer("a").on_exit = call_and_exit
        await until(lambda: calls)
        with trio.fail_after(20), pytest.raises(Unreachable, match="was lost") as caught:
            await calls[0]
        assert not caught.value.sent


async def test_a_lost_connection_attempt_is_repeated(monkeypatch):
    """The dialer gets no calls meanwhile, so nothing else restarts the attempt."""
    lost = []
    connect = trio._socket._SocketType.connect

    async def lose_the_first(sock, address):
        if address[1] == port and not lost:
            lost.append(address)
            await trio.sleep_forever()
        await connect(sock, address)

    monkeypatch.setattr(hosts, "CONNECT_TIMEOUT", 1000)
    async with transport(echo) as server, proxy(port_of(server)) as between, caller() as client:
        client.set_peer("a", between.address)
        await eventually(lambda: client.call("a", b"x", 5))
        port = int(between.address.rpartition(":")[2])
        monkeypatch.setattr(trio._socket._SocketType, "connect", lose_the_first)
        between.cut()
        await until(lambda: lost and client._dialer("a").is_connected)
