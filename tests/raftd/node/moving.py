"""Clusters in virtual time whose messages go to addresses instead of names."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from raftd.node.core import NodeSettings
from raftd.raft.changes import SetAddress
from raftd.raft.state import Settings
from raftd.transport.transport import Unreachable
from tests.raftd.node.cluster import HEARTBEAT_S, Cluster, Host, Port, Weather
from tests.raftd.node.membership import change

NAMES = ("n1", "n2", "n3")
OLD = {name: f"tcp://{name}.old.test:1" for name in NAMES}
NEW = {name: f"tcp://{name}.new.test:1" for name in NAMES}
_INITIAL = {f"memory:{name}": OLD[name] for name in NAMES}
"""The addresses in a new data directory lead to the old network too."""


class AddressPort(Port):
    """Listens on an address. The network's `handlers` and `cut` contain addresses."""

    def set_peer(self, name, address):
        if self._network.dialled.get((self._name, name)) != address:
            self.remove_peer(name)
        super().set_peer(name, address)

    async def call_at(self, peer, address, request, timeout):
        del peer
        with trio.move_on_after(timeout / 2):
            return await self._exchange(address, request)
        raise Unreachable(f"{address} does not respond")

    async def _call(self, peer, request, timeout):
        with trio.move_on_after(timeout) as scope:
            self._calls.append((peer, scope))
            try:
                return await self._exchange(self._network.dialled.get((self._name, peer)), request)
            finally:
                self._calls.remove((peer, scope))
        raise Unreachable(f"{peer} does not respond")

    async def _exchange(self, address, request):
        address = _INITIAL.get(address, address)
        if (self._name, address) in self._network.blocked:
            await trio.sleep_forever()
        await self._hop(self._name, address)
        handler = self._network.handlers.get(address)
        response = None if handler is None else await handler(request, None)
        if response is None:
            await trio.sleep_forever()
        await self._hop(address, self._name)
        return response


class AddressHost(Host):
    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.address = OLD[name]

    def _port(self):
        return AddressPort(self.cluster.network, self.address)

    @property
    def is_up(self):
        return self.address in self.cluster.network.handlers

    def dials(self, name):
        return self.cluster.network.dialled[self.address, name]

    async def start_with(self, members):
        """Start with this [members] table, and listen on the node's own address in it."""
        self.configured = dict(members)
        self.address = members[self.name]
        self.error = None
        await self.cluster.network.nursery.start(self.run)

    def copy(self):
        """Return a stopped host with a copy of this host's disk."""
        copy = AddressHost(self.cluster, self.name)
        copy.directory = self.directory.with_name(f"copy-of-{self.name}")
        shutil.copytree(self.directory, copy.directory)
        return copy

    async def outdated(self):
        """Return the findings about outdated addresses, by member."""
        findings = (await self.node.status(timeout=1.0)).findings
        return {found.subject: found for found in findings if found.code == "address-outdated"}


@asynccontextmanager
async def unchanged(directory: Path) -> AsyncIterator[Cluster]:
    """Run three nodes whose membership has never changed."""
    settings = NodeSettings(Settings(heartbeat_interval=HEARTBEAT_S))
    async with trio.open_nursery() as nursery:
        cluster = Cluster(directory, nursery, [*NAMES], settings, 64 << 10, Weather())
        cluster.hosts = {name: AddressHost(cluster, name) for name in NAMES}
        await cluster.start()
        await (await cluster.leader()).put("before", "yes")
        await trio.sleep(0.4)
        with trio.fail_after(300):
            yield cluster
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def on_old_network(directory: Path) -> AsyncIterator[Cluster]:
    """Run three nodes that membership changes have given the addresses in OLD."""
    async with unchanged(directory) as cluster:
        await store(cluster, OLD)
        yield cluster


async def stop(cluster):
    for name in NAMES:
        await cluster.crash(name)


async def move(cluster, members, started=NAMES):
    await stop(cluster)
    for name in started:
        await cluster[name].start_with(members)


def has_confirmed(host):
    """Return whether the host reaches both other members at the addresses in its file."""
    return len([*host.node.peers.routes.facts()]) == 2


async def store(cluster, addresses):
    """Store these addresses, without force."""
    for name, address in addresses.items():
        report = await change(await cluster.leader(), SetAddress(name, address))
        assert report.refused is None, report
    await trio.sleep(0.4)
