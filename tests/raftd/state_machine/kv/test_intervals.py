"""Requests on intervals give what a model gives, and stay within their limits."""

from contextlib import closing
from itertools import product
from random import Random

import pytest

from raftd.errors import Code
from raftd.state_machine import sqlite
from raftd.state_machine.kv import intervals, selecting, transacting
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    Assign,
    Compact,
    Condition,
    Get,
    LeaseGrant,
    OnBehalf,
    Put,
    Remove,
    Select,
    Transaction,
    Trim,
    encode,
)
from raftd.state_machine.kv.describe import describe
from raftd.state_machine.kv.queries import Following, Scope
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.interval_model import Model, Requests, as_modelled, contains
from tests.raftd.state_machine.kv.intervals import ALL, ask, change, do
from tests.raftd.state_machine.kv.store import run

KEYS = (b"a", b"a\0", b"ab", b"b", b"raftd", b"raftd0", b"z", b"\xff")
BOUNDS = (b"\0", b"\0", b"raftd/", b"raftd/x", b"raftd/y", b"\xff\xff")


@pytest.fixture
def store(tmp_path):
    with closing(SqliteState(tmp_path, durable=False)) as state:
        yield state


@pytest.mark.parametrize(
    ("seed", "count"),
    [(1, 110), *(pytest.param(seed, 400, marks=pytest.mark.long) for seed in range(4))],
)
def test_random_requests_give_the_same_results_as_the_model(store, seed, count, monkeypatch):
    monkeypatch.setattr(selecting, "RECENT_EVENTS", (0, 5, 50, 500)[seed])
    random = Random(seed)
    run(store, LeaseGrant(1), LeaseGrant(1), Put(b"raftd/x", b"own"))
    model, requests = Model((1, 2)), Requests(random, KEYS, BOUNDS, (1, 2))
    for number in range(count):
        requests.newest = newest = store.last_applied
        for query in requests.select(), requests.transaction(writes=False):
            assert ask(store, query) == model.read(query, newest), query
        scope, after = Scope(*requests.interval(), True), max(model.first, requests.revision())
        followed = ask(store, Following(b"", True, after, scope, 1 << 20))
        assert as_modelled(followed.events) == model.watched(scope, after, followed.last)
        revision = requests.revision()
        if number % 70 == 69:
            run(store, Trim(revision))
            model.trim(revision, newest + 1)
        elif number % 50 < 2:
            assert change(store, Compact(revision)) == model.compact(revision, newest + 1)
        else:
            txn = requests.transaction()
            assert change(store, txn) == model.apply(txn, newest + 1), txn
            assert describe(encode(OnBehalf(txn, 0))).isprintable()
    assert len(model.events) > 0.75 * count
    assert ask(store, Get(b"raftd/x")).items


def test_an_invalid_put_is_reported_before_an_invalid_read(store):
    future = Select(b"a", revision=99)
    assert do(store, future) == Code.FUTURE_REVISION
    assert do(store, future, Assign(b"a", b"", keep_value=True)) == Code.NO_SUCH_KEY


def test_joining_a_queue_does_not_pass_its_deleted_keys(store):
    def steps_to_join():
        txn = Transaction((), (Assign(b"q/own", b""), Select(b"q/", b"q0", 1, sort="created")))
        (decided,), steps = run(store, OnBehalf(txn, 998, "client")), []
        with closing(store.reader()) as connection:
            connection.set_progress_handler(lambda: steps.append(1), 1)
            selecting.answer(connection.cursor(), transacting.reads(txn, decided), decided.revision)
        return len(steps)

    first = steps_to_join()
    run(store, *(Put(b"q/%d" % n, b"") for n in range(1000)))
    do(store, Remove(b"q/", b"q0"))
    assert steps_to_join() < 2 * first


def test_watchers_are_found_for_each_key_of_their_interval():
    keys = sorted({*KEYS, *BOUNDS})
    for key, end in product(keys, [b"", *keys]):
        expected = [each for each in keys if contains(Select(key, end), each)]
        assert [
            k for low, high in intervals.runs(keys, key, end) for k in keys[low:high]
        ] == expected
        assert all(each.startswith(intervals.common_prefix(key, end)) for each in expected)
    assert intervals.common_prefix(b"pods/", b"pods0") == b"pods/"


