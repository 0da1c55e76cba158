"""In some runs the faults end only on a majority. The other hosts stay broken: `Majority.check`.

a healthy majority serves    within `Plan.serving` there is a leader, and writes and reads work
                             through each healthy node. From then on they keep working
a released lock moves on     it reaches a healthy waiter, although a broken host waits before that
an abandoned lease ends      within the same time, `Plan.handing_on`
a holder keeps its lock      if its node only cannot apply, or has a wrong date
one clock erases nothing     nothing is trimmed from a history that is seconds old
one clock revokes no login   see logins.py

Members of the majority may be drained or have priority 0.
"""

from __future__ import annotations

from functools import partial
from random import Random

import trio

from raftd.errors import CallFailed
from raftd.state_machine.kv.commands import Get, Put, encode
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.scenarios.logins import Tokens
from tests.simulation.simulator.stage import Stage
from tests.simulation.simulator.violation import Violation

SERVES = "a healthy majority serves"
FAULTS = (
    "dead",
    "deaf",
    "mute",
    "takes no calls",
    "makes no calls",
    "gets no entries",
    "full disk",
    "stalled disk",
    "stalled state",
    "differing state",
    "wrong date",
)
KEEP_HOLDERS = {"gets no entries", "full disk", "differing state", "wrong date"}
KEY = b"majority"
DAYS_40 = 40 * 86_400.0
ROUNDS = 12
"""Of calls through all healthy nodes, one each election timeout. A third of them may fail: a
broken node may take part in an election or two before that shows."""


