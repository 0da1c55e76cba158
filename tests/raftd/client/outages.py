"""`World`: real nodes in virtual time, and clients that reach them through memory."""

from __future__ import annotations

import math
from contextlib import nullcontext
from types import SimpleNamespace

import trio

from raftd.client import AsyncClient, NoDaemon
from raftd.client.connection import Connection
from raftd.client.pool import Pool
from tests.raftd.ha.agent import elections_nodes

OUTAGES = ("stopped", "killed", "partitioned", "no-quorum")


class World:
    """Outages affect node1. This class is also the `Network` of the clients."""

    can_write = True
    sleep = staticmethod(trio.sleep)

    def __init__(self, directory):
        self.readers = trio.lowlevel.ParkingLot()
        self.nodes = elections_nodes.Nodes(
            directory, 1.5, trio.current_time, self.readers.unpark_all
        )
        self.nodes.outbox = SimpleNamespace(append=lambda job: job())
        self.attempts = 0

    async def client(self, node="node1"):
        """Return a client that has already connected."""
        client = AsyncClient()
        client._pool = Pool(self, node, None, 5.0)
        await client.get("k")
        return client

    async def outage(self, kind, seconds):
        if kind == "partitioned":
            self.nodes.cut("node1", is_cut=True)
        else:
            for name in ("node2", "node3") if kind == "no-quorum" else ("node1",):
                self.nodes.restart(name, seconds, is_planned=kind == "stopped")
        await trio.sleep(seconds)
        self.nodes.cut("node1", is_cut=False)

    async def with_nodes_off(self, action):
        """Stop all nodes, call `action` with each data directory, and start them again."""
        for name in self.nodes.cluster.hosts:
            self.nodes.restart(name, 2, is_planned=False)
        await trio.sleep(1)
        for host in self.nodes.cluster.hosts.values():
            action(host.directory)
        await trio.sleep(6)

    async def connect(self, path, deadline):
        self.attempts += 1
        await trio.lowlevel.checkpoint()
        if path not in self.nodes.streams:
            raise NoDaemon(path, "the socket does not exist")
        machine = SimpleNamespace(name=path, world=self, sockets=self)
        return Connection(path, _Stream(machine, set()))

    def shield(self):
        return trio.CancelScope(shield=True)

    def room(self, deadline):
        return nullcontext()


class _Stream(elections_nodes._Stream):
    async def send(self, data, deadline):
        self._session = trio.CancelScope()  # a watch sends several calls with "more"
        return await super().send(data, deadline)

    async def receive(self, deadline):
        while (data := self.receive_now()) is None:
            with trio.move_on_after(deadline.left() or math.inf):
                await self._machine.world.readers.park()
        return data

    async def _send_part(self, reply, **_):
        if isinstance(reply, bytes):  # a watch encodes its own replies
            self._send(reply)
        else:
            await super()._send_part(reply)
