"""Decides about updates: small puts that replace existing keys while the store is full.

`look_up` finds out which keys exist. `Shares` divides the room for updates, so that a client that
repeats its updates, or enlarges many keys, leaves room for those of other clients.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from raftd.errors import CallFailed
from raftd.node.requests.lanes import CLIENT
from raftd.node.requests.reads import Reads
from raftd.node.space.puts import SMALL_WRITE_BYTES, Demand, cost_of
from raftd.node.space.reserve import COPIES
from raftd.state_machine.kv.commands import Assign, Put
from raftd.state_machine.kv.queries import Item, Several, decode_rows, encode

TIMEOUT_S = 1.0
"""The longest time for which a lookup delays the writes behind it."""
PERIOD_S = 15.0
"""An update counts for one or two periods. By then, the version that it replaced can be trimmed."""


class Existing(NamedTuple):
    value_bytes: int
    has_lease: bool


Found = Mapping[bytes, Existing]


async def look_up(reads: Reads, keys: Sequence[bytes]) -> Found:
    """Return those of `keys` that this node has applied. If the state cannot be read in time, the
    remaining keys count as missing."""
    found = {}
    with suppress(CallFailed), trio.move_on_after(TIMEOUT_S):
        while keys:
            query = encode(Several(tuple(keys)))
            answer = await reads.read(query, stale=True, timeout=TIMEOUT_S, reader=CLIENT)
            rows = decode_rows(answer).rows
            for row in filter(None, rows):
                item = Item(*row)
                found[item.key] = Existing(len(item.value), has_lease=item.lease != 0)
            keys = keys[len(rows) :]
    return found


class _Group(NamedTuple):
    """Keys whose updates together may use `factor` times the room that is still free."""

    name: bytes
    factor: int


def _groups_of(key: bytes) -> Iterator[_Group]:
    """Yield the key itself, its directory, and its top-level directory. Each may use more than the
    previous one, so that its other members still find room."""
    yield _Group(key, 1)
    yield _Group(key[: key.rfind(b"/") + 1], 2)
    yield _Group(key[: key.find(b"/", 1) + 1], 4)


class Charges:
    """What some updates cost each group of keys."""

    def __init__(self) -> None:
        self.passing: Counter[_Group] = Counter()
        """The room that returns when the history is trimmed."""
        self.lasting: Counter[_Group] = Counter()
        """The room that larger values take. It is negative for smaller values."""


class Shares:
    """The room that updates have used since the store has become full."""

    def __init__(self) -> None:
        self._used = Charges()
        self._earlier: Counter[_Group] = Counter()
        """The passing charges of the previous period."""
        self._period = 0

    def admit(
        self, demand: Demand, found: Found, free_bytes: int, batch: Charges, now: float
    ) -> int | None:
        """Add a command to the charges of its `batch`, and return its cost. Return None instead if
        it is no update, or if it exceeds a share of `free_bytes`."""
        self._age(now)
        own = Charges()
        cost_bytes = demand.cost_bytes
        for put in demand.unleased:
            old = found.get(put.key)
            if old is None:
                return None
            written = _as_written(put, old)
            if written is None:
                return None
            cost_bytes += cost_of(written) - cost_of(put)
            # A key that loses its lease would otherwise have gone.
            keeps_lease = isinstance(put, Assign) and put.keep_lease
            replaced_bytes = 0 if old.has_lease and not keeps_lease else old.value_bytes
            for group in _groups_of(put.key):
                own.passing[group] += cost_of(written)
                own.lasting[group] += COPIES * (len(written.value) - replaced_bytes)
        if cost_bytes > free_bytes:
            return None
        for group, own_bytes in own.passing.items():
            if self._used_by(group, batch) + own_bytes > group.factor * free_bytes:
                return None
        batch.passing.update(own.passing)
        batch.lasting.update(own.lasting)
        return cost_bytes

    def charge(self, batch: Charges) -> None:
        """Record that the updates of a batch are proposed."""
        self._used.passing.update(batch.passing)
        for group, growth_bytes in batch.lasting.items():
            total_bytes = self._used.lasting.pop(group, 0) + growth_bytes
            if total_bytes > 0:
                self._used.lasting[group] = total_bytes

    def _used_by(self, group: _Group, batch: Charges) -> int:
        passing_bytes = self._earlier[group] + self._used.passing[group] + batch.passing[group]
        return passing_bytes + self._used.lasting[group]

    def _age(self, now: float) -> None:
        period = int(now // PERIOD_S)
        if period != self._period:
            self._earlier = self._used.passing if period == self._period + 1 else Counter()
            self._used.passing = Counter()
            self._period = period


def _as_written(put: Put | Assign, old: Existing) -> Put | Assign | None:
    """Return a put of the size that `put` writes, or None if it would copy a large value."""
    if not (isinstance(put, Assign) and put.keep_value):
        return put
    if len(put.key) + old.value_bytes > SMALL_WRITE_BYTES:
        return None
    return Put(put.key, bytes(old.value_bytes))
