"""The store against a model that keeps all states: any batches, restarts and snapshots."""

from __future__ import annotations

import copy
import itertools
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from raftd.state_machine.kv import commands, outcome
from raftd.state_machine.kv.commands import (
    Compare,
    Delete,
    DeletePrefix,
    Get,
    LeaseAge,
    LeaseClose,
    LeaseEnd,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Range,
    Trim,
    Txn,
)
from raftd.state_machine.kv.queries import History, Item, Trimmed
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.model import REFUSED, Model, find
from tests.raftd.state_machine.kv.store import TERM, ask, at, history, leases, run, transact

KEYS = (b"\0", b"a", b"a/", b"a/1", b"a/2", b"a\xff", b"\xff\xff")
"""Few, so that most changes meet others."""
keys = st.sampled_from(KEYS)
values = st.binary(max_size=1)
LEASES = (1, 2)
ids = st.sampled_from(LEASES)
puts = st.builds(Put, keys, values, st.just(0) | ids)
deletes = st.builds(Delete, keys)
ranges = st.builds(Range, st.just(b"") | keys, st.integers(0, 5), st.none() | st.just(b"") | keys)
revisions = st.integers(0, 30)
signs = st.sampled_from(["=", "!=", "<", ">"])
comparisons = st.one_of(
    st.builds(Compare, keys, st.just("value"), signs, values),
    st.builds(Compare, keys, st.sampled_from(["created", "modified", "held"]), signs, revisions),
    st.builds(Compare, keys, st.sampled_from(["version", "lease"]), signs, st.integers(0, 2)),
)


def transactions(operations: st.SearchStrategy[commands.Operation]) -> st.SearchStrategy[Txn]:
    lists = st.lists(operations, max_size=4).map(tuple)
    return st.builds(Txn, st.lists(comparisons, max_size=2).map(tuple), lists, lists)


flat = st.one_of(
    puts,
    deletes,
    st.builds(DeletePrefix, keys, st.none() | st.integers(0, 2)),
    st.builds(Get, keys),
    ranges,
)
txns = transactions(st.recursive(flat, transactions, max_leaves=6))
grants = st.builds(LeaseGrant, st.integers(1, 9), st.just(0) | ids)


