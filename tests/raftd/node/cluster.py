"""Whole drivers in one event loop under virtual time: real disks, a network in memory."""

from __future__ import annotations

import math
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import trio

from raftd.config.credentials import CredentialsError
from raftd.findings import Fact
from raftd.node.core import NodeSettings
from raftd.node.node import Node
from raftd.node.space.gauge import Meter
from raftd.raft.configuration import Configuration
from raftd.raft.state import Role, Settings
from raftd.scheduler.future import Future
from raftd.state_machine import features
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.tables import Tables
from raftd.storage.disk import Disk, RealFiles
from raftd.transport import spares
from raftd.transport.transport import Unreachable
from tests.raftd.scheduler.virtual import Killed, VirtualScheduler

LATENCY = 0.001
HEARTBEAT_S = 0.3
"""Three times the default. Most of the CPU time of a test goes into heartbeats."""
MAX_MESSAGE_BYTES = (1 << 20) + (64 << 10)
NOON = 1_763_900_000.0
"""Of the wall clocks, when trio's says 0."""
CLUSTER_ID = b"cluster-of-tests"

Handler = Callable[[bytes, str | None], Future[bytes | None]]


class Weather:
    """How long messages and work take, and what becomes of them. Here nothing is wrong."""

    async def hop(self, source: str, target: str) -> None:
        """A message, either way; one that is lost never ends."""
        del source, target
        await trio.sleep(LATENCY)

    async def work(self, what: str) -> None:
        """Before the function of that name is done where it does not block the event loop."""
        del what
        await trio.lowlevel.checkpoint()


class Network:
    """`cut` holds (from, to) pairs whose messages are lost, requests and answers alike."""

    def __init__(self, nursery: trio.Nursery, weather: Weather) -> None:
        self.nursery = nursery
        self.weather = weather
        self.handlers: dict[str, Handler] = {}
        self.cut: set[tuple[str, str]] = set()
        self.blocked: set[tuple[str, str]] = set()
        """(from, to) pairs whose requests are lost, as behind a stateful firewall."""
        self.addresses: dict[str, str] = {}
        """where a name's messages go, if not to itself"""
        self.dialled: dict[tuple[str, str], str] = {}
        """(who, whom) -> the address it was told last"""
        self.revoked: dict[str, str] = {}
        """The list of revoked certificates that each node was told last."""
        self.silences: list[tuple[str, float, float]] = []
        """For each blackout: the node, its end, and when older connections recover from it."""

    async def blackout(self, name, seconds):
        """Isolate a node briefly. TCP's backoff then silences its connections for as long again."""
        end = trio.current_time() + seconds
        self.silences.append((name, end, end + seconds))
        self.isolate(name, [*self.handlers])
        await trio.sleep(seconds)
        self.heal()

    def isolate(self, name: str, others: list[str]) -> None:
        for other in others:
            if other != name:
                self.cut |= {(name, other), (other, name)}

    def heal(self) -> None:
        self.cut.clear()


