"""Commands and queries for a SqliteState, in tests."""

from __future__ import annotations

import threading

from raftd.state_machine.kv import commands, outcome, queries
from raftd.state_machine.kv.commands import Range, Txn
from raftd.state_machine.kv.costs import Cost, cost_of
from raftd.state_machine.kv.outcome import Outcome
from raftd.state_machine.kv.queries import Events, Item, Items, Pages, ReadAt, Trimmed
from raftd.state_machine.kv.schema import last_event_id
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed

NOON_MS = 1_763_900_000_000
TERM = 1
"""Of all entries."""


def run(store: SqliteState, *batch: commands.Command | bytes | None) -> list[commands.Result]:
    """Apply one batch and decode its results."""
    first = store.last_applied + 1
    bodies = [b if isinstance(b, bytes) or b is None else commands.encode(b) for b in batch]
    results = store.apply(
        [
            Committed(first + i, TERM, NOON_MS + first + i, b, 1000, "n1")
            for i, b in enumerate(bodies)
        ]
    )
    assert len(results) == len(batch)
    return [commands.decode_result(result) for result in results if result]


def ask(store: SqliteState, query: queries.Query) -> Items:
    """A Get in both ways, which must say the same."""
    return queries.decode_items(_ask(store, query))


def _ask(store: SqliteState, query: queries.Query) -> bytes:
    encoded = commands.encode(query)
    answer = store.read(encoded)
    if cost_of(encoded) is Cost.QUICK and threading.current_thread() is threading.main_thread():
        assert store.read_now(encoded) == answer
    return answer


def transact(store: SqliteState, txn: Txn) -> Outcome | commands.Result:
    """The outcome, or why there is none."""
    (result,) = run(store, txn)
    if not isinstance(result, commands.Decided):
        return result
    reads = outcome.reads(txn, result)
    if reads is None:
        return outcome.outcome(txn, result, ())
    found = queries.decode_answer(_ask(store, reads))
    assert isinstance(found, Pages)
    return outcome.outcome(txn, result, found.pages)


def leases(store: SqliteState, ids: tuple[int, ...] | None = None) -> dict[int, queries.Lease]:
    found = queries.decode_answer(_ask(store, queries.Leases(ids)))
    assert isinstance(found, queries.LeasesFound)
    assert found.applied_index == store.last_applied
    return {lease.id: lease for lease in found.leases}


def at(
    store: SqliteState, revision: int, read: commands.Read | None = None
) -> tuple[Item, ...] | Trimmed:
    """What there was after `revision`; all keys if there is no `read`."""
    query = ReadAt(False, ((last_event_id(revision), read or Range(b"")),))
    found = queries.decode_answer(_ask(store, query))
    if isinstance(found, Trimmed):
        return found
    assert isinstance(found, Pages)
    return found.pages[0].items


def history(store: SqliteState, query: queries.History) -> Events:
    found = queries.decode_answer(_ask(store, query))
    assert isinstance(found, Events)
    return found