class AgainstModel(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.directory = Path(tempfile.mkdtemp())
        self.store = SqliteState(self.directory / "0")
        self.lives = 0
        self.model = Model()
        self.snapshot: tuple[Path, Model] | None = None

    @initialize(granted=st.sets(ids))
    def grant_leases(self, granted: set[int]) -> None:
        self.apply([LeaseGrant(1, id_) for id_ in granted])

    @rule(batch=st.lists(puts | puts | deletes | grants, min_size=4, max_size=8))
    def apply(self, batch: Sequence[commands.Command]) -> None:
        expected = [self.model.apply(command) for command in batch]
        assert list(map(_without_reason, run(self.store, *batch))) == expected

    @rule(txn=txns)
    def transact(self, txn: Txn) -> None:
        assert _without_reason(transact(self.store, txn)) == self.model.apply(txn)

    @rule(
        chosen=st.lists(ids, min_size=1), term=st.sampled_from([TERM, TERM, 0]), late=st.booleans()
    )
    def end_leases(self, chosen: list[int], term: int, late: bool) -> None:
        """`late`: those with the same ids, which have ended before."""
        granted = [
            (id_, lease.granted - late)
            for id_ in chosen
            if (lease := self.model.leases.get(id_)) is not None
        ]
        self.apply([LeaseAge(term, tuple((*each, 7) for each in granted[1:]))])
        self.apply([LeaseEnd(term, tuple(granted[:1]))])

    @rule(revoked=st.lists(ids, min_size=1), closed=ids)
    def revoke_leases(self, revoked: list[int], closed: int) -> None:
        self.apply([LeaseRevoke(tuple(revoked)), LeaseClose(closed, "why")])

    @rule(back=st.integers(-1, 10))
    def trim(self, back: int) -> None:
        """Nothing is left but the state at that revision, and what came later."""
        command = Trim(max(0, len(self.model.states) - 1 - back))
        assert run(self.store, command) == [self.model.apply(command)]
        first, *later = self.model.states[self.model.trimmed :]
        assert at(self.store, self.model.trimmed) == find(first, Range(b""))[0]
        changes = len(first)
        for before, after in itertools.pairwise([first, *later]):
            changes += sum(before.get(key) != after.get(key) for key in before | after)
        count = "SELECT (SELECT count(*) FROM events), (SELECT count(*) FROM deletions)"
        events, deletions = self.store._writer.execute(count).fetchone()
        assert (events, deletions <= changes) == (changes, True)

    @rule(key=keys)
    def get(self, key: bytes) -> None:
        expected = self.model.now.get(key)
        assert ask(self.store, Get(key)).items == (() if expected is None else (expected,))

    @rule(wanted=ranges)
    def range(self, wanted: Range) -> None:
        found = ask(self.store, wanted)
        assert (found.items, found.more) == find(self.model.now, wanted)

    @rule(revision=revisions, wanted=ranges, key=keys)
    def read_the_past(self, revision: int, wanted: Range, key: bytes) -> None:
        if revision < self.model.trimmed:
            assert at(self.store, revision) == Trimmed(self.model.trimmed)
        elif revision < len(self.model.states):
            state = self.model.states[revision]
            assert at(self.store, revision, wanted) == find(state, wanted)[0]
            assert at(self.store, revision, Get(key)) == ((state[key],) if key in state else ())

    @rule(key=st.just(b"") | keys, prefix=st.booleans(), limit=st.integers(1, 4))
    def read_the_history(self, key: bytes, prefix: bool, limit: int) -> None:
        """Page by page; what was not trimmed is complete."""
        found: list[tuple[int, bytes, Item | None]] = []
        before = None
        while True:
            page = history(self.store, History(key, prefix, before, limit))
            assert page.trimmed == self.model.trimmed
            for each in page.events:
                item = None
                if each.value is not None:
                    item = Item(
                        each.key, each.value, each.created, each.revision, each.version, each.lease
                    )
                found.append((each.revision, each.key, item))
            if not page.more:
                break
            before = page.events[-1].revision
        assert [each[0] for each in found] == sorted((each[0] for each in found), reverse=True)
        expected = {
            (revision, name, state.get(name))
            for revision, state in enumerate(self.model.states)
            if revision > self.model.trimmed
            for name in state.keys() | self.model.states[revision - 1].keys()
            if (name.startswith(key) if prefix else name == key)
            and state.get(name) != self.model.states[revision - 1].get(name)
        }
        assert {each for each in found if each[0] > self.model.trimmed} == expected
        old = {each for each in found if each[0] <= self.model.trimmed}
        kept = self.model.states[self.model.trimmed]
        assert old == {
            (item.modified, name, item)
            for name, item in kept.items()
            if (name.startswith(key) if prefix else name == key)
        }

    @rule()
    def restart(self) -> None:
        self.store.close()
        self.store = SqliteState(self.directory / str(self.lives))

    @rule()
    def kill(self) -> None:
        """What kill -9 leaves: the files as they are, with nothing closed."""
        self.lives += 1
        left = self.directory / str(self.lives)
        shutil.copytree(self.directory / str(self.lives - 1), left)
        (left / "kv.db-shm").unlink(missing_ok=True)
        self.store.close()
        self.store = SqliteState(left)

    @rule()
    def take_snapshot(self) -> None:
        path = self.directory / f"snapshot-{len(self.model.states)}"
        path.unlink(missing_ok=True)
        assert self.store.snapshot(path) == len(self.model.states) - 1
        self.snapshot = (path, copy.deepcopy(self.model))

    @rule()
    def restore(self) -> None:
        if self.snapshot is not None:
            path, model = self.snapshot
            self.store.restore(path)
            self.model = copy.deepcopy(model)

    @invariant()
    def index_agrees(self) -> None:
        assert self.store.last_applied == len(self.model.states) - 1

    @invariant()
    def leases_agree(self) -> None:
        assert leases(self.store) == self.model.leases
        assert {item.lease for item in self.model.now.values()} <= {0, *self.model.leases}

    def teardown(self) -> None:
        self.store.close()
        shutil.rmtree(self.directory)


def _without_reason(
    result: commands.Result | outcome.Outcome,
) -> commands.Result | outcome.Outcome:
    return REFUSED if isinstance(result, commands.Refused) else result


AgainstModel.TestCase.settings = settings(max_examples=60, stateful_step_count=40, deadline=None)
TestAgainstModel = pytest.mark.long(AgainstModel.TestCase)
