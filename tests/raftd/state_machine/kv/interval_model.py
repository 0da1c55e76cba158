"""What requests on intervals must return, computed with dicts: `Model`. `Requests` draws some."""

import operator
from bisect import bisect_right

from raftd.errors import Code
from raftd.state_machine.kv.commands import Assign, Condition, Remove, Select, Transaction
from raftd.state_machine.kv.queries import Found, Item, Transacted

SIGNS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
VALUES = (b"", b"\0", b"a", b"ab", b"\xff")
FILTERS = ("min_modified", "max_modified", "min_created", "max_created")


class Refusal(Exception):
    pass


def contains(interval, key):
    if key.startswith(b"raftd/"):
        return False
    if not interval.end:
        return key == interval.key
    return interval.key <= key and (interval.end == b"\0" or key < interval.end)


def inside(state, interval):
    return [state[key] for key in sorted(state) if contains(interval, key)]


def holds(state, condition):
    items = inside(state, condition)
    if not items and condition.subject == "value":
        return False
    found = [getattr(item, condition.subject) for item in items] or [0]
    return all(SIGNS[condition.sign](each, condition.operand) for each in found)


def found_by(select, state, revision):
    items = inside(state, select)
    count = len(items)
    if select.count_only:
        return Found((), count, False, revision)
    for name in FILTERS:
        if bound := getattr(select, name):
            passes = operator.ge if name.startswith("min") else operator.le
            items = [item for item in items if passes(getattr(item, name[4:]), bound)]
    items.sort(key=operator.attrgetter(select.sort), reverse=select.descending)
    if more := 0 < select.limit < len(items):
        items = items[: select.limit]
    if select.keys_only:
        items = [Item(i.key, b"", i.created, i.modified, i.version, i.lease) for i in items]
    return Found(tuple(items), count, more, revision)


def last_of(timeline, revision):
    return timeline[bisect_right(timeline, revision, key=operator.itemgetter(0)) - 1][1]


class Model:
    """`events` are (revision, key, value, previous item). A refusal is returned as its code."""

    def __init__(self, leases=()):
        self._leases = {0, *leases}
        self._states = [(0, {})]
        self._firsts = [(0, 0)]
        self.compacted = -1
        self.events = []

    @property
    def first(self):
        return self._firsts[-1][1]

    def trim(self, revision, index):
        self._firsts.append((index, max(self.first, min(revision, index))))

    def compact(self, revision, index):
        if revision <= self.compacted:
            return Code.TRIMMED
        if revision >= index:
            return Code.FUTURE_REVISION
        self.compacted = revision
        return self.trim(revision, index)

    def read(self, query, index):
        """A Select, or a Transaction that only reads, after the entry `index`."""
        if isinstance(query, Transaction):
            return self._run(query, index, index)[0]
        result = self.read(Transaction((), (query,)), index)
        return result.results[0] if isinstance(result, Transacted) else result

    def apply(self, txn, index):
        result, state = self._run(txn, index - 1, index)
        self._states.append((index, state))
        return result

    def _run(self, txn, before, revision):
        old = last_of(self._states, before)
        try:
            self._check([*self._taken(txn, old)], old, before)
        except Refusal as refusal:
            return refusal.args[0], old
        new = dict(old)
        return self._do(txn, old, new, revision), new

    def _taken(self, txn, old):
        for each in txn.then if all(holds(old, one) for one in txn.compare) else txn.otherwise:
            yield from self._taken(each, old) if isinstance(each, Transaction) else [each]

    def _check(self, steps, old, before):
        for put in (each for each in steps if isinstance(each, Assign)):
            if (put.keep_value or put.keep_lease) and put.key not in old:
                raise Refusal(Code.NO_SUCH_KEY)
            if not put.keep_lease and put.lease not in self._leases:
                raise Refusal(Code.NO_SUCH_LEASE)
        for select in (each for each in steps if isinstance(each, Select)):
            if select.revision > before:
                raise Refusal(Code.FUTURE_REVISION)
            if 0 < select.revision < last_of(self._firsts, before):
                raise Refusal(Code.TRIMMED)

    def _do(self, step, old, new, revision):
        if isinstance(step, Transaction):
            succeeded = all(holds(old, one) for one in step.compare)
            branch = step.then if succeeded else step.otherwise
            results = tuple(self._do(each, old, new, revision) for each in branch)
            return Transacted(revision, succeeded, results)
        if isinstance(step, Select):
            state = last_of(self._states, step.revision) if step.revision > 0 else new
            return found_by(step, state, revision)
        if isinstance(step, Remove):
            gone = tuple(inside(new, step))
            self.events += [(revision, item.key, None, new.pop(item.key)) for item in gone]
            return Found(gone if step.previous else (), len(gone), False, revision)
        was = new.get(step.key)
        value = old[step.key].value if step.keep_value else step.value
        lease = old[step.key].lease if step.keep_lease else step.lease
        created, version = (was.created, was.version) if was else (revision, 0)
        new[step.key] = Item(step.key, value, created, revision, version + 1, lease)
        self.events.append((revision, step.key, value, was))
        return Found((was,) if was and step.previous else (), 1, False, revision)

    def watched(self, interval, after, last):
        return [e for e in self.events if after < e[0] <= last and contains(interval, e[1])]


def as_modelled(events):
    return [(each.revision, each.key, each.value, each.previous) for each in events]


class Requests:
    """Puts go to `keys`. Intervals may also begin and end at `bounds`. Revisions are near
    `newest`."""

    def __init__(self, random, keys, bounds, leases=()):
        self._random, self._choice = random, random.choice
        self._keys, self._bounds = keys, [*keys, *bounds]
        self._leases = [0, 0, 0, *leases] * 4 + [-1]
        self.newest = 0

    def _chance(self, share):
        return self._random.random() < share

    def revision(self):
        return self.newest + 1 - int(self._random.expovariate(0.1))

    def interval(self):
        key, end = self._choice(self._bounds), self._choice(self._bounds)
        if end != b"\0" and self._chance(0.8):
            key, end = sorted((key, end))
        return key, end if self._chance(0.7) else b""

    def select(self):
        if self._chance(0.2):
            return Select(*self.interval())
        return Select(
            *self.interval(),
            self._choice((0, 0, 1, 2, -1, 2**63 - 1)),
            self.revision() if self._chance(0.4) else 0,
            self._choice(("key", "key", "version", "created", "modified", "value")),
            *map(self._chance, (0.4, 0.2, 0.1)),
            **{name: self.revision() for name in FILTERS if self._chance(0.1)},
        )

    def _condition(self):
        subject = self._choice(("value", "version", "created", "modified", "lease"))
        operand = self._choice(VALUES if subject == "value" else (0, 1, 2, self.revision()))
        return Condition(*self.interval(), subject, self._choice([*SIGNS]), operand)

    def _step(self, writes, depth):
        if depth < 2 and self._chance(0.1):
            return self.transaction(writes, depth + 1)
        if not writes or self._chance(0.3):
            return self.select()
        if self._chance(0.15):
            return Remove(*self.interval(), self._chance(0.5))
        flags = map(self._chance, (0.5, 0.08, 0.08))
        return Assign(*map(self._choice, (self._keys, VALUES, self._leases)), *flags)

    def transaction(self, writes=True, depth=0):
        count = self._random.randrange
        compare = tuple(self._condition() for _ in range(count(3)))
        branches = (tuple(self._step(writes, depth) for _ in range(count(5))) for _ in range(2))
        return Transaction(compare, *branches)