class Majority:
    """`broken` has the fault of each host that does not recover."""

    def __init__(self, world):
        self._world = world
        self._plan = world.plan
        self._stage = Stage(world)
        self._random = Random(f"majority {world.plan.seed}")
        self._timeout = world.plan.settings.election_timeout[1]
        self._ttl = world.plan.least_ttl
        self.broken = {}

    @property
    def _healthy(self):
        return [host for name, host in self._world.nodes.items() if name not in self.broken]

    async def check(self):
        """Call this when all was repaired. In half of the runs the cluster recovers first, so that
        the broken hosts hold a lock and wait for another. Raises Violation."""
        is_calm = self._random.random() < 0.5
        if is_calm:
            await self._serve(self._plan.liveness)
            await self._drain_one()
        self._choose()
        if is_calm:
            queue = await self._queue()
            held = await self._hold()
            await self._leave_one_behind()
        for name, fault in self.broken.items():
            self.strike(self._world.nodes[name], fault)
        await self._serve(self._plan.serving)
        self._world.stop_clients()
        if not is_calm:
            queue, held = await self._queue(), {}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_serving)
            nursery.start_soon(self._hand_on, *queue)
            nursery.start_soon(self._abandon)
            if wrong := [name for name, fault in self.broken.items() if fault == "wrong date"]:
                hosts = [*self._healthy, *(self._world.nodes[name] for name in wrong)]
                nursery.start_soon(Tokens(self._world).check, hosts)
        self._check_holders(held)
        self._check_history()
        self.repair()

    # ---- faults

    def _choose(self):
        """As many as the cluster tolerates, and often the leader."""
        names = [*self._world.nodes]
        self._random.shuffle(names)
        leader = self._world.leader()
        if leader is not None and self._random.random() < 0.6:
            names.sort(key=lambda name: name != leader.name)
        self.broken = {name: self._random.choice(FAULTS) for name in names[: len(names) // 2]}

    async def _drain_one(self):
        process = self._random.choice(self._world.up)
        if self._random.random() < 0.4:
            await process.order(process.node.drain, None, drained=True, force=True, timeout=0.1)

    async def _leave_one_behind(self):
        """The healthy voter that may lead is not the one with the longest log."""
        host = max(self._healthy, key=lambda each: each.process.rank)
        if self._random.random() < 0.5 and not host.process.leads:
            self._stage.cut_off(host.process)
            await trio.sleep(self._plan.settings.election_timeout[0] * self._random.random())
            self._stage.heal()

    def strike(self, host, fault):
        world, network, name = self._world, self._world.network, host.name
        world.count(f"lasting: {fault}")
        world.say(f"---- {name} for good: {fault}")
        self.broken[name] = fault
        inward = {(other, name) for other in world.nodes}
        outward = {(name, other) for other in world.nodes}
        match fault:
            case "dead":
                host.is_left_out = True
                world.hosts.kill(host, power=True, what="loses power")
            case "deaf" | "mute":
                network.cut |= inward if fault == "deaf" else outward
            case "takes no calls" | "makes no calls":
                network.blocked |= inward if fault == "takes no calls" else outward
            case "gets no entries":
                network.starved.add(name)
            case "full disk":
                host.files.capacity, host.files.room = host.files.used(), 0
            case "stalled disk":
                host.stalls = lambda function: True
            case "stalled state":
                host.stalls = lambda function: "apply" in getattr(function, "__name__", "")
                if host.process is not None:
                    host.process.enter(host.process.stall_state)
            case "differing state":
                host.differs = True
                if host.process is not None:
                    host.process.enter(host.process.distrust)
            case "wrong date":
                host.wall_offset = self._random.choice((-DAYS_40, DAYS_40))

    def repair(self):
        world = self._world
        for name in self.broken:
            host = world.nodes[name]
            host.is_left_out, host.differs, host.stalls, host.wall_offset = False, False, None, 0.0
            if host.process is not None:
                host.process.enter(host.process.trust)
        world.heal()
        self._stage.release_all()

    # ---- writes and reads

    async def _serve(self, seconds):
        end = self._world.now + seconds
        while (problem := await self._round()) is not None:
            if self._world.now > end:
                raise Violation(SERVES, f"after {seconds:.0f} s beside {self.broken}: {problem}")
            await trio.sleep(self._timeout / 4)

    async def _keep_serving(self):
        problems = []
        for _ in range(ROUNDS):
            problems += filter(None, [await self._round()])
            await trio.sleep(self._timeout)
        if len(problems) > ROUNDS / 3:
            raise Violation(SERVES, f"beside {self.broken}, again and again: {problems}")
        leader = self._world.leader()
        willing = [host.name for host in self._healthy if host.process.rank]
        if leader is not None and willing and not leader.rank:
            raise Violation("a last resort ends", f"{leader.name} leads, although {willing} could")

    async def _round(self):
        """Returns what has failed, or None."""
        for host in self._healthy:
            if (process := host.process) is None:
                return f"{host.name} does not run"
            node, timeout = process.node, self._timeout
            write = partial(node.propose, encode(Put(KEY, b"")), uid=0, timeout=timeout)
            read = partial(node.read, encode(Get(KEY)), stale=False, timeout=timeout)
            try:
                await process.ask(write)
                await process.ask(read)
            except EXPECTED_ERRORS as error:
                return f"{host.name}: {error!r}"
        return None

    # ---- locks and leases

    async def _session(self, host, lock, seconds):
        """One that has its place in the queue, or None if the host cannot get that in time."""
        with trio.move_on_after(seconds):
            while True:
                try:
                    if host.process is not None:
                        session = await self._stage.session(host.process, lock=lock, ttl=self._ttl)
                        await self._stage.until(lambda s=session: s.place)
                        return session
                except EXPECTED_ERRORS:
                    pass
                await trio.sleep(self._timeout)
        return None

    async def _queue(self):
        """A healthy holder, the broken hosts, and a healthy waiter."""
        first, last = self._random.sample(self._healthy, 2)
        holder = await self._session(first, b"queue", self._plan.serving)
        for name in self.broken:
            await self._session(self._world.nodes[name], b"queue", 2 * self._timeout)
        waiter = await self._session(last, b"queue", self._plan.serving)
        if holder is None or waiter is None:
            raise Violation(SERVES, f"beside {self.broken}, a healthy host cannot queue")
        return first, holder, waiter

    async def _hold(self):
        names = [name for name, fault in self.broken.items() if fault in KEEP_HOLDERS]
        nodes, seconds = self._world.nodes, self._plan.serving
        return {name: await self._session(nodes[name], name.encode(), seconds) for name in names}

    async def _hand_on(self, host, holder, waiter):
        """Whoever is told that it has the lock releases it at once, also on a broken host."""
        self._stage.release(holder)
        with trio.move_on_after(self._plan.handing_on):
            while waiter.place.before:
                for session in self._stage.holders(b"queue"):
                    self._stage.release(session)
                await trio.sleep(0.2)
            return
        raise Violation("a released lock moves on", f"from {host.name}, beside {self.broken}")

    async def _abandon(self):
        with trio.move_on_after(self._plan.handing_on):
            while True:
                try:
                    lease = await self._stage.grant(self._healthy[0].process, self._ttl)
                except CallFailed:
                    await trio.sleep(self._timeout)
                else:
                    await self._stage.ended(lease)
                    return
        raise Violation("an abandoned lease ends", f"not beside {self.broken}")

    def _check_holders(self, held):
        for name, session in held.items():
            is_lost = session.id in self._world.locks.gone and self._stage.is_served(session)
            if is_lost and not self._cannot_admit_leader(name):
                raise Violation("a holder keeps its lock", f"not on {name}: {self.broken[name]}")

    def _cannot_admit_leader(self, name):
        """A node talks to a restarted member only after it has saved that member's new start."""
        leader = self._world.leader()
        if self.broken[name] != "full disk" or leader is None:
            return False
        known = self._world.nodes[name].process.disk.known_peers.get(leader.name)
        return known is None or known.incarnation != leader.disk.identity.incarnation

    def _check_history(self):
        """Watchers trim it on purpose."""
        trimmed = self._healthy[0].machine.trimmed()
        if trimmed and not self._plan.watchers:
            raise Violation("one clock erases nothing", f"revision {trimmed} is trimmed")
