"""`Store`: keys, leases and locks for elections.py, and an agent's connection to them."""

from __future__ import annotations

from dataclasses import dataclass

from raftctl.elect.candidates import UNITS, Candidate
from raftctl.elect.queue import Place, Queue, key_of
from raftctl.margins import Margins
from raftd.client.values import Item, Put
from raftd.errors import LeaseLost, NoQuorum


@dataclass
class Lease:
    """`ends_at` is None while a daemon keeps it alive."""

    id: int
    node: str
    margins: Margins
    until: float = 0.0
    ends_at: float | None = None
    closed: str = ""


class Store:
    def __init__(self, world):
        self.world = world
        self.leases = {}
        self.items = {}
        """In the order of their creation."""

    def grant(self, node, margins=None):
        lease = Lease(self.world.number(), node, margins or Margins())
        self.leases[lease.id] = lease
        return lease

    def revoke(self, lease):
        self.leases.pop(lease, None)
        self.items = {key: item for key, item in self.items.items() if item.lease != lease}

    def put(self, key, value, lease=None):
        revision = self.world.number()
        created = self.items[key].created if key in self.items else revision
        self.items[key] = Item(key, value.encode(), created, revision, 1, lease)

    def queue(self, unit):
        prefix = f"{UNITS}{unit}/"
        return [item for key, item in self.items.items() if key.startswith(prefix)]

    def until(self, lease):
        """The last keep-alive was sent a fifth of the TTL ago."""
        return lease.until if lease.ends_at else self.world.now + lease.margins.ttl_s * 0.8

    def freeze(self, lease):
        """Nobody keeps it alive any more."""
        if lease.ends_at is None:
            lease.until = self.until(lease)
            self.count_anew(lease)

    def count_anew(self, lease):
        end = lease.ends_at = self.world.now + lease.margins.ttl_s + lease.margins.tick_s
        self.world.at(end, lambda: lease.ends_at == end and self.revoke(lease.id))


class FakeQueue(Queue):
    def __init__(self, machine):
        self.unit = machine.elected
        self._machine = machine
        self._store = machine.world.store

    def _reach_leader(self):
        if self._machine.is_cut:
            self._machine.process.sleep(self.patience())
            raise NoQuorum("no quorum")
        self._machine.process.sleep(0.005)

    def join(self, state, lease, margins):
        self._reach_leader()
        store = self._store
        own = store.leases.get(lease) if lease else store.grant(self._machine.name, margins)
        if own is None or own.closed:
            raise LeaseLost(lease, "it has ended")
        own.ends_at = None
        if key_of(self.unit, own.id) not in store.items:
            store.put(key_of(self.unit, own.id), state, own.id)
        return FakePlace(self._machine, own, "" if lease else state)

    def _items(self, *, stale):
        if not stale:
            self._reach_leader()
        return self._machine.last_seen if stale and self._machine.is_cut else self._store.items

    def candidates(self, unit=None, *, stale=True):
        prefix, leases = f"{UNITS}{unit or self.unit}/", self._store.leases
        return [
            Candidate(leases[item.lease].node, item.lease, item.text, 0)
            for key, item in self._items(stale=stale).items()
            if key.startswith(prefix) and item.lease in leases
        ]

    def get(self, key, *, stale=True):
        return self._items(stale=stale).get(key)

    def drained(self):
        return self._machine.world.drained

    def write(self, *operations, only_if=()):
        items = self._items(stale=False)
        if not self._machine.world.can_write:
            raise NoQuorum("no quorum")
        for each in only_if:
            if each.key not in items or each.modified not in {None, items[each.key].modified}:
                return False
        for each in operations:
            if not isinstance(each, Put):
                items.pop(each.key, None)
            elif each.lease in {None, *self._store.leases}:
                self._store.put(each.key, each.value, each.lease)
            else:
                raise LeaseLost(each.lease, "it has ended")
        return True

    def grant(self, ttl_s):
        self._reach_leader()
        return self._store.grant(self._machine.name, Margins(ttl_s)).id

    def revoke(self, lease):
        self._reach_leader()
        self._store.revoke(lease)


class FakePlace(Place):
    def __init__(self, machine, own, state):
        self.own = own
        self.state = state
        self._machine = machine
        self._store = machine.world.store
        self._key = key_of(machine.elected, own.id)
        self._lost = ""

    @property
    def lease(self):
        return self.own.id

    @property
    def until(self):
        if self._machine.is_cut:
            self._store.freeze(self.own)
        return self._store.until(self.own)

    def _position(self):
        keys = [each.key for each in self._store.queue(self._machine.elected)]
        return keys.index(self._key) if self._key in keys else None

    @property
    def waiting(self):
        return self._position() or None

    def _has_lock(self):
        return not self._machine.is_cut and self._position() == 0

    def acquire(self, seconds):
        if seconds and not self._has_lock():
            self._machine.process.sleep(seconds, self._has_lock)
        self.check()
        return self._has_lock()

    def check(self):
        if self._machine.is_cut:
            pass
        elif self.own.closed or self._key not in self._store.items:
            self._lost = self._lost or self.own.closed or "its key was deleted"
            self._store.freeze(self.own)
        else:
            self.own.ends_at = None  # the daemon is back
        if self.until - self.own.margins.term_s <= self._machine.world.now:
            self._lost = self._lost or "raftd could not keep it alive"
        if self._lost:
            raise LeaseLost(self.own.id, self._lost)

    def give_back(self):
        if self._machine.is_cut:
            self._store.freeze(self.own)
        else:
            self._store.revoke(self.own.id)
