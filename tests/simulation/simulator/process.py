"""One life of one node: the real `raftd.node.node.Node`, with all that it does being looked at.

Whatever comes from outside comes in through `enter`: in a turn of the node's scheduler, as from its
sockets.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, TypeVar, cast

import trio

from raftd.node.node import Node
from raftd.raft.log import Entry
from raftd.raft.messages import AppendEntriesResponse
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.raft.state import Role, State
from raftd.raft.update import Outgoing, Update
from raftd.scheduler.future import Future
from raftd.state_machine.replay import ID_IN_RECORD
from raftd.state_machine.state_machine import Committed
from raftd.storage.damage import Damage
from raftd.storage.disk import Disk, DiskFull
from raftd.transport.trust import VerifiedPeer
from tests.raftd.storage.simulation import Crashed
from tests.simulation.checks.loop_guard import GuardedMachine
from tests.simulation.checks.shadow import Attempt, Durable, ShadowLog
from tests.simulation.simulator.host import NOON, Host
from tests.simulation.simulator.machine import Machine
from tests.simulation.simulator.network import Port
from tests.simulation.simulator.threads import Killed, SimulatedScheduler
from tests.simulation.simulator.violation import Violation
from tests.simulation.simulator.virtual_time import own_clock

if TYPE_CHECKING:
    from tests.simulation.simulator.world import World

T = TypeVar("T")

own_name: ContextVar[str] = ContextVar("own_name", default="")
"""Of the node that a task belongs to."""


class WatchedDisk(Disk):
    """The real one. `durable` is told what is to be on disk, before and after."""

    durable: Durable

    @contextmanager
    def _attempt(self, attempt: Attempt) -> Iterator[None]:
        self.durable.begin(attempt)
        try:
            yield
        except DiskFull:
            self.durable.full(attempt)
            raise
        self.durable.done(attempt)

    def save(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        with self._attempt(Attempt(hard_state, entries)):
            super().save(hard_state, entries)

    def adopt_snapshot(self, path: Path, metadata: SnapshotMetadata) -> SnapshotMetadata:
        with self._attempt(attempt := Attempt(snapshot=metadata)):
            attempt.snapshot = adopted = super().adopt_snapshot(path, metadata)
        return adopted

    def install_snapshot(self, path: Path, metadata: SnapshotMetadata) -> None:
        with self._attempt(attempt := Attempt(snapshot=metadata)):
            super().install_snapshot(path, metadata)
            attempt.snapshot = self.snapshot


class Process:
    """`log` is the algorithm's log as its updates tell it. `is_dead` never becomes false again."""

    def __init__(self, world: World, host: Host, disk: WatchedDisk, machine: Machine) -> None:
        self.world = world
        self.host = host
        self.name = host.name
        self.disk = disk
        self.machine = machine
        self.is_in_thread = False
        self.is_dead = False
        self.is_stopped = self.was_stopped = False
        self.is_ending = False
        """It ends cleanly."""
        self.log: ShadowLog = host.durable.log.copy()
        self.port = Port(self, world.network)
        if world.plan.tls:
            self.port.shown = VerifiedPeer(host.name, host.keys.keyring.certificate)
        self._scope = trio.CancelScope()
        self._asked: dict[Future[Any], None] = {}
        machine.watch = self._applied

    @property
    def state(self) -> State:
        """The algorithm's."""
        return cast("State", self.node.core.state)

    @property
    def leads(self) -> bool:
        return self.state.role is Role.LEADER

    @property
    def applied_index(self) -> int:
        return self.node.applier.applied_index

    async def run(self) -> None:
        """Until it is killed, told to end, or fails."""
        own_clock.set(self.host.clock)
        own_name.set(self.name)
        world = self.world
        error: BaseException | None = None
        self.host.is_unwinding = True
        try:
            with self._scope:
                async with SimulatedScheduler(self).open() as self.scheduler:
                    self.node = Node(
                        self.scheduler,
                        self.disk,
                        GuardedMachine(self),
                        self.port,
                        world.plan.node_settings(self.name),
                        rng=Random(f"dice {world.plan.seed} {self.name} {self.host.lives}"),
                        wall_clock=lambda: NOON + world.now + self.host.wall_offset,
                        keys=self.host.keys,
                    )
                    if not world.plan.has_voter_tasks:
                        self.node.renewals.voter.run = trio.sleep_forever
                    self._watch()
                    if self.host.differs:
                        self.distrust()
                    await self.node.run()
        except* (Exception, Crashed) as group:
            error = group
        self.host.is_unwinding = False
        self._ended(error)

    def _ended(self, error: BaseException | None) -> None:
        if not self.is_dead:
            self.world.hosts.ended(self, error)

    def _watch(self) -> None:
        """Look at every update of the algorithm, and at every message that leaves."""
        world, raft, exchange = self.world, self.node.core.raft, self.node.exchange
        take_update, send = raft.take_update, exchange.send
        self.node.applier.on_applied.insert(0, self._look_at_writes)
        self.node.applier.on_skipped.insert(0, self._look_at_skipped_writes)

        def look(*, details: bool) -> Update:
            update = take_update(details=details)
            if not self.is_dead:
                with world.judging:
                    world.checker.look(self, update)
            return update

        def check(outgoing: Outgoing) -> None:
            if not self.is_dead:
                with world.judging:
                    world.sent.check(self, outgoing)
                message = outgoing.message
                if isinstance(message, AppendEntriesResponse) and not message.success:
                    world.count("entries refused")
                send(outgoing)

        integrity = self.node.integrity
        note = integrity._note

        def check_damage(damage: Damage) -> None:
            if not self.host.rotten:
                world.fail(Violation("damage is no false alarm", f"{self.name}: {damage}"))
            if damage.file not in self.node.core.health.damage:
                world.count("bit rot found by a running node")
            note(damage)

        integrity._note = check_damage  # type: ignore[method-assign]
        raft.take_update = look  # type: ignore[method-assign]
        exchange.send = check  # type: ignore[method-assign]
        with world.judging:
            world.checker.begins(self)
        self.host.process = self

    def _look_at_writes(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        """Before this node does it. Of a term that is over, no leader answers any more."""
        del results
        writes = self.node.writes
        if writes._sent and self.state.current_term > writes._sent_term:
            if any(entry.record[ID_IN_RECORD] in writes._sent for entry in entries):
                self.world.count("outcome found in the log")
            if entries[-1].term > writes._sent_term:
                self.world.count("writes of an older term decided")

    def _look_at_skipped_writes(self, results) -> None:
        if sent := self.node.writes._sent:
            is_done = sent.keys() & results
            self.world.count(f"waiting write {'in' if is_done else 'not in'} a snapshot")

    def _applied(self, entries: Sequence[Committed], results: Sequence[bytes]) -> None:
        with self.world.judging:
            self.world.outcomes.applied(self, entries, results)
            self.world.locks.applied(entries, results)
            self.world.accounts.applied(entries, results)

    # ---- from outside

    @property
    def rank(self) -> int:
        return self._by_own_clock(lambda: self.node.core.health.rank)

    @property
    def backs_off(self) -> bool:
        return self._by_own_clock(lambda: self.node.core.health.backoff.is_active)

    def _by_own_clock(self, read: Callable[[], T]) -> T:
        before = own_clock.set(self.host.clock)
        try:
            return read()
        finally:
            own_clock.reset(before)

    def enter(self, action: Callable[..., object], *args: Any) -> None:
        """Do something in this process, soon, unless it is dead."""
        if not self.is_dead:
            self.scheduler.next(partial(action, *args))

    def ask(self, call: Callable[[], Future[T]]) -> Future[T]:
        """What the node answers to a client, or an administrator. Killed: it has ended."""
        answer: Future[T] = Future()
        if self.is_dead:
            answer.fail(Killed())
            return answer
        self._asked[answer] = None

        def answered(promise: Future[T]) -> None:
            if self._asked.pop(answer, self) is None:
                answer.follow(promise)

        self.enter(lambda: call().when_done(answered))
        return answer

    def order(self, function: Callable[..., Any], *args: Any, **kwargs: Any) -> Future[Any]:
        """The same for what the node does in a task. Any exception is the answer."""
        task = partial(function, *args, **kwargs)
        return self.ask(lambda: self.scheduler.in_task(task, failures=(Exception,)))

    def distrust(self) -> None:
        self.node.core.health.distrust_state("its state differs")

    def trust(self) -> None:
        """Nothing was really wrong with the state, so it only has to catch up."""
        self.node.core.health.trust_state()
        self.node.applier._work()

    def stall_state(self) -> None:
        """The next entry takes long, so it goes to a thread."""
        self.node.applier._pace.slow_index = self.applied_index + 1

    def stop(self) -> None:
        """As SIGSTOP does."""
        self.is_stopped = self.was_stopped = True

    def resume(self) -> None:
        self.is_stopped = False
        self.scheduler.resume()

    def clock_changed(self) -> None:
        """Its next timer is due at another time."""
        self.scheduler.set()

    # ---- the end

    async def prepare_to_end(self) -> None:
        """Do what the daemon does after SIGTERM, before it ends."""
        await self.world.locks.leases(self).keep_before_stopping()
        await self.node.give_up_leadership(self.world.plan.settings.election_timeout[1])

    def end(self) -> None:
        """Cleanly, as after SIGTERM."""
        self.is_ending = True
        self._scope.cancel()

    def die(self) -> None:
        """Here and now."""
        self.is_dead = True
        self.host.files.dead = True
        self.host.met = frozenset(self.disk.known_peers)
        self.host.process = None
        self._scope.cancel()
        self.scheduler.die()
        self.hang_up()

    def hang_up(self) -> None:
        """Nobody gets an answer any more."""
        asked, self._asked = self._asked, {}
        for answer in asked:
            answer.fail(Killed())
