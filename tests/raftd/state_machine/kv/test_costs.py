"""Pages of the history are right and cost the same anywhere. Costs are steps of SQLite."""

import random
from contextlib import closing

import pytest

from raftd.state_machine.kv import history, reading
from raftd.state_machine.kv.commands import Compare, Delete, OnBehalf, Put, Range, Trim, Txn
from raftd.state_machine.kv.queries import Following, History, ReadAt
from raftd.state_machine.kv.schema import last_event_id
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.store import run


@pytest.fixture
def store(tmp_path):
    with closing(SqliteState(tmp_path, durable=False)) as store:
        yield store


def steps(store, function, *arguments):
    counted = []
    store._writer.set_progress_handler(lambda: counted.append(1), 100)
    function(store._writer.cursor(), *arguments)
    store._writer.set_progress_handler(None, 0)
    return len(counted)


@pytest.mark.parametrize("first_steps", [1, 4, 256])
def test_every_page_is_a_part_of_all_events(store, monkeypatch, first_steps):
    monkeypatch.setattr(history, "FIRST_STEPS", first_steps)
    dice = random.Random(first_steps)
    keys = [b"a", b"ab", b"abc", b"b", b"\xff"]
    for _ in range(400):
        chosen = dict.fromkeys(dice.choices(keys, (1, 5, 20, 100, 2), k=2))
        changes = (Delete(key) if dice.random() < 0.1 else Put(key, b"") for key in chosen)
        run(store, Txn((), tuple(changes)))
    run(store, Trim(80))
    rows = store._writer.execute("SELECT id >> 16, key FROM events ORDER BY id DESC").fetchall()
    for _ in range(300):
        key, prefix, before = dice.choice(keys), dice.random() < 0.5, dice.randint(1, 450)
        limit = dice.choice((1, 7, 1000))
        page = history.history(store._writer.cursor(), History(key, prefix, before, limit))
        all_ = [r for r in rows if r[0] < before and (r[1][: len(key)] if prefix else r[1]) == key]
        expected = [row for row in all_ if row[0] >= all_[:limit][-1][0]]
        assert [(event.revision, event.key) for event in page.events] == expected
        assert page.more == (expected != all_)


def test_a_page_costs_no_more_in_a_longer_history(store):
    pages = History(b"p/", True, 4, 100), History(b"p/", True, None, 100), History(b"quiet")
    run(store, Put(b"quiet", b""))
    costs = []
    for rounds in 30, 170:
        run(store, *[Txn((), tuple(Put(b"p/%d" % n, b"") for n in range(100)))] * rounds)
        costs.append([steps(store, history.history, page) for page in pages])
    assert all(long <= short + 5 for short, long in zip(*costs, strict=True))


def test_a_page_of_a_watch_costs_no_more_if_more_changes_follow(store):
    page = Following(b"p/", True, 0)
    puts = Txn((), tuple(Put(b"p/%d" % n, bytes(1000)) for n in range(20)))
    costs = []
    for rounds in 20, 130:
        run(store, *[puts] * rounds)
        costs.append(steps(store, history.following, page, store.last_applied))
    short, long = costs
    assert long <= short + 5


@pytest.mark.parametrize("seed", range(3))
def test_the_steps_of_a_scan_do_not_change_a_page_of_a_watch(store, monkeypatch, seed):
    monkeypatch.setattr(history, "MAX_FOLLOWED", 40)
    dice = random.Random(seed)
    for _ in range(60):
        keys = dice.sample([b"a", b"b0", b"b1", b"b2", b"b3", b"c"], dice.randint(0, 5))
        run(store, Txn((), tuple(Put(key, bytes(dice.choice((0, 4000)))) for key in keys)))

    def pages(scan_steps):
        monkeypatch.setattr(history, "_SCAN_STEPS", scan_steps)
        cursor = store._writer.cursor()
        return [
            history.following(cursor, Following(prefix, True, after), store.last_applied)
            for prefix in (b"", b"a", b"missing")
            for after in range(store.last_applied + 2)
        ]

    assert pages((1, 2, 7, 40, 100)) == pages(())


def test_a_transaction_reads_each_lock_once_and_not_too_many(store, monkeypatch):
    run(store, Txn((), tuple(Put(b"p/q/%d" % n, b"") for n in range(1000))))
    monkeypatch.setattr("raftd.state_machine.kv.tables.MAX_LOCK_KEYS", 1500)
    same = Txn(tuple(Compare(b"p", "held", "=", n) for n in range(1000)), ())
    both = Txn((Compare(b"p", "held", "=", 0), Compare(b"p/q", "held", "=", 0)), ())
    once, refused, released = run(store, OnBehalf(same, 0), OnBehalf(both, 0), both)
    assert once.failed == (tuple(range(1, 1000)),)
    assert refused.code == "reads-too-much"
    assert released.failed == ((),)


def test_a_page_of_the_past_costs_little_more_than_one_of_the_present(store):
    for first in range(0, 2000, 100):
        run(store, Txn((), tuple(Put(b"p/%04d" % n, b"") for n in range(first, first + 100))))
    page = Range(b"p/", limit=500, after=b"p/0500")
    past = ReadAt(False, ((last_event_id(store.last_applied), page),))
    run(store, Put(b"p/0600", b"new"), Delete(b"p/0601"))
    assert steps(store, reading.read_at, past, 0) < 2.5 * steps(store, reading.range_, page, 0)
