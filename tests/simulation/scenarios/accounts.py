"""Clients that move amounts between accounts, and watchers of these; ledger.py knows what is right.

no stale read              a transaction, or a read, sees all that was acknowledged before it began
a watcher misses nothing   it gets each revision once, in order, with all its changes, also when it
                           goes on with another node. Only if its part of the history was trimmed
                           does it have to read the accounts again
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches, WatchUpdate
from raftd.errors import Trimmed
from raftd.state_machine.kv.commands import Compare, Delete, Put, Range, Trim, Txn
from raftd.state_machine.kv.queries import Item
from raftd.state_machine.state_machine import Committed
from tests.simulation.checks.ledger import NAME, SUM, Ledger
from tests.simulation.scenarios.callers import Client
from tests.simulation.scenarios.remote import Informer, Ranger, Remote
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

KEYS = [NAME + b"%d" % number for number in range(4)]
NO_LEASE = 1
"""The first entry of a log grants none, so a put with this lease is refused."""
COMPLETE = "a watcher misses nothing"
LATEST = 30.0
"""Seconds after which watchers have seen everything, when nothing is broken."""
LOSE_RESULTS = ("trimmed", "its state differs", "was removed from the cluster")
"""What may happen to a node after a transaction's change, and before its read."""


class Accounts:
    """`clients` are none in most runs."""

    def __init__(self, world: World) -> None:
        count = world.plan.watchers
        self._world = world
        self._watches: dict[Process, Watches] = {}
        self.ledger = Ledger()
        self.watchers = [Watcher(world, self, number) for number in range(count)]
        self.clients = [*self.watchers, *(Teller(world, self, number) for number in range(count))]
        self._remote = Remote(self.watches)
        for number, kind in enumerate((Ranger, Ranger, Informer) if count else ()):
            self.clients.append(kind(world, self._remote, number))

    def start(self, nursery: trio.Nursery) -> None:
        for client in self.clients:
            nursery.start_soon(client.run)

    def stop(self) -> None:
        """The watchers go on until they have seen everything."""
        for client in self.clients:
            client.stopped = not isinstance(client, Watcher)

    def watches(self, process: Process) -> Watches:
        if process not in self._watches:
            self._watches[process] = Watches(process.node)
        return self._watches[process]

    def applied(self, entries: Sequence[Committed], results: Sequence[bytes]) -> None:
        if self.clients:
            self.ledger.applied(entries, results)
            self._remote.applied(entries, results)

    async def settle(self) -> None:
        """Nothing changes any more, and nothing is broken. Raises Violation."""
        end = self._world.now + LATEST
        for watcher in self.watchers:
            while watcher.position < self.ledger.last:
                if self._world.now > end:
                    raise Violation(COMPLETE, f"{watcher} waits; the last is {self.ledger.last}")
                await trio.sleep(0.1)


class _Client(Client):
    def __init__(self, world: World, accounts: Accounts, number: int) -> None:
        super().__init__(world, number)
        self._accounts = accounts
        self._ledger = accounts.ledger


class Teller(_Client):
    """Moves amounts by what it has seen last, so that others often come first."""

    def __init__(self, world: World, accounts: Accounts, number: int) -> None:
        super().__init__(world, accounts, number)
        self._seen: dict[bytes, Item] = {}

    async def _work(self, process: Process) -> None:
        store, floor = Store(process.node), self._world.outcomes.read_floor
        if self._random.random() < 0.2:
            found = await store.range(NAME, caller=Caller(0), timeout=self._timeout)
            self._see(found.items, found.applied_index, floor)
        elif self._random.random() < 0.05:
            trim = Trim(self._random.randint(0, floor))
            await store.change(trim, caller=Caller(0), timeout=self._timeout)
        else:
            outcome = await store.txn(self._choose(), caller=Caller(1), timeout=self._timeout)
            self._world.count("transfer" if outcome.succeeded else "transfer too late")
            why = outcome.results_lost or ""
            if any(cause in why for cause in LOSE_RESULTS):
                self._world.count("results lost")
            else:
                self._see(outcome.results[-1].items, outcome.revision, floor + 1)

    def _choose(self) -> Txn:
        """Between two accounts. One without money does not exist."""
        amounts = {key: int(item.value) for key, item in self._seen.items()}
        keys = self._random.sample(KEYS, 2)
        if not amounts:
            keys, after = KEYS, [SUM // len(KEYS)] * len(KEYS)
        else:
            both = sum(amounts.get(key, 0) for key in keys)
            part = self._random.choice((0, self._random.randint(0, both)))
            after = [part, both - part]
        lease = NO_LEASE if self._random.random() < 0.1 else 0
        changes = [
            Put(key, b"%d" % amount, lease * (key == keys[-1])) if amount else Delete(key)
            for key, amount in zip(keys, after, strict=True)
            if amount or key in amounts
        ]
        compare = (Compare(key, "modified", "=", self._modified(key)) for key in keys)
        return Txn(tuple(compare), (*changes, Range(NAME)), (Range(NAME),))

    def _modified(self, key: bytes) -> int:
        return self._seen[key].modified if key in self._seen else 0

    def _see(self, items: Iterable[Item], revision: int, floor: int) -> None:
        if revision < floor:
            raise Violation("no stale read", f"{self._name} reads {revision}, {floor} was known")
        self._ledger.check(items, revision)
        self._world.outcomes.seen(revision)
        self._seen = {item.key: item for item in items}


class Watcher(_Client):
    """`position`: it has seen all changes up to this revision."""

    position = 0

    def __repr__(self) -> str:
        return f"{self._name} on {self._node} at revision {self.position}"

    async def _work(self, process: Process) -> None:
        """On this node for a while. At times it waits only for a moment, and then again. Of the
        changes that it could take without a wait, it takes half."""
        watches = self._accounts.watches(process)
        try:
            with watches.watch(
                NAME, caller=Caller(0), prefix=True, after=self.position, send_now=self._take_now
            ) as watch:
                while self._random.random() < 0.8:
                    with trio.move_on_after(self._random.choice((0.02, 2.0))):
                        self._see(await watch.next())
        except Trimmed as error:
            if not self.position < error.first <= self._ledger.trimmed:
                raise Violation(COMPLETE, f"{self}: {error}, but it was not") from error
            self._world.count("watcher too late")
            found = await Store(process.node).range(
                NAME, stale=True, caller=Caller(0), timeout=self._timeout
            )
            self._ledger.check(found.items, found.applied_index)
            self.position = found.applied_index

    def _take_now(self, changes: list[WatchUpdate]) -> bool:
        if self._random.random() < 0.5:
            return False
        try:
            for change in changes:
                self._see(change)
        except Violation as error:
            self._world.fail(error)
        self._world.count("changes taken at once")
        return True

    def _see(self, change: WatchUpdate) -> None:
        following = self._ledger.after(self.position)
        events = tuple((event.key, event.value) for event in change.events)
        if events:
            is_right = following and (following[0].revision, following[0].events) == (
                change.revision,
                events,
            )
        else:
            is_right = change.revision > self.position and (
                not following or following[0].revision > change.revision
            )
        if not is_right:
            raise Violation(COMPLETE, f"{self} gets {change}, and not {following[:1]}")
        self._world.count("change watched" if events else "watcher told its position")
        self.position = change.revision
