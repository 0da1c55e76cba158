"""The short paths for put and compare-and-put give the results and the state of the long ones."""

import random
from collections import Counter
from contextlib import closing

import pytest
from msgspec.structs import replace

from raftd.state_machine import features
from raftd.state_machine.kv import commands, queries, reading, tables, transacting
from raftd.state_machine.kv.commands import (
    Assign,
    Condition,
    LeaseClose,
    LeaseGrant,
    OnBehalfOfClient,
    Put,
    Remove,
    Select,
    Transaction,
    WideTransaction,
)
from raftd.state_machine.kv.writers import NO_USER, ROOT
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from tests.raftd.state_machine.kv.store import NOON_MS, TERM, run
from tests.support.dice import mostly

KEYS = [b"a", b"b", b"c"]
ODD_KEYS = [b"", b"raftd/a", b"lock/1", b"lock/2", b"k" * 4096, b"k" * 4097]
ROOTS, CLIENTS, CLOSED, MISSING = 1, 2, 3, 4


def key_of(dice):
    return (
        mostly(dice, dice.choice(KEYS), *ODD_KEYS) if dice.random() < 0.8 else dice.choice(ODD_KEYS)
    )


def transaction(dice, store):
    """Mostly a compare-and-put, or something that differs from one in a detail."""
    key, subject = (
        key_of(dice),
        mostly(dice, dice.choice(["version", "created", "modified"]), "lease", "value"),
    )
    items = queries.decode_items(store.read_now(commands.encode(commands.Get(key)))).items
    now = getattr(items[0], subject) if items else 0
    operand = mostly(dice, now, 0, 1, -1, b"", b"v")
    condition = Condition(
        key, mostly(dice, b"", b"c", b"\0"), subject, mostly(dice, "=", "!=", "<", ">"), operand
    )
    lease = dice.choice([0, 0, 0, ROOTS, CLIENTS, CLOSED, MISSING, -1])
    flags = [dice.random() < 0.05 for _ in range(3)]
    put = Assign(dice.choice([key, key_of(dice)]), dice.randbytes(dice.randrange(3)), lease, *flags)
    others = (), (Remove(key),), (Select(key),), (put, Remove(b"z")), (Assign(b"", b""),)
    otherwise = mostly(
        dice, dice.choice([(), (Select(key),)]), (Select(key, revision=999),), *others
    )
    kind = mostly(dice, Transaction, WideTransaction)
    return kind(
        mostly(dice, (condition,), (), (condition,) * 2), mostly(dice, (put,), *others), otherwise
    )


def requests(dice, store):
    """Yields the user and the command."""
    yield ROOT, LeaseGrant(60_000, ROOTS)
    yield ROOT, Put(b"lock/1", b"", ROOTS)
    yield ROOT, Put(b"raftd/a", b"")
    for lease in (CLIENTS, CLOSED):
        yield NO_USER, OnBehalfOfClient(LeaseGrant(60_000, lease), ROOT, "app")
    yield ROOT, LeaseClose(CLOSED, "for the test")
    for _ in range(1000):
        lease = dice.choice([0, 0, 0, ROOTS, CLIENTS, CLOSED, MISSING])
        put = Put(key_of(dice), dice.randbytes(2), lease)
        command = put if dice.random() < 0.3 else transaction(dice, store)
        uid, client = mostly(dice, (NO_USER, "app"), (NO_USER, "other"), (1000, ""), (ROOT, ""))
        yield uid, OnBehalfOfClient(command, ROOT, client, dice.choice([None, ()]))


def counted(function, counts):
    def counting(*arguments):
        counts[function.__name__] += (was_short := function(*arguments))
        return was_short

    return counting


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 20))]
)
def test_results_and_hashes_are_equal(tmp_path, monkeypatch, seed):
    taken = Counter()
    for module, name in ((tables, "_is_plain_put"), (transacting, "_put_if_equal")):
        monkeypatch.setattr(module, name, counted(getattr(module, name), taken))
    with (
        closing(SqliteState(tmp_path / "short")) as short,
        closing(SqliteState(tmp_path / "long")) as long,
    ):
        for index, (uid, command) in enumerate(requests(random.Random(seed), short), 1):
            body = commands.encode(command)
            entry = Committed(index, TERM, NOON_MS + index, body, uid, "n1", features.SUPPORTED)
            with monkeypatch.context() as patches:
                patches.setattr(tables, "_is_plain_put", lambda _: False)
                patches.setattr(transacting, "is_compare_and_put", lambda _: False)
                expected = long.apply([entry])
            assert short.apply([entry]) == expected, command
        assert short.hash_later()() == long.hash_later()()
    assert min(taken["_is_plain_put"], taken["_put_if_equal"]) > 40


def test_an_answer_for_several_keys_ends_when_it_is_large(tmp_path):
    half = bytes(reading.MAX_ANSWER_BYTES // 2 + 1)
    with closing(SqliteState(tmp_path)) as store:
        run(store, Put(b"a", half))
        query = commands.encode(queries.Several((b"a", b"missing", b"a", b"a")))
        for read in (store.read_now, store.read, store.read_now):
            found = queries.decode_rows(read(query))
            assert found.rows == [(b"a", half, 1, 1, 1, 0), None, (b"a", half, 1, 1, 1, 0)]


@pytest.mark.parametrize(
    ("part", "change"),
    [
        ("put", {"previous": True}),
        ("put", {"keep_value": True}),
        ("put", {"keep_lease": True}),
        ("put", {"lease": -1}),
        ("put", {"lease": 2**63}),
        ("put", {"key": b""}),
        ("put", {"key": bytes(1 << 20)}),
        ("condition", {"subject": "value"}),
        ("condition", {"sign": ">"}),
        ("condition", {"operand": b"1"}),
        ("condition", {"operand": -1}),
        ("condition", {"operand": 2**63}),
        ("condition", {"end": b"z"}),
        ("condition", {"key": transacting.HIDDEN}),
        ("get", {"keys_only": True}),
    ],
)
def test_each_option_excludes_a_transaction_from_the_short_path(part, change):
    def is_short(condition, put, get):
        return transacting.is_compare_and_put(Transaction((condition,), (put,), (get,)))

    parts = {
        "condition": Condition(b"k", b"", "version", "=", 1),
        "put": Assign(b"k", b""),
        "get": Select(b"k"),
    }
    assert is_short(**parts)
    parts[part] = replace(parts[part], **change)
    assert not is_short(**parts)
