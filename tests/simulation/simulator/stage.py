"""A simulated cluster in which a story, and not chance, decides what goes wrong: `play`.

It has three nodes with the usual timeouts. A story only brings a situation about. The same checks
judge it as any other run.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from copy import copy
from functools import partial

import msgspec
import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.api.leases.locks import Locks
from raftd.api.leases.sessions import ServedSession
from raftd.errors import LeaseLost, NoQuorum
from raftd.raft.messages import AppendEntriesRequest
from raftd.raft.state import Settings
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Put, encode
from tests.simulation.simulator.plan import Plan
from tests.simulation.simulator.process import Process
from tests.simulation.simulator.world import World

Story = Callable[["Stage"], Awaitable[None]]
TIMEOUT = 5.0
PLAN = Plan(
    seed=0,
    theme="",
    nodes=3,
    settings=Settings(tail_bytes=0),
    segment_bytes=4096,
    snapshot_log_bytes=8192,
    duration=300.0,
    clients=0,
    keys=1,
    think_time=0.05,
    value_bytes=1,
    latency=0.002,
    disk_latency=0.003,
    rates={},
    long_delays=1.0,
    tick=0.001,
    short_operations=0.0,
    log_tail_bytes=0,
    check_interval=1000.0,
    in_place=256,
    batch_bytes=1 << 18,
    most_calls=64,
)
FAST = msgspec.structs.replace(
    PLAN,
    settings=Settings(),
    latency=0.0001,
    disk_latency=0.0002,
    tick=0.0001,
    segment_bytes=1 << 16,
    snapshot_log_bytes=1 << 20,
)
"""For stories about speed: a quick network, quick disks, and no snapshots meanwhile."""
ORDINARY_LEASES = msgspec.structs.replace(PLAN, direct_from=math.inf)
"""For stories about sessions that the leader renews."""
PLANS: dict[Story, Plan] = {}
"""Of the stories that need other timeouts or delays."""


def play(story: Story, seed: int = 0) -> World:
    """Return a world whose `run` plays the story. The seed chooses the leader and the delays."""
    plan = PLANS.get(story, PLAN)
    world = World(msgspec.structs.replace(plan, seed=seed, tls=getattr(story, "tls", "")))
    for host in world.nodes.values():
        host.boot_clock = copy(host.clock)
    world.script = partial(story, Stage(world))
    return world


class Stage:
    def __init__(self, world: World) -> None:
        self.world = world
        self._locks = world.locks
        self._open: dict[ServedSession, tuple[Process, bytes, trio.Event]] = {}

    async def until(self, condition: Callable[[], object]) -> None:
        with trio.fail_after(PLAN.duration):
            while not condition():  # noqa: ASYNC110 - anything may make it true
                await trio.sleep(0.05)

    # ---- nodes

    async def leader(self, *, after: Process | None = None) -> Process:
        await self.until(lambda: self.world.leader() not in {None, after})
        leader = self.world.leader()
        assert leader is not None
        return leader

    async def nodes(self) -> list[Process]:
        """The leader comes first."""
        leader = await self.leader()
        return [leader, *(each for each in self.world.up if each is not leader)]

    async def transfer_leadership(self, to: Process) -> None:
        await to.order(to.node.transfer_leadership, to.name, timeout=TIMEOUT)

    async def restart(self, process: Process) -> Process:
        host = process.host
        self.world.hosts.kill(host, power=False, what="is killed")
        self.world.hosts.start(host)
        await self.until(lambda: host.process)
        assert host.process is not None
        return host.process

    def write(self, process: Process) -> None:
        """Start a write, and ignore its outcome."""
        process.ask(partial(process.node.propose, encode(Put(b"k", b"")), uid=0, timeout=TIMEOUT))

    def suspend(self, process: Process) -> None:
        """Its machine sleeps: the monotonic clock stands still, and no message arrives."""
        self.cut_off(process)
        process.stop()
        self.world.nemesis.run_clock(process.host, 1e-3)

    def wake(self, process: Process) -> None:
        """It is still cut off."""
        self.world.nemesis.run_clock(process.host, 1.0)
        process.resume()

    # ---- the network

    def cut_off(self, process: Process) -> None:
        """All others reach each other."""
        self.world.say(f"{process.name} is cut off")
        pairs = {(process.name, other) for other in self.world.nodes}
        self.world.network.cut = pairs | {(other, one) for one, other in pairs}

    def cut_link(self, one: Process, other: Process) -> None:
        """Earlier cuts remain."""
        self.world.say(f"the link between {one.name} and {other.name} is cut")
        self.world.network.cut |= {(one.name, other.name), (other.name, one.name)}

    def delay(self, kind: type, seconds: float) -> None:
        """Messages of this kind take so much longer, and all others do not."""
        self.world.network.detour = lambda message: seconds if isinstance(message, kind) else 0.0

    def lose_entries(self) -> None:
        """Drop all messages with log entries. Heartbeats and votes still arrive."""
        self.world.network.detour = lambda message: (
            math.inf if isinstance(message, AppendEntriesRequest) and message.entries else 0.0
        )

    def heal(self) -> None:
        self.world.network.heal()

    # ---- holders of leases

    async def grant(self, process: Process, ttl: int = 15) -> int:
        grant = self._locks.leases(process).grant
        held = await process.order(grant, ttl * 1000, caller=Caller(1), timeout=TIMEOUT)
        self._locks.promise(process, held)
        return int(held.id)

    async def keep_alive(self, process: Process, lease: int) -> None:
        """The holder relies on the answer, if there is one."""
        keep_alive = self._locks.leases(process).keep_alive
        with suppress(NoQuorum):
            try:
                held = await process.order(keep_alive, lease, caller=Caller(1), timeout=TIMEOUT)
            except LeaseLost as error:
                self._locks.lost(error)
            else:
                self._locks.promise(process, held)

    async def session(
        self, process: Process, *, resume: int | None = None, lock: bytes = b"", ttl: float = 15
    ) -> ServedSession:
        """Its client hangs up only at `release`. Raises CallFailed."""
        node, leases = process.node, self._locks.leases(process)
        opened: Future[ServedSession] = Future()
        released = trio.Event()

        async def connect() -> None:
            locks = Locks(node, Store(node), Watches(node))
            async with leases.session(
                caller=Caller(1),
                resume=resume,
                ttl_ms=int(ttl * 1000),
                timeout=TIMEOUT,
                has_left=released.is_set,
            ) as session:
                self._locks.promise(process, session.held)
                self._open[session] = process, lock, released
                opened.set(session)
                with locks.queue(lock, session, b"", caller=Caller(1)) if lock else nullcontext():
                    await released.wait()
                self._locks.give_back(session.id)

        process.order(connect).when_done(opened.follow)
        return await opened

    def release(self, session: ServedSession) -> None:
        self._open.pop(session)[2].set()

    def release_all(self) -> None:
        for session in [*self._open]:
            self.release(session)

    def holders(self, name: bytes) -> list[ServedSession]:
        """The sessions that were told that they have this lock."""
        queued = [session for session, (_, lock, _) in self._open.items() if lock == name]
        return [session for session in queued if session.place and not session.place.before]

    def is_served(self, session: ServedSession) -> bool:
        """Whether the process in which it began still runs."""
        return not self._open[session][0].is_dead

    async def revoke(self, process: Process, lease: int) -> None:
        self._locks.give_back(lease)
        await process.order(
            self._locks.leases(process).revoke, lease, caller=Caller(1), timeout=TIMEOUT
        )

    async def ended(self, *leases: int) -> None:
        await self.until(lambda: self._locks.gone.issuperset(leases))
