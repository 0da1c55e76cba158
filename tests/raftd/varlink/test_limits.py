"""The limits on connections and messages, with socket pairs instead of a listening server."""

import socket
from contextlib import ExitStack

import pytest

from raftd.api.base.limits import Limits, Memory
from raftd.scheduler.turns import Owner
from raftd.varlink import protocol
from raftd.varlink.incoming import Incoming
from raftd.varlink.message import Malformed
from raftd.varlink.server import _Server
from tests.raftd.varlink.fake_node import FakeNode, handlers_of


async def test_a_connection_beyond_the_limit_is_rejected(scheduler):
    limits = Limits(connections=2)
    server = _Server(scheduler, handlers_of(FakeNode()), limits, lambda _: Owner(1000, 1))
    with ExitStack() as stack:
        for _ in range(3):
            accepted, client = map(stack.enter_context, socket.socketpair())
            server._add(accepted)
        assert len(server._budget.connections) == 2
        assert protocol.TOO_MANY_CONNECTIONS.encode() in client.recv(1000, socket.MSG_DONTWAIT)


async def test_a_message_is_rejected_as_soon_as_it_exceeds_the_limit():
    accepted, client = socket.socketpair()
    with accepted, client:
        incoming = Incoming(accepted, Limits(message_bytes=1000), Memory(1 << 20))
        client.sendall(b" " * 1000)
        assert incoming.receive()
        client.sendall(b" ")
        with pytest.raises(Malformed, match="exceeds the limit"):
            incoming.receive()
