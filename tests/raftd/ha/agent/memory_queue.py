"""`MemoryQueue`: node1's `Queue` on a store in memory, for tests of races with other hosts."""

from __future__ import annotations

import operator
from types import SimpleNamespace

from raftd.client.calls import KeysPage
from raftd.client.values import Item, Put
from raftd.ha.agent.queue import Queue
from raftd.workloads.keys import UNITS, place_of
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

UNIT = "app.service"
_OPERATORS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


class MemoryQueue(Queue):
    """Replaces only the single calls to the node. Transactions evaluate their conditions."""

    def __init__(self):
        self.unit = UNIT
        self.node = "node1"
        self.items = {}
        self.leases = {}
        """The node that has granted each existing lease."""
        self.races = []
        """Each function runs once, just before one of the next transactions reaches the store."""
        self._revision = 0

    # ---- what other hosts and administrators do

    def put(self, key, value, lease=None):
        self._revision += 1
        created = self.items[key].created if key in self.items else self._revision
        self.items[key] = Item(key, value.encode(), created, self._revision, 1, lease)

    def enqueue(self, node, state=Status.WAITS):
        """Add a host with a new lease to the end of the queue, and return its place."""
        lease = self.grant(15, node)
        self.put(place_of(UNIT, lease), state, lease)
        return SimpleNamespace(
            lease=lease,
            status=Status.of(state),
            is_state_in_doubt=False,
            set_state=lambda _: None,
            confirm=lambda: None,
        )

    def text(self, key):
        return self.items[key].text if key in self.items else None

    def nodes(self):
        """Return the node of each key in the queue, starting with the holder."""
        return [candidate.node for candidate in self.candidates()]

    # ---- the calls

    def grant(self, ttl_s, node="node1"):
        self._revision += 1
        self.leases[self._revision] = node
        return self._revision

    def revoke(self, lease):
        self.leases.pop(lease, None)
        self.items = {key: item for key, item in self.items.items() if item.lease != lease}

    def get(self, key, *, stale=True):
        return self.items.get(key)

    def page(self, prefix):
        items = tuple(item for key, item in self.items.items() if key.startswith(prefix))
        return KeysPage(items, more=False, revision=self._revision)

    def candidates(self, unit=None, *, stale=True):
        items = self.page(f"{UNITS}{unit or UNIT}/").items  # in the order of their creation
        return [Candidate(self.leases[item.lease], item.lease, item.text, 0) for item in items]

    def write(self, *operations, only_if=()):
        if self.races:
            self.races.pop(0)()
        if not all(self._is_true(condition) for condition in only_if):
            return False
        revision = self._revision
        for operation in operations:
            if isinstance(operation, Put):
                self._revision = revision  # All puts of a transaction have the same revision.
                self.put(operation.key, operation.value, operation.lease)
            else:
                self.items.pop(operation.key, None)
        return True

    def _is_true(self, condition):
        item = self.items.get(condition.key)
        if condition.absent:
            return item is None
        if condition.held == 0:
            return not self.page(f"{condition.key}/").items
        compare = _OPERATORS[condition.operator]
        if condition.value is not None:
            return item is not None and compare(item.text, condition.value)
        if condition.created is not None:
            return compare(item.created if item else 0, condition.created)
        return compare(item.modified if item else 0, condition.modified)
