"""One run: the cluster, its time, and how it goes: first with faults, then without, then judged."""

from __future__ import annotations

import logging
import math
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any

import msgspec
import trio

from raftd.node import node
from raftd.state_machine import features
from tests.simulation.checks.checker import Checker
from tests.simulation.checks.outcomes import Outcomes
from tests.simulation.checks.sent import SentMessages
from tests.simulation.scenarios.accounts import Accounts
from tests.simulation.scenarios.clients import Client
from tests.simulation.scenarios.clones import boot_clone
from tests.simulation.scenarios.keys import Keys
from tests.simulation.scenarios.locks import Locks
from tests.simulation.simulator import virtual_time
from tests.simulation.simulator.host import Host
from tests.simulation.simulator.hosts import Hosts
from tests.simulation.simulator.nemesis import Nemesis
from tests.simulation.simulator.network import Network
from tests.simulation.simulator.operators import Operators
from tests.simulation.simulator.patches import Patches
from tests.simulation.simulator.plan import Plan
from tests.simulation.simulator.process import Process, own_name
from tests.simulation.simulator.settling import settle
from tests.simulation.simulator.space import FickleGauge
from tests.simulation.simulator.trace import Trace
from tests.simulation.simulator.violation import Violation
from tests.simulation.simulator.virtual_time import VirtualTime
from tests.support.history import Operation
from tests.support.linearizability import Undecided, check


class Result(msgspec.Struct):
    """How a run went. `property` and `text` are empty if all was well."""

    seed: int
    property: str = ""
    text: str = ""
    virtual_seconds: float = 0.0
    turns: int = 0
    messages: int = 0
    operations: int = 0
    answered: int = 0
    committed: int = 0
    elections: int = 0
    digest: str = ""
    faults: dict[str, int] = {}