class Port:
    """One node's end of the network: what raftd.transport.Transport offers."""

    def __init__(self, network: Network, name: str) -> None:
        self._network = network
        self._name = name
        self._calls: list[tuple[str, trio.CancelScope]] = []
        """Those under way, and to whom."""
        self._spares: dict[str, float] = {}
        """When each spare connection was opened."""

    async def serve(
        self,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        self._network.handlers[self._name] = handler
        task_status.started()
        try:
            await trio.sleep_forever()
        finally:
            del self._network.handlers[self._name]

    def set_peer(self, name: str, address: str) -> None:
        self._network.dialled[self._name, name] = address

    def trouble_with(self, name: str) -> str | None:
        del name
        return None

    def caller(self) -> str:
        return "192.0.2.4"

    def refuse_revoked(self, revoked: str) -> None:
        self._network.revoked[self._name] = revoked

    async def check_revoked(self, revoked: str) -> None:
        await trio.lowlevel.checkpoint()
        if revoked == "bad":
            raise CredentialsError("the list is bad")

    def remove_peer(self, name: str) -> None:
        """Calls to it that are under way fail."""
        self._network.dialled.pop((self._name, name), None)
        for peer, scope in self._calls:
            if peer == name:
                scope.cancel()

    def _spare_age(self, name):
        return trio.current_time() - self._spares.get(name, -math.inf)

    def reconnect_if_dead(self, name):
        pass

    def has_spare(self, name):
        return self._spare_age(name) < spares.LIFETIME

    async def open_spare(self, name, max_age):
        with trio.move_on_after(spares.PROBE_TIMEOUT):
            await self._hop(self._name, name)
            await self._hop(name, self._name)
            if name in self._network.handlers and self._spare_age(name) >= max_age:
                self._spares[name] = trio.current_time()
                return True
        return False

    def call(
        self, peer: str, request: bytes, timeout: float, *, bulk=False, spare=False
    ) -> Future[bytes]:
        del bulk
        if (self._name, peer) not in self._network.dialled:
            return Future.failed(Unreachable(f"no address of {peer} is known", sent=False))
        answer: Future[bytes] = Future()
        opened = self._spares[peer] if spare else -math.inf
        self._network.nursery.start_soon(self._answer, answer, peer, request, timeout, opened)
        return answer

    async def _answer(
        self, answer: Future[bytes], peer: str, request: bytes, timeout: float, opened: float
    ) -> None:
        for name, end, recovery in self._network.silences:
            if name in {self._name, peer} and opened < end:
                await trio.sleep_until(recovery)
        try:
            answer.set(await self._call(peer, request, timeout))
        except Unreachable as error:
            answer.fail(error)

    async def _call(self, peer: str, request: bytes, timeout: float) -> bytes:
        with trio.move_on_after(timeout) as scope:
            self._calls.append((peer, scope))
            try:
                answer = await self._deliver(peer, request)
                if answer is None or len(answer) > MAX_MESSAGE_BYTES:
                    await trio.sleep_forever()
                assert answer is not None
                await self._hop(peer, self._name)
                return answer
            finally:
                self._calls.remove((peer, scope))
        raise Unreachable(f"{peer} does not answer")

    async def _deliver(self, peer: str, request: bytes) -> bytes | None:
        """What the peer answers."""
        if (self._name, peer) in self._network.blocked:
            return None
        await self._hop(self._name, peer)
        handler = self._network.handlers.get(self._network.addresses.get(peer, peer))
        return None if handler is None else await handler(request, None)

    async def _hop(self, source: str, target: str) -> None:
        await self._network.weather.hop(source, target)
        if (source, target) in self._network.cut:
            await trio.sleep_forever()


class WithoutSync(RealFiles):
    """Here only processes crash, never the machine."""

    def fsync(self, handle: int) -> None:
        del handle

    def fdatasync(self, handle: int) -> None:
        del handle


class Host:
    """One daemon without its socket. `disk` and `offload` can be made to misbehave."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.directory = cluster.directory / name
        self.scope = trio.CancelScope()
        self.error: BaseException | None = None
        self.stalled: trio.Event | None = None
        self.membership_index = 0
        self.clock_error = 0.0
        """Seconds by which its wall clock is ahead."""
        self.warning: str | None = None
        self.configured: dict[str, str] = {}
        """The [members] table of its configuration file."""

    def _port(self) -> Port:
        return Port(self.cluster.network, self.name)

    async def offload(self, function: Callable[..., Any], *args: Any) -> Any:
        name = getattr(function, "__name__", "")
        await self.cluster.network.weather.work(name)
        if self.stalled is not None and name == "save":
            await self.stalled.wait()
        return function(*args)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        self._open()
        self.scope = trio.CancelScope()
        try:
            with self.scope:
                async with VirtualScheduler(self._work).open() as scheduler:
                    self.node = Node(
                        scheduler,
                        self.disk,
                        self.store,
                        self._port(),
                        self._settings,
                        rng=random.Random(f"{self.name}{self.disk.identity.starts}"),
                        addresses=self.configured,
                        wall_clock=lambda: NOON + trio.current_time() + self.clock_error,
                        network_facts=lambda: (
                            [Fact("certificate", self.warning)] if self.warning else []
                        ),
                        meter=self.cluster.meters.get(self.name),
                    )
                    await self.node.run(task_status=task_status)
        except* Killed:
            pass
        except* Exception as group:
            self.error = group
        finally:
            self.store.close()
            self.disk.close(clean=False)

    @property
    def _settings(self) -> NodeSettings:
        priority = self.cluster.priorities.get(self.name, 1)
        return msgspec.structs.replace(self.cluster.settings, priority=priority)

    async def _work(self, function: Callable[..., Any], *args: Any) -> Any:
        return await self.offload(function, *args)

    def _open(self) -> None:
        """As the daemon does."""
        names = () if self.membership_index else tuple(self.cluster.names)
        stores: list[SqliteState] = []

        def last_applied() -> int:
            stores.append(SqliteState(self.directory / "state", self.cluster.tables))
            return stores[0].last_applied

        try:
            self.disk = Disk.open(
                self.directory,
                name=self.name,
                cluster_id=self.cluster.cluster_id,
                initial=Configuration(names, addresses={name: f"memory:{name}" for name in names}),
                membership_index=self.membership_index,
                segment_bytes=self.cluster.segment_bytes,
                tail_bytes=self.cluster.settings.raft.tail_bytes,
                last_applied=last_applied,
                files=WithoutSync(),
            )
        except BaseException:
            for store in stores:
                store.close()
            raise
        self.store = stores[0]
        snapshot = self.disk.snapshot_file
        if snapshot and self.store.last_applied < self.disk.snapshot.last_included_index:
            self.store.restore(snapshot)

    @property
    def is_up(self) -> bool:
        return self.name in self.cluster.network.handlers

    @property
    def role(self) -> Role:
        return self.node.core.state.role

    async def put(self, key: str, value: str, timeout: float = 5.0) -> commands.Result:
        body = commands.encode(commands.Put(key.encode(), value.encode()))
        applied = await self.node.propose(body, uid=0, timeout=timeout)
        result: commands.Result = commands.decode_result(applied)
        return result

    async def get(self, key: str, *, stale: bool = False, timeout: float = 5.0) -> str | None:
        query = commands.encode(commands.Get(key.encode()))
        answer = await self.node.read(query, stale=stale, timeout=timeout)
        items = queries.decode_items(answer).items
        return items[0].value.decode() if items else None


class Held:
    """A node's offloaded calls of `function` stop, in front of it or behind it, until `release`."""

    def __init__(self, host: Host, function: str, *, behind: bool = False) -> None:
        self.reached = trio.Event()
        self._released = trio.Event()
        plain = host.offload

        async def offload(called: Callable[..., Any], *args: Any) -> Any:
            stops = getattr(called, "__name__", "") == function
            if stops and not behind:
                await self._stop()
            result = await plain(called, *args)
            if stops and behind:
                await self._stop()
            return result

        host.offload = offload  # type: ignore[method-assign, assignment]

    async def _stop(self) -> None:
        self.reached.set()
        await self._released.wait()

    def release(self) -> None:
        self._released.set()


class Cluster:
    def __init__(
        self,
        directory: Path,
        nursery: trio.Nursery,
        names: list[str],
        settings: NodeSettings,
        segment_bytes: int,
        weather: Weather,
    ) -> None:
        self.directory = directory
        self.names = names
        self.settings = settings
        self.segment_bytes = segment_bytes
        self.cluster_id = CLUSTER_ID
        self.priorities: dict[str, int] = {}
        self.meters: dict[str, Meter] = {}
        """How each host measures its disk. The space of the others is unknown."""
        self.tables: Callable[[], Tables] = KeyValueTables
        """What the state of a node that starts consists of."""
        self.network = Network(nursery, weather)
        self._nursery = nursery
        self.hosts = {name: Host(self, name) for name in names}

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    async def start(self, *names: str) -> None:
        for name in names or self.names:
            await self._nursery.start(self.hosts[name].run)

    async def join(self, name: str, membership_index: int) -> None:
        """A new host, admitted by that entry."""
        self.hosts[name] = Host(self, name)
        self.hosts[name].membership_index = membership_index
        await self.start(name)

    async def crash(self, name: str) -> None:
        """Nothing is handed over, nothing closed cleanly."""
        self.hosts[name].scope.cancel()
        await trio.testing.wait_all_tasks_blocked()

    def leaders(self) -> list[Host]:
        return [host for host in self.hosts.values() if host.is_up and host.role is Role.LEADER]

    async def leader(self, *, among: list[str] | None = None) -> Host:
        """The one leader of the newest term that can reach a majority."""
        while True:
            for host in self.leaders():
                if among is not None and host.name not in among:
                    continue
                if host.node.core.raft.has_quorum() and (
                    host.node.core.state.commit_index >= host.node.core.state.term_start_index
                ):
                    if host.node.applied_index <= 2:  # entry 2 raises the feature level
                        await trio.sleep(10 * LATENCY)
                    return host
            await trio.sleep(0.01 if self.leaders() else 0.05)

    async def followers(self) -> list[Host]:
        leader = await self.leader()
        return [host for host in self.hosts.values() if host is not leader]


@asynccontextmanager
async def running(
    directory: Path,
    count: int = 3,
    *,
    raft: Settings | None = None,
    segment_bytes: int = 64 << 10,
    snapshot_log_bytes: int = 1 << 30,
    entry_bytes: int = 2 << 20,
    log_tail_bytes: int = 0,
    history_bytes: int = 64 << 20,
    history_age: float = 30 * 86_400.0,
    priorities: dict[str, int] | None = None,
    started: tuple[str, ...] = (),
    weather: Weather | None = None,
    feature_level: int = features.SUPPORTED,
    meters: dict[str, Meter] | None = None,
) -> AsyncIterator[Cluster]:
    """`started`: who starts at once, if not all."""
    names = [f"n{number}" for number in range(1, count + 1)]
    settings = NodeSettings(
        raft or Settings(heartbeat_interval=HEARTBEAT_S),
        entry_bytes,
        snapshot_log_bytes,
        log_tail_bytes,
        history_bytes=history_bytes,
        history_age=history_age,
        feature_level=feature_level,
    )
    async with trio.open_nursery() as nursery:
        cluster = Cluster(directory, nursery, names, settings, segment_bytes, weather or Weather())
        cluster.priorities = priorities or {}
        cluster.meters = meters or {}
        await cluster.start(*started)
        yield cluster
        nursery.cancel_scope.cancel()


async def until(condition: Callable[[], bool]) -> None:
    """Wait, in virtual time, for a condition that must come true."""
    began = trio.current_time()
    with trio.fail_after(120):
        while not condition():  # noqa: ASYNC110 - anything may make it true
            await trio.sleep(0.01 if trio.current_time() < began + 0.3 else 0.05)
