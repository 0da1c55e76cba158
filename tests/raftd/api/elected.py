"""A lock with a short TTL on three real nodes in virtual time, held by a model of the agent."""

import random
from contextlib import asynccontextmanager, suppress

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.api.leases.leases import Leases
from raftd.api.leases.locks import Locks
from raftd.errors import CallFailed
from raftd.raft.state import Settings
from tests.raftd.node import cluster as fake

ROOT = Caller(0)
TTL = 2.4
RESERVE = TTL / 15
STEP = 0.02


def now():
    return trio.current_time()


class Weather(fake.Weather):
    def __init__(self, dice):
        self.dice, self.delay, self.fsync = dice, 0.0005, 0.002
        self.hangs_until = 0
        self.paused = {}
        """Until when the messages of each host are held back."""

    async def hop(self, source, target):
        await trio.sleep(self.delay)
        await trio.sleep_until(max(self.paused.get(source, 0), self.paused.get(target, 0)))

    async def work(self, what):
        if what in {"save", "remember_peer"}:
            await trio.sleep_until(self.hangs_until)
            await trio.sleep(self.fsync * self.dice.uniform(0.7, 1.3))
        await trio.lowlevel.checkpoint()


class Agent:
    """Serves from when it has the lock and has recorded that, until `until` minus its reserve."""

    def __init__(self, host):
        self.host = host
        self.lease, self.until, self.has_lock = None, 0.0, False
        self.scope = trio.CancelScope()

    @property
    def serves(self):
        return self.has_lock and now() < self.until - RESERVE

    async def run(self):
        node = self.host.node
        store = Store(node)
        self.leases, locks = Leases(node, store, now), Locks(node, store, Watches(node))
        with trio.CancelScope() as self.scope:
            while True:
                if self.serves or not self.lease:
                    with suppress(CallFailed):
                        await self._queue(locks)
                if not self.serves:
                    self.has_lock = False
                    with suppress(CallFailed):
                        if self.lease:
                            await self.leases.revoke(self.lease, caller=ROOT, timeout=2)
                        self.lease = None
                await trio.sleep(0.05)

    async def _queue(self, locks):
        async with self.leases.session(
            caller=ROOT, resume=self.lease, ttl_ms=int(TTL * 1000), timeout=2, keep=True
        ) as session:
            self.until = max(self.until if self.lease else 0, session.until_ms / 1000)
            self.lease = session.id
            with locks.queue(b"address", session, b"", caller=ROOT):
                while now() < self.until - RESERVE:
                    if session.place and not session.place.before and not self.has_lock:
                        await self.host.put("holder", self.host.name, 2)
                        self.has_lock = True
                    with trio.move_on_at(self.until - RESERVE):
                        await session.next()
                    self.until = max(self.until, session.until_ms / 1000)


class Elected:
    """`holder` has the lock, and `standby` is next. The leader is the holder or `last`."""

    def __init__(self, cluster, nursery, weather):
        self.cluster, self.nursery, self.weather = cluster, nursery, weather
        self.agents = {name: Agent(cluster[name]) for name in cluster.names}

    async def begin(self, *, holder_leads):
        self.leader = (await self.cluster.leader()).name
        order = [name for name in self.cluster.names if name != self.leader]
        order.insert(0 if holder_leads else 2, self.leader)
        self.holder, self.standby, self.last = order
        for name in order:
            self.nursery.start_soon(self.agents[name].run)
            await trio.sleep(0.1)
        self.nursery.start_soon(self._write)
        await trio.sleep(0.5 + self.weather.dice.random())
        assert self.serving == [self.holder]

    async def _write(self):
        while True:
            for host in [each for each in self.cluster.hosts.values() if each.is_up][-1:]:
                with suppress(CallFailed), trio.move_on_after(1):
                    await host.put("k", "v", 1)
            await trio.sleep(0.5)

    @property
    def serving(self):
        return [name for name, agent in self.agents.items() if agent.serves]

    async def outage(self, seconds):
        """Watch for so long, and return the seconds in which no host served."""
        missed = 0
        for _ in range(int(seconds / STEP)):
            await trio.sleep(STEP)
            assert sum(each.has_lock and now() < each.until for each in self.agents.values()) <= 1
            missed += not self.serving
        assert not any(host.error for host in self.cluster.hosts.values())
        return missed * STEP

    def cut_link(self, one, other):
        self.cluster.network.cut |= {(one, other), (other, one)}

    async def power_cut(self, name):
        self.agents[name].scope.cancel()
        self.agents[name].has_lock = False
        self.cluster.network.isolate(name, self.cluster.names)
        await self.cluster.crash(name)

    async def restart(self, name, seconds):
        """Stop raftd as systemd does. The agent keeps relying on what it was told."""
        agent = self.agents[name]
        await agent.leases.keep_before_stopping()
        await agent.host.node.give_up_leadership(2)
        agent.scope.cancel()
        agent.host.scope.cancel()
        await trio.sleep(seconds)
        await self.cluster.start(name)
        self.nursery.start_soon(agent.run)


@asynccontextmanager
async def elected(directory, *, seed=0, holder_leads=False):
    """The election timeouts are the default ones."""
    weather = Weather(random.Random(seed))
    async with (
        fake.running(directory, raft=Settings(), weather=weather) as cluster,
        trio.open_nursery() as nursery,
    ):
        for host in cluster.hosts.values():
            host.node.core.state.random.seed(f"{seed}{host.name}")
        run = Elected(cluster, nursery, weather)
        await run.begin(holder_leads=holder_leads)
        yield run
        nursery.cancel_scope.cancel()
