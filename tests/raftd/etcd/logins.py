"""`doors` opens etcd ports that require a login on two followers, in virtual time."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from raftd.api.api import Api
from raftd.api.auth import password_hash
from raftd.api.auth.client_list import Client
from raftd.api.auth.logins import TOKENS
from raftd.config.etcd import Etcd
from raftd.etcd.port import Port
from raftd.scheduler.scheduler import Scheduler
from raftd.state_machine import features
from tests.raftd.api.callers import ROOT
from tests.raftd.api.leasing import CALM
from tests.raftd.etcd.virtual import Served
from tests.raftd.http.wire import Server, Streams
from tests.raftd.node.cluster import running, until

APP = Client(write=(b"/app/",))
WATCH = {"create_request": {"key": b"/app/k"}}
HASHING = 0.06


class Door(Served):
    """A connection to one port."""

    async def ask(self, method, token=None, **request):
        rpc = await self.begin(method, request, headers=[("token", token)] if token else [])
        while rpc.status is None:
            await self.wait(0.5)
        return rpc.responses[0] if rpc.responses else rpc.status

    async def log_in(self, name="app", password="secret", token=None):
        found = await self.ask("Authenticate", token, name=name, password=password)
        return getattr(found, "token", found)

    async def read(self, token, key=b"/app/k"):
        found = await self.ask("Range", token, key=key, serializable=True)
        return found if isinstance(found, tuple) else "served"

    async def add(self, client=APP, password="secret", name="app"):
        return (await self.port.api.clients.add(name, client, password, **ROOT))[0]

    async def tokens(self):
        return (await self.port.api.store.range(TOKENS, **ROOT)).items

    def anew(self, host="192.0.2.1"):
        other = Door(self.cluster, self.host, self.port, self.server)
        other.streams = Streams(self.server.connect(host))
        return other


@pytest.fixture(autouse=True)
def cheap_hashes(monkeypatch):
    monkeypatch.setattr(password_hash, "COST", 4)


@asynccontextmanager
async def doors(directory, *, needs_login=True):
    async def slowly(function, *arguments):
        await trio.sleep(HASHING)
        return function(*arguments)

    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(running(directory, raft=CALM))
        scheduler = await stack.enter_async_context(Scheduler().open())
        scheduler.in_thread, made = slowly, []
        for host in await cluster.followers():
            await until(lambda host=host: host.node.feature_level >= features.BASELINE)
            api = Api(host.node, reload=bool)
            api.leases._renewer.boot_clock = trio.current_time
            port = Port(scheduler, api, Etcd(plaintext_needs_login=needs_login), directory)
            scheduler.in_task(port.serve)
            server = await stack.enter_async_context(Server(scheduler, listener=port.listener))
            made.append(Door(cluster, host, port, server))
        yield made
