"""Liveness with degraded hosts, which answer heartbeats but do little work: `Degraded.check`.

a healthy majority is quick   within `Plan.replacing`, writes, reads and keep-alives through each
                              healthy node succeed at close to their normal latency
an abandoned lease ends       beside a degraded host
the status is truthful        a healthy node that has been unable to write for 15 s reports that it
                              cannot write, with a critical finding
a hung disk is a disk fault   the findings about its node do not blame the network
leadership does not flap      also if all hosts are equally slow, if disks hang, and with
                              priorities and drained nodes

degradations.py has the faults.
"""

from __future__ import annotations

import math
from contextlib import asynccontextmanager, suppress
from functools import partial
from random import Random

import trio

from raftd.api.base.access import Caller
from raftd.findings import CRITICAL
from raftd.state_machine.kv.commands import Get, Put, encode
from tests.simulation.scenarios import degradations
from tests.simulation.scenarios.degradations import KINDS, LARGE_KINDS
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator.stage import Stage
from tests.simulation.simulator.violation import Violation

QUICK = "a healthy majority is quick"
TRUTHFUL = "the status is truthful"
STABLE = "leadership does not flap"
UNABLE_S = 15.0
ROUNDS = 8
"""So many rounds of calls in a row must be quick."""
WATCHED = 45
"""Election timeouts for which leadership is watched. That outlasts the first back-off."""


