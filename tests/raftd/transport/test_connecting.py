"""A TCP connection opens soon after a network outage, and also on a slow link."""

import math
import random
import socket

import pytest
import trio

from raftd.transport import hosts
from raftd.transport.errors import NotConnected
from raftd.wire.address import parse

ADDRESS = parse("tls+tcp://192.0.2.1:7001")


class Network:
    """Loses each SYN until `returns_at`, and never repeats one."""

    def __init__(self, returns_at, round_trip):
        self.returns_at = returns_at
        self.round_trip = round_trip
        self.open_sockets = 0
        self.most_sockets = 0

    def socket(self, _family):
        return self

    def __enter__(self):
        self.open_sockets += 1
        self.most_sockets = max(self.most_sockets, self.open_sockets)
        return self

    def __exit__(self, *_):
        self.open_sockets -= 1

    async def connect(self, _address):
        is_lost = trio.current_time() < self.returns_at
        await trio.sleep(math.inf if is_lost else self.round_trip)

    def detach(self):
        return socket.socket().detach()


@pytest.mark.parametrize("seed", range(10))
async def test_a_connection_opens_soon_after_an_outage(seed, monkeypatch, autojump_clock):
    network = Network(random.Random(seed).uniform(0, 4.5), round_trip=0.01)
    monkeypatch.setattr(trio.socket, "socket", network.socket)
    (await hosts.connect(ADDRESS, [ADDRESS.host])).close()
    assert trio.current_time() <= network.returns_at + 0.26
    assert (network.open_sockets, network.most_sockets) == (0, 2)


async def test_the_first_attempt_outlasts_the_others_on_a_slow_link(monkeypatch, autojump_clock):
    network = Network(0, round_trip=3)
    monkeypatch.setattr(trio.socket, "socket", network.socket)
    (await hosts.connect(ADDRESS, [ADDRESS.host])).close()
    assert trio.current_time() == 3


async def test_the_attempts_end_after_the_timeout(monkeypatch, autojump_clock):
    network = Network(math.inf, round_trip=0)
    monkeypatch.setattr(trio.socket, "socket", network.socket)
    with pytest.raises(NotConnected, match=hosts.TIMED_OUT):
        await hosts.connect(ADDRESS, [ADDRESS.host])
    assert trio.current_time() <= hosts.CONNECT_TIMEOUT + hosts.REPEAT_INTERVAL
    assert network.open_sockets == 0
