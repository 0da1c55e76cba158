"""`Nodes`: the real cluster of elections.py. `Sockets` leads an agent's client library to the real
handlers of its node, through memory."""

from __future__ import annotations

import math
import shutil
from collections import deque
from contextlib import asynccontextmanager
from functools import cache, partial

import trio

from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.api.metrics.requests import no_results
from raftd.client.blocking import BlockingNetwork
from raftd.client.connection import Connection
from raftd.client.errors import NoDaemon
from raftd.errors import NoQuorum
from raftd.node.core import NodeSettings
from raftd.raft.state import Settings
from raftd.scheduler.turns import Owner
from raftd.varlink import idl, message, protocol
from raftd.varlink.handlers import dispatch
from raftd.varlink.handlers.call import Call, Later
from raftd.varlink.handlers.kv import KV
from raftd.varlink.handlers.leases import Leases
from raftd.varlink.handlers.node import NodeCalls
from raftd.workloads.keys import UNITS
from tests.raftd.node.cluster import Cluster, Weather

NODES = ("node1", "node2", "node3")
ROOT = Caller.of(Owner(0, 1))
ADMIN = {"caller": ROOT, "timeout": 1.0}


class Near(Weather):
    """Each wait for a time would cost two turns of the event loop."""

    async def hop(self, source, target):
        pass

    async def work(self, what):
        pass


@cache
def _interface(name):
    return idl.parse(protocol.interface_text(name))


class Nodes:
    """node3 leads if it can. Heartbeats are rare, because they take most of the CPU time."""

    def __init__(self, directory, election_s, clock, wake_up):
        raft = Settings((election_s * 0.8, election_s), election_s * 0.35)
        self._settings = NodeSettings(raft, 2 << 20, 1 << 30, 0)
        self._directory = directory
        self._clock = clock
        self._cut = set()
        self._restarting = set()
        self.streams = {name: set() for name in NODES}
        """The connections to each node that is running."""
        self._apis = {}
        self._methods = {}
        self.wake_up = wake_up
        self.outbox = deque()
        """What other threads want done in the event loop."""

    @asynccontextmanager
    async def running(self):
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self.cluster = Cluster(
                self._directory, nursery, [*NODES], self._settings, 64 << 10, Near()
            )
            self.cluster.priorities = {"node3": 2}
            await self.cluster.start()
            first = await self.cluster.leader()
            if first.name != "node3":  # its priority would take effect only after ten timeouts
                await first.node.transfer_leadership("node3", timeout=5)
            await self.cluster.leader(among=["node3"])
            # As on a real clock, keep-alives are not due at exactly a whole millisecond, where
            # rounding would decide whether they wait for another tick.
            await trio.sleep_until(math.ceil(trio.current_time()) + 0.0005)
            for name in NODES:
                self._serve(name)
            yield
            nursery.cancel_scope.cancel()

    def _serve(self, name):
        api = self._apis[name] = Api(self.cluster[name].node, reload=bool)
        api.leases._renewer.boot_clock = self._clock
        api.locks.dequeue_dead_standbys()
        self._methods = {}

    def restart(self, name, away_s, *, is_planned=True):
        """Begin to restart a node."""
        if name not in self._restarting:
            self._restarting.add(name)
            job = partial(self._restart, name, away_s, is_planned=is_planned)
            self.outbox.append(partial(self._nursery.start_soon, job))

    async def _restart(self, name, away_s, *, is_planned):
        if is_planned:
            await self._apis[name].leases.keep_before_stopping()
            await self.cluster[name].node.give_up_leadership(timeout=1)
        for each in self.streams.pop(name):
            each.hang_up()
        self.cluster[name].scope.cancel()
        await trio.sleep(away_s)
        await self.cluster.start(name)
        self._serve(name)
        self.streams[name] = set()
        self._restarting.remove(name)

    async def replace_cluster(self, *, keeps_id=False):
        """Like a restore, give the nodes a new cluster ID and no leases, after a pause. With
        `keeps_id`, they are set up again from unchanged files."""
        last_index = max(self.cluster[name].node.applied_index for name in NODES)
        for name in NODES:
            for each in self.streams.pop(name):
                each.hang_up()
            self.cluster[name].scope.cancel()
        await trio.sleep(20)
        if not keeps_id:
            self.cluster.cluster_id = b"%16d" % self._clock()
        for name in NODES:
            shutil.rmtree(self.cluster[name].directory)
            await self.cluster.start(name)
            self._serve(name)
        if not keeps_id:
            await self._skip_to(last_index)
        for name in NODES:
            self.streams[name] = set()

    async def _skip_to(self, index):
        """Use up the IDs of the former cluster's leases, because a restore never reuses them."""
        leader = await self.cluster.leader(among=[name for name in NODES if name not in self._cut])
        while leader.node.applied_index < index:
            await self._apis[leader.name].store.put(b"filler", b"", 0, **ADMIN)

    def freeze_disks(self, *, are_frozen):
        for host in self.cluster.hosts.values():
            if are_frozen:
                host.stalled = host.stalled or trio.Event()
            elif host.stalled is not None:
                self.outbox.append(host.stalled.set)
                host.stalled = None

    def cut(self, name, *, is_cut):
        self._cut = self._cut | {name} if is_cut else self._cut - {name}
        self.cluster.network.heal()
        for each in self._cut:
            self.cluster.network.isolate(each, [*NODES])

    def block_calls(self, name, callers):
        """Drop the requests of exactly these callers to a node, which can still call them."""
        network = self.cluster.network
        network.blocked = {pair for pair in network.blocked if pair[1] != name}
        network.blocked |= {(caller, name) for caller in callers}

    def deliver(self):
        while self.outbox:
            self.outbox.popleft()()

    def method(self, node, name):
        if (node, name) not in self._methods:
            api, (prefix, _, verb) = self._apis[node], name.rpartition(".")
            part = {
                protocol.NODE: NodeCalls(api),
                protocol.KV: KV(api.store, api.watches),
                protocol.LEASES: Leases(api.leases, api.locks),
            }[prefix]
            interface, handler = _interface(prefix), getattr(part, dispatch._snake_case(verb))
            method = dispatch.Method(interface, interface.methods[verb], handler, no_results())
            self._methods[node, name] = method
        return self._methods[node, name]

    # ---- for the administrator

    @property
    def _api(self):
        def queue_status(name):
            return (
                name in self.streams,
                name not in self._cut,
                all(target != name for _, target in self.cluster.network.blocked),
                self.cluster[name].node.applied_index,
                name,
            )

        return self._apis[max(NODES, key=queue_status)]

    async def claims(self, unit):
        return await self._api.locks.list(f"{UNITS}{unit}".encode(), stale=True, **ADMIN)

    async def leases(self):
        return await self._api.leases.list(stale=True, **ADMIN)

    async def findings(self):
        return (await self._api.health.status(**ADMIN)).findings

    async def get(self, key):
        item = await self._api.store.get(key.encode(), stale=True, **ADMIN)
        return item and item.value

    async def items(self, keys):
        return {key: await self._api.store.get(key.encode(), stale=True, **ADMIN) for key in keys}

    async def put(self, key, value, lease):
        if value is None:
            await self._api.store.delete(key.encode(), **ADMIN)
        else:
            await self._api.store.put(key.encode(), value.encode(), lease, **ADMIN)

    async def lease(self, verb, *arguments):
        return await getattr(self._api.leases, verb)(*arguments, **ADMIN)