class Degraded:
    def __init__(self, world):
        self._world = world
        self._plan = world.plan
        self._stage = Stage(world)
        self._random = Random(f"degraded {world.plan.seed}")
        self._timeout = world.plan.settings.election_timeout[1]
        self._lease = 0
        self._failing_since = {}
        """By node, when its first write began that has failed since the last successful one."""
        self.faults = {}
        self.large_bytes = 0
        """If this is not 0, each round also writes a value of this size."""

    async def check(self):
        """Degrade some hosts at random. Call this when all was repaired. Raises Violation."""
        random, world = self._random, self._world
        world.stop_clients()
        await self._calm_down()
        if random.random() < 0.3:
            process = random.choice(world.up)
            await process.order(process.node.drain, None, drained=True, force=True, timeout=0.1)
            await self._calm_down()
        names = sorted(world.nodes, key=lambda _: random.random())
        if random.random() < 0.8:
            names.sort(key=lambda name: not world.nodes[name].process.leads)
        dice = random.random()
        if dice < 0.15:
            await self.all_alike(random.choice(("slow uplink", "slow disk", "hung disk")))
        elif dice < 0.2:
            await self.outage(dict.fromkeys(names[1:], "hung disk"))
        else:
            faults = {name: random.choice(KINDS) for name in names[: len(names) // 2]}
            if {*faults.values()} & {*LARGE_KINDS}:
                self.large_bytes = random.choice((3000, 20_000))
            await self.minority(faults)

    async def _calm_down(self):
        """Wait until the earlier faults have no effect on leadership any more."""

        def is_calm():
            up, leader = self._world.up, self._world.leader()
            if len(up) < len(self._world.nodes) or leader is None:
                return False
            is_best = leader.rank == max(each.rank for each in up)
            return is_best and not any(each.backs_off for each in up)

        await trio.sleep(2 * self._timeout)
        await self._stage.until(is_calm)
        await self._until_quick(self._plan.liveness, leases=False)

    # ---- scenarios

    async def minority(self, faults):
        """The healthy majority recovers, and then keeps its leader."""
        async with self.faulty(faults):
            self._world.say(f"recovered after {await self.recover():.1f} s")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._abandon)
                await self._watch(most_changes=len(faults) - 1 + self._is_outranked())
            await self._until_quick(self._timeout)
            await self.check_hung_disks()

    def _is_outranked(self):
        """Whether the leader has yet to hand over to a healthy voter with a higher priority."""
        ranks = [each.rank for each in self._world.up if each.name not in self.faults]
        leader = self._world.leader()
        return leader is not None and leader.rank < max(ranks)

    async def all_alike(self, kind, share=0.4):
        await self.outage(dict.fromkeys(self._world.nodes, kind), share)

    async def outage(self, faults, share=1.0):
        """No voter would be a better leader."""
        async with self.faulty(faults, share):
            await self._watch(most_changes=0)

    @asynccontextmanager
    async def faulty(self, faults, share=1.0):
        self.faults = faults
        for name, kind in faults.items():
            degradations.degrade(self._world, self._world.nodes[name], kind, self._random, share)
        async with trio.open_nursery() as nursery:
            for name in self._world.nodes:
                nursery.start_soon(self._keep_writing, name)
            yield
            nursery.cancel_scope.cancel()
        degradations.repair(self._world)
        self.faults = {}
        await self._revoke()

    # ---- properties

    async def recover(self):
        """Return the seconds until a healthy node leads and all calls are quick."""
        began = self._world.now
        return await self._until_quick(self._plan.replacing * len(self.faults)) - began

    async def _until_quick(self, seconds, *, leases=True):
        """Return when the first of ROUNDS quick rounds began."""
        end, began, count = self._world.now + seconds, self._world.now, 0
        while count < ROUNDS:
            problem = await self._round(leases)
            count = 0 if problem else count + 1
            if problem and self._world.now > end:
                raise Violation(QUICK, f"after {seconds:.0f} s beside {self.faults}: {problem}")
            await trio.sleep(self._timeout * self._random.uniform(0.1, 0.4))
            began = self._world.now if problem else began
        return began

    async def _round(self, leases):
        """Make each kind of call through each healthy node. Return what was slow, or None."""
        limit, leader = self._plan.quick + 0.1, self._world.leader()
        if leader is not None and self.faults.get(leader.name) == "slow disk":
            return f"{leader.name} still leads"  # only some calls wait for the leader's disk
        for name, host in self._world.nodes.items():
            if name in self.faults:
                continue
            process = host.process
            calls = {"write": partial(self._write, process), "read": partial(self._read, process)}
            if self.large_bytes:
                calls["large write"] = partial(self._write, process, self.large_bytes)
            if leases:
                calls["keep-alive"] = partial(self._keep_alive, process)
            for what, call in calls.items():
                began = self._world.now
                try:
                    await call()
                except EXPECTED_ERRORS as error:
                    return f"a {what} at {name} fails: {error!r}"
                if (took := self._world.now - began) > limit:
                    return f"a {what} at {name} takes {took:.2f} s"
        return None

    async def _watch(self, most_changes):
        world = self._world
        terms = len(world.checker.leaders)
        end = world.now + WATCHED * self._timeout
        while world.now < end:
            if self.large_bytes:
                with suppress(*EXPECTED_ERRORS):
                    await self._write(self._random.choice(world.up), self.large_bytes)
            await trio.sleep(3 * self._timeout)
        if (changes := len(world.checker.leaders) - terms) > most_changes:
            raise Violation(STABLE, f"{changes} elections beside {self.faults}")
        if not most_changes and world.leader() is None:
            raise Violation(STABLE, f"the leader has stepped down in vain beside {self.faults}")

    async def _keep_writing(self, name):
        """Degraded nodes have clients, too."""
        process = self._world.nodes[name].process
        while True:
            began = self._world.now
            with suppress(*EXPECTED_ERRORS):
                await self._write(process)
            since = self._failing_since.get(name, math.inf)
            if began - since >= UNABLE_S and not self._is_exempt(name):
                await self._check_status(process)
            await trio.sleep(self._timeout * self._random.uniform(0.2, 0.8))

    def _is_exempt(self, name):
        """A status takes as long as the node is stopped."""
        host = self._world.nodes[name]
        return host.run_period or host.stalls

    async def _check_status(self, process):
        self._world.count("status during an outage")
        status = await process.order(process.node.status, timeout=1.0)
        if status.writable or all(each.severity != CRITICAL for each in status.findings):
            with suppress(*EXPECTED_ERRORS):
                await self._write(process)  # the outage may have ended this very moment
                return
            codes = [each.code for each in status.findings]
            raise Violation(TRUTHFUL, f"{process.name} beside {self.faults} reports {codes}")

    async def check_hung_disks(self):
        process = self._healthy_process
        status = await process.order(process.node.status, timeout=1.0)
        for name in [name for name, kind in self.faults.items() if kind == "hung disk"]:
            codes = {each.code for each in status.findings if each.subject == name}
            if "disk-stalled" not in codes or codes & {"link-down", "member-down"}:
                raise Violation("a hung disk is a disk fault", f"{name} has {sorted(codes)}")

    @property
    def _healthy_process(self):
        return next(each for each in self._world.up if each.name not in self.faults)

    async def _abandon(self):
        process = self._healthy_process
        with trio.move_on_after(self._plan.handing_on), suppress(*EXPECTED_ERRORS):
            await self._stage.ended(await self._stage.grant(process, self._plan.least_ttl))
            return
        raise Violation("an abandoned lease ends", f"not beside {self.faults}")

    # ---- calls

    async def _write(self, process, size=0):
        body, began = encode(Put(b"degraded", bytes(size))), self._world.now
        try:
            await process.ask(partial(process.node.propose, body, uid=0, timeout=2 * self._timeout))
        except EXPECTED_ERRORS:
            self._failing_since.setdefault(process.name, began)
            raise
        self._failing_since.pop(process.name, None)

    async def _read(self, process):
        query = encode(Get(b"degraded"))
        await process.ask(partial(process.node.read, query, stale=False, timeout=self._timeout))

    async def _keep_alive(self, process):
        locks = self._world.locks
        if not self._lease or self._lease in locks.gone:
            self._lease = await self._stage.grant(process, 4 * self._plan.least_ttl)
        keep_alive = locks.leases(process).keep_alive
        held = await process.order(keep_alive, self._lease, caller=Caller(1), timeout=self._timeout)
        locks.promise(process, held)

    async def _revoke(self):
        while self._lease and self._lease not in self._world.locks.gone:
            with suppress(*EXPECTED_ERRORS):
                await self._stage.revoke(self._world.up[0], self._lease)
            await trio.sleep(self._timeout)