class World:
    """`nodes` by name. `history` is what the clients saw."""

    def __init__(self, plan: Plan, *, echo: bool = False) -> None:
        self.plan = plan
        self.trace = Trace(echo=echo)
        self.random = Random(f"world {plan.seed}")
        self.keys = Keys(self)
        self.initial = self.keys.initial
        self.nodes = {
            name: Host(name, str(plan.seed), self.initial, plan.disk_latency)
            for name in self.initial.voters
        }
        self.faults: Counter[str] = Counter()
        self.turns = 0
        """Of all nodes together."""
        self.checker = Checker(dict(self.nodes), self.count)
        self.sent = SentMessages(self.checker)
        self.outcomes = Outcomes(self.checker)
        self.network = Network(self)
        self.history: list[Operation] = []
        self.clients = [Client(self, number) for number in range(plan.clients)]
        self.locks = Locks(self)
        self.accounts = Accounts(self)
        self.hosts = Hosts(self)
        self.operators = Operators(self)
        self.nemesis = Nemesis(self)
        self.judging = _Judging(self)
        self.healed = False
        self.at_start: list[Callable[[], None]] = []
        """What a test wants to be done first."""
        self.script: Callable[[], Awaitable[None]] = partial(trio.sleep, plan.duration)
        """The faults stop when this returns."""
        self._failure: BaseException | None = None
        self.time: VirtualTime

    def count(self, fault: str) -> None:
        self.faults[fault] += 1

    def say(self, text: str) -> None:
        self.trace.say(self.now, text)

    @property
    def now(self) -> float:
        """Virtual seconds, whoever asks."""
        return self.time.now

    def after(self, delay: float, action: Callable[..., object], *args: Any) -> None:
        """In `delay` virtual seconds."""
        self.at(self.now + delay, action, *args)

    def at(self, time: float, action: Callable[..., object], *args: Any) -> None:
        """At the first tick from that time on: so some things happen together."""
        tick = self.plan.tick
        self.time.at(math.ceil(time / tick) * tick, partial(self._do, action, args))

    def _do(self, action: Callable[..., object], args: tuple[Any, ...]) -> None:
        try:
            action(*args)
        except BaseException as error:
            self.fail(error)

    # ---- what goes wrong

    def fail(self, error: BaseException) -> None:
        """The run has found something. The first counts."""
        if self._failure is None:
            self._failure = error
            self._end()

    def _end(self) -> None:
        for host in self.nodes.values():
            if host.process is not None:
                host.process.die()
        self.nursery.cancel_scope.cancel()

    # ---- the run

    def run(self) -> Result:
        """Never raises for what the nodes do wrong; it stands in the result, and in the trace."""
        result = Result(self.plan.seed)
        with self._telling(), Patches() as patches:
            for module, name, value in self.plan.constants:
                patches.set(module, name, value)
            if self.plan.short_of_space:
                patches.set(node, "Gauge", partial(FickleGauge, self))
            plan = self.plan
            more = 500 if plan.lasting or plan.degraded or plan.spares or plan.corruption else 60
            end = self.plan.duration + 2 * self.plan.liveness + more
            try:
                virtual_time.run(self.plan.seed, end, self._run)
            except virtual_time.Endless as error:
                self._failure = self._failure or error
        if self._failure is not None:
            result.property, result.text = _explain(self._failure)
            self.say(f"VIOLATION of {result.property}: {result.text}")
        result.virtual_seconds = self.now
        result.turns = self.turns
        result.messages = self.network.messages
        result.operations = len(self.history)
        result.answered = sum(client.answered for client in self.clients)
        result.committed = len(self.checker.committed)
        result.elections = self.checker.elections
        result.faults = dict(self.faults)
        result.digest = self.trace.digest()
        return result

    @contextmanager
    def _telling(self) -> Iterator[None]:
        """What the nodes log goes into the trace."""
        logger = logging.getLogger("raftd")
        handler = _Listener(self)
        before = logger.level, logger.propagate
        logger.setLevel(logging.INFO)
        logger.propagate = False
        logger.addHandler(handler)
        try:
            yield
        finally:
            logger.removeHandler(handler)
            logger.level, logger.propagate = before

    async def _run(self, time: VirtualTime) -> None:
        self.time = time
        try:
            async with trio.open_nursery() as self.nursery:
                try:
                    await self._phases()
                finally:
                    self._end()
            if self._failure is None:
                self._judge_history()
        except* Exception as group:
            self._failure = self._failure or _first(group)

    async def _phases(self) -> None:
        plan = self.plan
        for action in self.at_start:
            action()
        self.keys.start()
        for host in self.nodes.values():
            host.files.short = plan.short_operations
            self.after(self.random.uniform(0.0, 0.1), self.hosts.start, host)
        for client in self.clients:
            self.nursery.start_soon(client.run)
        self.locks.start(self.nursery)
        self.accounts.start(self.nursery)
        if "membership" in plan.rates or plan.tls:
            self.operators.look_for_members()
        while plan.rates and len(self.nodes) < 2:  # noqa: ASYNC110 - a partition needs two hosts
            await trio.sleep(0.05)
        self.nemesis.start()
        await self.script()
        self.heal()
        if plan.tls:
            await self.keys.demand_election()
            self.heal()
        if plan.lasting:
            from tests.simulation.scenarios.majority import Majority  # noqa: PLC0415 - it imports this

            await Majority(self).check()
        if plan.degraded:
            from tests.simulation.scenarios.degraded import Degraded  # noqa: PLC0415 - it imports this

            await Degraded(self).check()
        await trio.sleep(plan.settings.election_timeout[1])
        self.stop_clients()
        await settle(self)
        await self.locks.settle()
        await self.accounts.settle()
        if plan.clone:
            await self._clone_one()
        if plan.holders:
            from tests.simulation.scenarios import holders  # noqa: PLC0415 - it imports this

            await holders.check(self)
        if plan.spares:
            from tests.simulation.scenarios import spares  # noqa: PLC0415 - it imports this

            await spares.check(self)
        if plan.corruption:
            from tests.simulation.scenarios import corruption  # noqa: PLC0415 - it imports this

            await corruption.check(self)

    async def _clone_one(self) -> None:
        """Only a node that has applied feature level 3 asks."""
        original = self.random.choice(self.up)
        if original.node.feature_level >= features.RELEASE_0_3 and not original.host.excluded:
            await boot_clone(self, original)

    def stop_clients(self) -> None:
        for client in self.clients:
            client.stopped = True
        self.locks.stop()
        self.accounts.stop()

    def heal(self) -> None:
        """No fault from here on; what they broke is repaired by whoever runs the cluster."""
        self.say("---- the faults stop")
        self.healed = True
        self.network.heal()
        for host in self.nodes.values():
            host.files.repair()
            host.slow_disk = 0.0
            host.clock.set_rate(self.now, 1.0)
            process = host.process
            if process is None:
                self.hosts.start(host)
            else:
                process.clock_changed()
                if process.is_stopped:
                    process.resume()

    def _judge_history(self) -> None:
        try:
            illegal = check(self.history)
        except Undecided as error:
            self.say(f"linearizability was not decided: {error}")
            self.count("undecided history")
            return
        if illegal is not None:
            raise Violation("linearizability", f"key {illegal.key}: {illegal.explanation}")

    # ---- who is there

    @property
    def up(self) -> list[Process]:
        return [host.process for host in self.nodes.values() if host.process is not None]

    def leader(self) -> Process | None:
        """The one of the newest term."""
        leaders = [process for process in self.up if process.leads]
        return max(leaders, key=lambda each: each.state.current_term, default=None)

    def insiders(self) -> list[Host]:
        """Whoever belongs to the cluster, as far as anybody knows."""
        leader = self.leader()
        members = self.initial if leader is None else leader.state.configuration
        return [host for host in self.nodes.values() if host.name in members.members]

    def some_process(self, random: Random, last: str) -> Process | None:
        """One that runs, for a client: mostly the one it asked last, at times one that leads
        although another does. After the faults, clients do not ask nodes that were removed."""
        up = [
            host.process
            for host in (self.insiders() if self.healed else self.nodes.values())
            if host.process is not None and not host.excluded
        ]
        leaders = [each for each in up if each.leads]
        if len(leaders) > 1 and random.random() < 0.5:
            return min(leaders, key=lambda each: each.state.current_term)
        if last and random.random() < 0.6:
            for process in up:
                if process.name == last:
                    return process
        return random.choice(up) if up else None


class _Judging:
    """A node would catch some errors that are raised in the middle of it."""

    def __init__(self, world: World) -> None:
        self._fail = world.fail

    def __enter__(self) -> None:
        """Nothing to do."""

    def __exit__(self, _: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception):
            self._fail(error)


class _Listener(logging.Handler):
    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world

    def emit(self, record: logging.LogRecord) -> None:
        text, name = record.getMessage(), own_name.get()
        self._world.say(text if text.startswith(name) else f"{name}: {text}")


def _first(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _explain(error: BaseException) -> tuple[str, str]:
    """Which property it breaks, and how."""
    if isinstance(error, Violation):
        return error.name, error.text
    if isinstance(error, AssertionError):
        where = "".join(traceback.format_tb(error.__traceback__, limit=-3))
        return "assertion in raftd", f"{error}\n{where}"
    where = "".join(traceback.format_tb(error.__traceback__, limit=-6))
    return "unexpected exception", f"{error!r}\n{where}"
