"""When replies are sent, and how many in one write. A SOCK_SEQPACKET socket shows each write."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
from trio.testing import wait_all_tasks_blocked

from raftd.api.base.access import Caller
from raftd.api.base.limits import Limits, Memory
from raftd.api.base.poller import Poller
from raftd.errors import Busy
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.turns import Owner
from raftd.state_machine.kv import commands
from raftd.varlink.connection import Connection
from raftd.varlink.handlers.call import Call
from tests.raftd.varlink.clients import VERSION, call_bytes, put
from tests.raftd.varlink.fake_node import FakeNode, handlers_of


class PatientNode(FakeNode):
    """Finishes a write when `finish` is called, or refuses it at once if the node is `busy`."""

    def __init__(self) -> None:
        super().__init__()
        self.promises: list[Future[bytes]] = []
        self.busy = False

    def propose(self, body: bytes, *, uid: int, timeout: float) -> Future[bytes]:
        if self.busy:
            return Future.failed(Busy("why"))
        self.promises.append(Future())
        return self.promises[-1]

    def finish(self, *numbers: int) -> None:
        result = commands.encode(commands.Changed(7, existed=True))
        for number in numbers:
            self.promises[number].set(result)


@asynccontextmanager
async def connected(node: FakeNode) -> AsyncIterator[tuple[Connection, socket.socket]]:
    """Run a connection. Yields it with the client's socket, which never blocks."""
    ours, client = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    client.setblocking(False)
    handlers = handlers_of(node)
    caller = Call(Caller(0))
    async with Scheduler().open() as scheduler, trio.open_nursery() as nursery:
        poller, memory = Poller(scheduler), Memory(1 << 20)
        connection = Connection(ours, Owner(0, 1), handlers, caller, Limits(), memory, poller)
        nursery.start_soon(connection.run)
        await wait_all_tasks_blocked()
        yield connection, client
        client.close()


def packets(client: socket.socket) -> list[int]:
    """Return the number of replies in each packet that has arrived."""
    counts: list[int] = []
    try:
        while packet := client.recv(65536):
            counts.append(packet.count(b"\0"))
    except BlockingIOError:
        pass
    return counts


async def test_a_single_reply_is_sent_at_once() -> None:
    node = PatientNode()
    async with connected(node) as (_, client):
        client.send(put())
        await wait_all_tasks_blocked()
        assert packets(client) == []
        node.finish(0)
        assert packets(client) == [1]


async def test_replies_that_are_ready_together_are_sent_together() -> None:
    node = PatientNode()
    async with connected(node) as (_, client):
        client.send(put() * 9 + call_bytes(VERSION))
        await wait_all_tasks_blocked()
        node.finish(1, 0, 2, 4)
        await wait_all_tasks_blocked()
        assert packets(client) == [3]
        node.finish(8, 7, 6, 5, 3)
        await wait_all_tasks_blocked()
        assert packets(client) == [7]


async def test_immediate_replies_are_sent_together() -> None:
    node = PatientNode()
    node.busy = True
    async with connected(node) as (_, client):
        client.send(put() * 50)
        await wait_all_tasks_blocked()
        assert packets(client) == [50]
        client.send(put())
        await wait_all_tasks_blocked()
        assert packets(client) == [1]


async def test_no_call_is_started_after_stop() -> None:
    node = PatientNode()
    async with connected(node) as (connection, client):
        client.send(put())
        await wait_all_tasks_blocked()
        client.send(put())
        connection.stop()
        connection.take_turn()
        await wait_all_tasks_blocked()
        assert len(node.promises) == 1
        node.finish(0)
        assert packets(client) == [1]