class Sockets(BlockingNetwork):
    """Those of one machine's agent."""

    def __init__(self, machine):
        self._machine = machine
        self._streams = set()
        self.has_signalled = False
        """A reply has arrived since the agent's last pause."""

    async def connect(self, path, deadline):
        if self._machine.name not in self._machine.world.nodes.streams:
            raise NoDaemon(path, "there is no such socket")
        return Connection(path, _Stream(self._machine, self._streams))

    async def sleep(self, seconds):
        self._machine.process.sleep(seconds)

    def close(self):
        for each in [*self._streams]:
            each.close()


class _Stream:
    def __init__(self, machine, streams):
        self._machine = machine
        self._nodes = machine.world.nodes
        self._streams = streams
        self._replies = deque()
        self._session = trio.CancelScope()
        self.files = []
        self._is_cut = False
        streams.add(self)
        self._nodes.streams[machine.name].add(self)

    # ---- in the agent's thread

    async def send(self, data, deadline):
        scheduler = self._nodes.cluster[self._machine.name].node.core.scheduler
        self._nodes.outbox.append(
            lambda: self._is_cut or scheduler.in_task(self._answer, data[:-1])
        )
        return not self._is_cut

    async def receive(self, deadline):
        while (data := self.receive_now()) is None:
            self._machine.process.sleep(deadline.left(), lambda: self._replies or self._is_cut)
        return data

    def receive_now(self):
        return self._replies.popleft() if self._replies else b"" if self._is_cut else None

    async def aclose(self):
        self.close()

    def close(self):
        self._streams.discard(self)
        self._nodes.streams.get(self._machine.name, set()).discard(self)
        self._nodes.outbox.append(self._session.cancel)

    # ---- in the event loop

    def hang_up(self):
        self._is_cut = self._machine.sockets.has_signalled = True
        self._nodes.wake_up()

    async def _answer(self, data):
        call = message.decode(data)
        method = self._nodes.method(self._machine.name, call.method)
        try:
            if call.method.endswith(".Txn") and not self._machine.world.can_write:
                raise NoQuorum("no quorum")  # noqa: TRY301
            caller = Call(ROOT, self._send_part if call.more else None)
            with self._session if call.more else trio.CancelScope():
                answer = method.handler(caller, *method.arguments(call.parameters))
                if method.needs_task:
                    answer = await answer
                if isinstance(answer, Later):
                    answer = answer.reply(await answer.answer.future)
                self._send(message.encode({"parameters": answer}))
        except Exception as error:
            self._send(message.encode_error(method.failure(error)))

    async def _send_part(self, reply, **_):
        self._send(message.encode_part(reply))

    def _send(self, data):
        self._replies.append(data)
        self._machine.sockets.has_signalled = True
        self._nodes.wake_up()