def test_the_shared_prefix_is_the_longest_prefix_of_both_keys():
    for first, second in product({*KEYS, *BOUNDS}, repeat=2):
        prefixes = (first[:length] for length in range(len(first) + 1))
        longest = max(filter(second.startswith, prefixes), key=len)
        assert intervals.shared_prefix(first, second) == longest


@pytest.mark.long
def test_many_keys_are_read_whole_and_deleted_all_or_none(store):
    run(store, *(Put(b"%05d" % n, bytes(200)) for n in range(MAX_CHANGES + 1)))
    assert do(store, Remove(*ALL)) == Code.TOO_MANY_KEYS
    assert do(store, Remove(b"00001", b"\0"), Assign(b"0", b"")) == Code.TOO_MANY_KEYS
    many = (Condition(*ALL, "version", "=", 1),) * 1000
    assert change(store, Transaction(many, ())) == Code.READS_TOO_MUCH
    read, removed = do(store, Select(*ALL), Remove(b"00001", b"\0", True)).results
    assert (len(read.listing.events), read.more) == (MAX_CHANGES + 1, False)
    assert removed.listing.events == read.listing.events[1:]
    watch = Following(b"", True, store.last_applied - 1, None, 1 << 20)
    assert ask(store, watch) == Code.READS_TOO_MUCH


def test_an_oversized_response_is_refused_and_never_truncated(store, monkeypatch):
    limits = {"PLAIN_BYTES": 0, "MAX_BYTES": 3000, "MAX_KEYS": 3, "MAX_SORTED_KEYS": 2}
    for name, value in limits.items():
        monkeypatch.setattr(selecting, name, value)
    run(store, *(Put(key, bytes(1000)) for key in KEYS))
    page = Select(*ALL, 2)
    assert ask(store, page).more
    assert len(ask(store, Select(*ALL, 3)).listing.events) == 3
    assert len(ask(store, Select(*ALL, 2, sort="version")).listing.events) == 2
    for query in (
        Select(*ALL),
        Select(*ALL, 4),
        Select(*ALL, 3, sort="version"),
        Select(*ALL, 1, sort="value"),
        Transaction((), (page, page)),
    ):
        assert ask(store, query) == Code.READS_TOO_MUCH
    monkeypatch.setattr(selecting, "thread_time", iter(range(9)).__next__)
    assert ask(store, Transaction((), (Select(b"none"),) * 3)) == Code.READS_TOO_MUCH


def test_a_small_command_copies_little_and_checkpoints_count_it(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 3 << 20)
    with closing(SqliteState(tmp_path)) as store:
        run(store, Put(b"k", bytes(1 << 20)))
        keep = Assign(b"k", b"", keep_value=True)
        assert not store.wants_checkpoint()
        assert do(store, keep, keep).succeeded
        assert store.wants_checkpoint()
        assert do(store, *[keep] * 17) == Code.READS_TOO_MUCH
        compare = (Condition(b"k", b"", "value", ">", b""),) * 17
        assert change(store, Transaction(compare, ())) == Code.READS_TOO_MUCH


def test_the_log_shows_intervals_and_no_values():
    txn = Transaction(
        (Condition(b"a", b"b", "value", "=", b"secret"),),
        (Assign(b"k", b"secret", keep_lease=True), Remove(b"x", b"\0")),
        (Select(b"k"),),
    )
    assert describe(encode(OnBehalf(txn, 0, "patroni"))) == (
        "if value of all keys from a to before b = 6 bytes: put k, 6 bytes, the same lease;"
        " delete all keys from x on; else get k (client patroni)"
    )


@pytest.mark.parametrize(("limit", "needed"), [("MAX_COMPARED_KEYS", 4), ("MAX_STORED_BYTES", 8)])
def test_a_transaction_may_use_exactly_its_budget(store, monkeypatch, limit, needed):
    """All releases must refuse the same transactions, because they compare their results."""
    run(store, Put(b"a", b"12"), Put(b"b", b"1234"))
    conditions = Condition(*ALL, "value", ">", b""), Condition(*ALL, "version", ">", 0)
    txn = Transaction(conditions, (Assign(b"a", b"", keep_value=True),))
    monkeypatch.setattr(transacting, limit, needed)
    assert change(store, txn).succeeded
    monkeypatch.setattr(transacting, limit, needed - 1)
    assert change(store, txn) == Code.READS_TOO_MUCH
