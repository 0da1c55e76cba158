"""Remote clients with etcd's operations. A model applies the same log, and knows what is right.

intervals are right        each answer, refusal and event is the model's at that revision
a client reads its writes  also with a stale read, on the node that has answered them
no stale read, a watcher misses nothing: as in accounts.py, also when it asks for its progress
"""

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.intervals import Intervals
from raftd.api.kv.store import Store
from raftd.errors import Code, Refused, Trimmed
from raftd.state_machine.kv.commands import (
    Compact,
    Remove,
    Select,
    Transaction,
    Trim,
    decode_command,
    decode_result,
    unwrapped,
)
from raftd.state_machine.kv.queries import Scope
from tests.raftd.state_machine.kv.interval_model import Model, Requests, as_modelled
from tests.simulation.scenarios.callers import Client
from tests.simulation.simulator.violation import Violation

KEYS = (b"ra", b"raftd", b"raftd0", b"rb", b"rb/1")
"""The key of the compaction is between these."""
COUNT = Select(b"r", b"s", count_only=True)
CALLER = Caller.remote("etcdctl")
RIGHT = "intervals are right"
COMPLETE = "a watcher misses nothing"


class Remote:
    """`outcomes` are by revision."""

    def __init__(self, watches):
        self._watches = watches
        self._intervals = {}
        self.last_applied = 0
        self.model = Model()
        self.outcomes = {}

    def intervals(self, process):
        if process not in self._intervals:
            node = process.node
            self._intervals[process] = Intervals(node, Store(node), self._watches(process))
        return self._intervals[process]

    def applied(self, entries, results):
        """By some node. Only the first one counts."""
        for entry, result in zip(entries, results, strict=True):
            if entry.body and entry.index > self.last_applied:
                self.last_applied = entry.index
                self._apply(unwrapped(decode_command(entry.body)), entry.index, result)

    def _apply(self, command, index, result):
        if isinstance(command, Trim):
            expected = self.model.trim(command.revision, index)
        elif isinstance(command, Compact):
            expected = self.model.compact(command.revision, index)
        elif isinstance(command, Transaction):
            expected = self.outcomes[index] = self.model.apply(command, index)
        else:
            return
        code = getattr(decode_result(result), "code", None)
        if code != (expected if isinstance(expected, Code) else None):
            raise Violation(RIGHT, f"{command} has the code {code}, and not {expected}")


class Ranger(Client):
    """Writes, and reads on the same node at once."""

    def __init__(self, world, remote, number):
        super().__init__(world, number)
        self._remote = remote
        self._requests = Requests(self._random, KEYS, (b"r", b"s"))
        self._options = {"caller": CALLER, "timeout": self._timeout}

    async def _work(self, process):
        intervals, requests = self._remote.intervals(process), self._requests
        requests.newest = intervals.revision
        if self._random.random() < 0.15:
            written = await intervals.compact(requests.revision(), **self._options)
        else:
            txn = requests.transaction()
            txn = Transaction(txn.compare, (COUNT, *txn.then), (*txn.otherwise, Remove(KEYS[0])))
            done = await intervals.transact(txn, **self._options)
            written = done.revision
            self._expect(txn, done, self._remote.outcomes.get(written))
        self._world.outcomes.seen(written)
        await self._read(intervals, written, stale=True)
        for _ in range(3):
            await trio.sleep(self._random.expovariate(30.0))
            await self._read(intervals, self._world.outcomes.read_floor, stale=False)

    async def _read(self, intervals, floor, stale):
        model, query, call = self._remote.model, self._requests.select(), intervals.select
        if self._random.random() < 0.5:
            query, call = self._requests.transaction(writes=False), intervals.transact
        try:
            found = await call(query, stale=stale, **self._options)
        except Refused as error:
            # A thread may have applied more than its node knows yet.
            newest = max(intervals.revision, self._remote.last_applied)
            possible = (model.read(query, at) for at in range(floor, newest + 1))
            if error.code != Code.UNAVAILABLE and error.code not in possible:
                raise Violation(RIGHT, f"{query} is refused after {floor}: {error}") from error
            return
        if found.revision < floor:
            broken = "a client reads its writes" if stale else "no stale read"
            raise Violation(broken, f"{self._name} reads {found.revision}, {floor} was known")
        self._expect(query, found, model.read(query, found.revision))

    def _expect(self, request, found, expected):
        if found != expected:
            raise Violation(RIGHT, f"{request} gives {found}, and not {expected}")
        self._world.count("request on intervals")


class Informer(Client):
    """Watches an interval with previous values, and often asks for its progress."""

    def __init__(self, world, remote, number):
        super().__init__(world, number)
        self._remote = remote
        self._position = 0
        self._scope = Scope(b"raf", b"rb/", True)

    async def _work(self, process):
        intervals, scope = self._remote.intervals(process), self._scope
        options = {"previous": True, "caller": CALLER, "send_now": self._take_now}
        try:
            with intervals.watch(scope.key, scope.end, after=self._position, **options) as watch:
                while self._random.random() < 0.9:
                    watch.report_at(intervals.revision + self._random.randrange(4))
                    with trio.move_on_after(1.0):
                        self._see(await watch.next())
        except Trimmed as error:
            if not self._position < error.first <= self._remote.model.first:
                raise Violation(COMPLETE, f"{self._name}: {error}, but it was not") from error
            self._position = error.first

    def _take_now(self, changes):
        if self._random.random() < 0.3:
            return False
        with self._world.judging:
            for change in changes:
                self._see(change)
        return True

    def _see(self, change):
        expected = self._remote.model.watched(self._scope, self._position, change.revision)
        if change.revision <= self._position or as_modelled(change.events) != expected:
            raise Violation(COMPLETE, f"{self._name} gets {change}, and not {expected}")
        self._world.count("interval watched" if expected else "progress reported")
        self._position = change.revision
