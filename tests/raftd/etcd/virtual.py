"""`served`: three nodes in virtual time, and a client of gRPC at the port of a follower."""

import struct
from contextlib import asynccontextmanager
from urllib.parse import unquote

import trio

from raftd.api.api import Api
from raftd.config.etcd import Etcd
from raftd.etcd.methods import grpc_path
from raftd.etcd.port import Port
from raftd.scheduler.scheduler import Scheduler
from raftd.state_machine import features
from tests.raftd.api.leasing import CALM
from tests.raftd.etcd.clients import BY_NAME, response_of
from tests.raftd.http.wire import Server, Streams
from tests.raftd.node.cluster import running, until

GRPC = [("content-type", "application/grpc")]


def framed(data):
    return struct.pack(">BI", 0, len(data)) + data


class Rpc:
    def __init__(self, streams, method, body, end, headers):
        self._streams, self._method = streams, method
        self.id = streams.request(grpc_path(BY_NAME[method]), body, end=end, headers=GRPC + headers)

    def send(self, *requests):
        self._streams.write(self.id, _body(self._method, requests))

    def cancel(self):
        self._streams.reset(self.id)

    def read_on(self):
        self._streams.h2.increment_flow_control_window(1 << 29, self.id)

    @property
    def status(self):
        headers = self._streams.headers[self.id]
        if "grpc-status" in headers:
            return int(headers["grpc-status"]), unquote(headers.get("grpc-message", ""))
        return None

    @property
    def responses(self):
        data, found = memoryview(self._streams.bodies[self.id]), []
        while len(data) >= (end := 5 + int.from_bytes(data[1:5])):
            found.append(response_of(self._method).FromString(bytes(data[5:end])))
            data = data[end:]
        return found


def _body(method, requests):
    return b"".join(
        framed(BY_NAME[method].request(**each).SerializeToString()) for each in requests
    )


class Served:
    def __init__(self, cluster, host, port, server):
        self.cluster, self.host, self.port, self.server = cluster, host, port, server
        self.streams = Streams(server.connect())

    def raw(self, method, body, *, end=True, headers=()):
        return Rpc(self.streams, method, body, end, [*headers])

    async def begin(self, method, *requests, headers=()):
        end = method not in {"Watch", "LeaseKeepAlive"}
        rpc = self.raw(method, _body(method, requests), end=end, headers=headers)
        await self.wait()
        return rpc

    async def call(self, method, **request):
        """The response, or the status if there is none."""
        rpc = await self.begin(method, request)
        while rpc.status is None:
            await self.wait(1)
        return rpc.responses[0] if rpc.responses else rpc.status

    async def wait(self, seconds=0.1):
        await self.streams.settle()
        await trio.sleep(seconds)
        await self.streams.settle()

    def isolate(self):
        self.cluster.network.isolate(self.host.name, self.cluster.names)


@asynccontextmanager
async def port_of(cluster, host, directory):
    """Open an etcd port on a running node."""
    async with Scheduler().open() as scheduler:
        api = Api(host.node, reload=bool)
        api.leases._renewer.boot_clock = trio.current_time
        await until(lambda: host.node.feature_level >= features.BASELINE)
        port = Port(scheduler, api, Etcd(), directory)
        scheduler.in_task(port.serve)
        async with Server(scheduler, listener=port.listener) as server:
            yield Served(cluster, host, port, server)


@asynccontextmanager
async def served(directory, settings=CALM):
    async with running(directory, raft=settings, segment_bytes=4 << 20) as cluster:
        host, _ = await cluster.followers()
        async with port_of(cluster, host, directory) as port:
            yield port


PROGRESS = {"progress_request": {}}
"""The request for the progress of a watch stream."""


def create(key, **more):
    """Return the request that creates a watch."""
    return {"create_request": {"key": key, **more}}
