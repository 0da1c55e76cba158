"""`MemoryQueue`: node1's `Queue` on a store in memory, for tests of races with other hosts."""

from __future__ import annotations

from types import SimpleNamespace

from raftd.ha.agent.queue import Queue
from raftd.workloads.keys import place_of
from raftd.workloads.status import QueueStatus
from tests.support.key_store import KeyStore

UNIT = "app.service"


class MemoryQueue(Queue):
    """Sends its calls to `store` instead of a node."""

    def __init__(self):
        super().__init__(UNIT, None, None)
        self._pool = SimpleNamespace(do=self._answer)
        self.node = "node1"
        self.calls = []
        """The name of each call, whether it needs a quorum, and its error."""
        self.observe_calls(lambda *call: self.calls.append(call))
        self.store = KeyStore()
        self.races = []
        """Each function runs once, just before one of the next transactions reaches the store."""

    async def _answer(self, call, *_):
        if self.races and call.method.endswith(".Txn"):
            self.races.pop(0)()
        return self.store.do(call)

    # ---- what other hosts and administrators do

    def put(self, key, value, lease=0):
        self.store.set(key, value, lease=lease)

    def enqueue(self, node, state=QueueStatus.WAITS):
        """Add a host with a new lease to the end of the queue, and return its place."""
        lease = self.store.grant(node)
        self.put(place_of(UNIT, lease), state, lease)
        return SimpleNamespace(
            lease=lease,
            status=QueueStatus.of(state),
            is_state_in_doubt=False,
            set_state=lambda _: None,
            confirm=lambda: None,
        )

    def text(self, key):
        return self.store.get(key)

    def nodes(self):
        """Return the node of each key in the queue, starting with the holder."""
        return [candidate.node for candidate in self.candidates()]
