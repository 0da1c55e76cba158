"""A fake cluster that responds to the calls of the `raftctl units` commands."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping

import pytest

from raftctl.commands.cluster import members_units
from raftctl.commands.ha import eviction, units_hold, units_stop
from raftd.ha.cluster import survey
from raftd.workloads.keys import UNITS, place_of
from tests.raftctl.clock import Clock
from tests.support.fake_daemon import AnswerTable, InProcessDaemon, Parameters
from tests.support.key_store import KeyStore

NOON_MS = 1_763_899_200_000
_OTHER_LOCK = "backup/3"


class Keys(MutableMapping[str, str]):
    """The keys of a store as a dictionary, without the queues for locks."""

    def __init__(self, store: KeyStore) -> None:
        self._store = store

    def __getitem__(self, key: str) -> str:
        return self._store.values(key)[key]

    def __setitem__(self, key: str, value: str) -> None:
        self._store.set(key, value)

    def __delitem__(self, key: str) -> None:
        self._store.set(key, None)

    def __iter__(self) -> Iterator[str]:
        return (key for key in self._store.values() if not key.startswith((UNITS, _OTHER_LOCK)))

    def __len__(self) -> int:
        return sum(1 for _ in self)


class Cluster:
    """A store with agents that queue as `units` lists them. app.service moves to node2 if an
    administrator wants that."""

    def __init__(self, daemon: AnswerTable) -> None:
        self.units = {
            "app.service": [("node1", "runs"), ("node2", "waits")],
            "db.service": [("node2", "has failed (exit-code)")],
        }
        self.arrives = "runs"
        self.store = KeyStore(daemon)
        self.store.now_ms = lambda: NOON_MS
        self.store.set(_OTHER_LOCK, "4711 backup", lease=3, node="node3")
        self._queued: list[tuple[str, str]] = []
        """The keys and values that `_enqueue` has last written, in their order."""
        daemon.answers.update(
            Locks=self.locks,
            Drain=lambda asked: {"name": asked.get("name", "node1")},
            Undrain=lambda asked: {"name": asked.get("name", "node1")},
        )

    @property
    def keys(self) -> Keys:
        return Keys(self.store)

    @keys.setter
    def keys(self, values: Mapping[str, str]) -> None:
        self.keys.clear()
        self.keys.update(values)

    def locks(self, asked: Parameters) -> Parameters:
        self._enqueue()
        reply = self.store.answers["Locks"](asked)
        self._move()
        return reply

    def _enqueue(self) -> None:
        """Write the queues anew if `units` has changed."""
        places = []
        for unit, candidates in self.units.items():
            places += [(place_of(unit, int(node[-1])), state) for node, state in candidates]
        if places == self._queued:
            return
        for key, _ in self._queued:
            self.store.set(key, None)
        for lease in self.store.leases().values():
            if lease.closed:  # Its agent joins again with a new lease.
                self.store.revoke(lease.id)
        for key, state in places:
            self.store.set(key, state)
        self._queued = places

    def _move(self) -> None:
        wanted = self.keys.pop("raftd/moves/app.service", None)
        if wanted is not None or "raftd/drained/node1" in self.keys:
            self.units["app.service"] = [("node2", self.arrives), ("node1", "waits")]


@pytest.fixture(autouse=True)
def cluster(fake_node: InProcessDaemon, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    poll_in_virtual_time(monkeypatch)
    return Cluster(fake_node)


def poll_in_virtual_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the commands that wait for agents a clock that moves only when they sleep."""
    clock = Clock()
    for module in (survey, eviction, units_hold, units_stop, members_units):
        monkeypatch.setattr(module, "time", clock)
