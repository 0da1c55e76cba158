"""raftd.state_machine.sqlite: what put, delete and trim do, and what queries find now."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import Changed, Delete, Get, Invalid, Put, Range
from raftd.state_machine.kv.queries import Item, Items
from raftd.state_machine.kv.reading import MAX_ANSWER_BYTES
from raftd.state_machine.kv.transactions import MAX_KEY_BYTES
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed, StateMachine
from tests.raftd.state_machine.kv.store import ask, at, run


@pytest.fixture
def store(tmp_path: Path) -> Iterator[SqliteState]:
    opened = SqliteState(tmp_path)
    yield opened
    opened.close()


def keys(store: SqliteState, query: Range) -> list[bytes]:
    return [item.key for item in ask(store, query).items]


def test_a_new_store_is_a_state_machine_at_index_0(store: SqliteState) -> None:
    machine: StateMachine = store
    assert machine.last_applied == 0


def test_put_get_delete(store: SqliteState) -> None:
    assert run(store, Put(b"a", b"1")) == [Changed(1, existed=False)]
    assert ask(store, Get(b"a")) == Items((Item(b"a", b"1", 1, 1, 1),), more=False, applied_index=1)
    assert run(store, Put(b"a", b"2")) == [Changed(2, existed=True)]
    assert ask(store, Get(b"a")).items == (Item(b"a", b"2", 1, 2, 2),)
    assert run(store, Delete(b"a"), Delete(b"a")) == [
        Changed(3, existed=True),
        Changed(4, existed=False),
    ]
    assert ask(store, Get(b"a")) == Items((), more=False, applied_index=4)


@pytest.mark.parametrize("blob", [b"", b"\0", b"\xff\xff", b"a\0b", b"\x1b[2J", bytes(range(256))])
def test_keys_and_values_can_contain_any_bytes(store: SqliteState, blob: bytes) -> None:
    key = b"\0" + blob
    run(store, Put(key, blob))
    assert ask(store, Get(key)).items == (Item(key, blob, 1, 1, 1),)
    assert ask(store, Range(key)).items == (Item(key, blob, 1, 1, 1),)
    assert at(store, 1) == (Item(key, blob, 1, 1, 1),)


def test_a_large_value_is_read_as_it_was_written(store: SqliteState) -> None:
    value = bytes(range(256)) * (8 << 12)
    run(store, Put(b"large", value))
    assert ask(store, Get(b"large")).items[0].value == value


def test_entries_without_a_command_advance_the_index(store: SqliteState) -> None:
    results = store.apply([Committed(1, 3, 0, None), Committed(2, 4, 0, None)])
    assert results == [b"", b""]
    assert (store.last_applied, store.last_applied_term) == (2, 4)
    assert store.apply([]) == []


BAD_COMMANDS = [
    b"\x93\x06\x90\x91" * 25_000,
    msgspec.msgpack.encode([1, b"key"]),
    msgspec.msgpack.encode([1, "key", b"value"]),
    msgspec.msgpack.encode([1, b"key", b"value", 1.0]),
    msgspec.msgpack.encode([1, b"key", b"value", True]),
    commands.encode(commands.Get(b"key")),
    commands.encode(commands.DeletePrefix(b"key")),
    b"\x93\x01\xc6\xff\xff\xff\xffx",
    commands.encode(Put(b"", b"value")),
    commands.encode(Put(b"x" * (MAX_KEY_BYTES + 1), b"value")),
    commands.encode(Delete(b"")),
]


@pytest.mark.parametrize("body", BAD_COMMANDS)
def test_an_invalid_command_changes_nothing(store: SqliteState, body: bytes) -> None:
    """pitfall 74, pitfall 77: the command uses up its index, and does not affect the other commands
    of its batch."""
    first, bad, last = run(store, Put(b"a", b"1"), body, Put(b"b", b"2"))
    assert (first, last) == (Changed(1, existed=False), Changed(3, existed=False))
    assert isinstance(bad, Invalid)
    assert bad.reason
    assert store.last_applied == 3
    assert keys(store, Range(b"")) == [b"a", b"b"]


def test_a_key_of_the_maximum_length_is_accepted(store: SqliteState) -> None:
    """pitfall 73"""
    key = b"x" * MAX_KEY_BYTES
    assert run(store, Put(key, b"v")) == [Changed(1, existed=False)]
    assert ask(store, Get(key)).items == (Item(key, b"v", 1, 1, 1),)
    assert keys(store, Range(key)) == [key]


@pytest.mark.parametrize(
    ("prefix", "expected"),
    [
        (b"", [b"\0", b"a", b"a\0", b"a\xff", b"a\xff\xff", b"b", b"\xff", b"\xff\xff\x01"]),
        (b"a", [b"a", b"a\0", b"a\xff", b"a\xff\xff"]),
        (b"a\xff", [b"a\xff", b"a\xff\xff"]),
        (b"\xff", [b"\xff", b"\xff\xff\x01"]),
        (b"\xff\xff", [b"\xff\xff\x01"]),
        (b"\xff\xff\xff", []),
        (b"\0", [b"\0"]),
        (b"aa", []),
        (b"x" * 10_000, []),
    ],
)
def test_a_range_returns_the_keys_with_its_prefix_in_byte_order(
    store: SqliteState, prefix: bytes, expected: list[bytes]
) -> None:
    every = [b"b", b"a\xff\xff", b"\xff\xff\x01", b"a", b"\0", b"a\xff", b"\xff", b"a\0"]
    run(store, *[Put(key, b"") for key in every])
    found = ask(store, Range(prefix))
    assert [item.key for item in found.items] == expected
    assert (found.more, found.applied_index) == (False, len(every))
    paged: list[bytes] = []
    after = None
    while True:
        page = ask(store, Range(prefix, 1, after))
        paged += [item.key for item in page.items]
        if not page.more:
            break
        after = paged[-1]
    assert paged == expected


def test_a_range_can_continue_after_a_key_outside_its_prefix(store: SqliteState) -> None:
    run(store, *[Put(key, b"") for key in (b"a", b"b1", b"b2", b"c")])
    assert keys(store, Range(b"b", after=b"a")) == [b"b1", b"b2"]
    assert keys(store, Range(b"b", after=b"")) == [b"b1", b"b2"]
    assert keys(store, Range(b"b", after=b"b1")) == [b"b2"]
    assert keys(store, Range(b"b", after=b"c")) == []
    assert keys(store, Range(b"", after=b"b2")) == [b"c"]


@pytest.mark.parametrize(
    ("limit", "count", "more"),
    [
        (2, 2, True),
        (0, 0, True),
        (-5, 0, True),
        (999, 999, True),
        (1000, 1000, True),
        (1001, 1000, True),
        (2**64 - 1, 1000, True),
    ],
)
def test_a_range_obeys_its_limit_and_reports_whether_there_are_more_keys(
    store: SqliteState, limit: int, count: int, more: bool
) -> None:
    run(store, *[Put(b"%05d" % i, b"") for i in range(1001)])
    found = ask(store, Range(b"", limit))
    assert (len(found.items), found.more) == (count, more)
    found = ask(store, Range(b"01000", limit))
    assert found.more == (limit <= 0)


def test_a_page_is_limited_in_size_but_has_at_least_one_key(store: SqliteState) -> None:
    half = MAX_ANSWER_BYTES // 2 - 100
    run(store, *[Put(b"%d" % i, b"x" * half) for i in range(5)])
    run(store, Put(b"huge", b"x" * (2 * MAX_ANSWER_BYTES)))
    found = ask(store, Range(b""))
    assert ([item.key for item in found.items], found.more) == ([b"0", b"1"], True)
    found = ask(store, Range(b"", after=b"3"))
    assert ([item.key for item in found.items], found.more) == ([b"4"], True)
    found = ask(store, Range(b"", after=b"4"))
    assert ([item.key for item in found.items], found.more) == ([b"huge"], False)


@pytest.mark.parametrize("query", [b"", b"\xc1", b"\x91" * 100_000, b"\x92\x01\xa1x"])
def test_an_invalid_query_is_a_value_error(store: SqliteState, query: bytes) -> None:
    """pitfall 77"""
    with pytest.raises(ValueError, match="not a query"):
        store.read(query)


def test_entries_out_of_order_are_an_assertion_error(store: SqliteState) -> None:
    with pytest.raises(AssertionError):
        store.apply([Committed(2, 1, 0, None)])


def test_a_failing_batch_leaves_no_trace(store: SqliteState) -> None:
    """pitfall 37: a full disk in the middle of a batch, and room again afterwards."""
    run(store, Put(b"a", b"1"))
    pages = store._writer.execute("PRAGMA page_count").fetchone()[0]
    store._writer.execute(f"PRAGMA max_page_count = {pages + 2}")
    big = [Put(b"big%d" % i, b"x" * 4000) for i in range(10)]
    with pytest.raises(OSError, match="full") as caught:
        run(store, Put(b"a", b"2"), *big)
    assert caught.value.errno == 28
    assert store.last_applied == 1
    assert ask(store, Range(b"")) == Items(
        (Item(b"a", b"1", 1, 1, 1),), more=False, applied_index=1
    )
    store._writer.execute("PRAGMA max_page_count = 100000")
    assert len(run(store, Put(b"a", b"2"), *big)) == 11
    assert ask(store, Get(b"a")).items == (Item(b"a", b"2", 1, 2, 2),)


def test_a_bug_in_the_middle_of_a_batch_leaves_no_trace(store: SqliteState) -> None:
    run(store, Put(b"a", b"1"))
    good = commands.encode(Put(b"a", b"2"))
    broken: Any = 5
    with pytest.raises(TypeError):
        store.apply([Committed(2, 1, 0, good), Committed(3, 1, 0, broken)])
    assert store.last_applied == 1
    assert ask(store, Get(b"a")) == Items((Item(b"a", b"1", 1, 1, 1),), more=False, applied_index=1)
    assert run(store, Put(b"a", b"3")) == [Changed(2, existed=True)]


def test_readers_in_many_threads_see_whole_batches(store: SqliteState) -> None:
    """Each batch gives all keys the same value; no reader may ever see two values."""
    names = [b"%d" % i for i in range(20)]
    run(store, *[Put(name, b"0") for name in names])
    stop = threading.Event()
    seen: list[tuple[int, set[bytes]]] = []

    def watch() -> None:
        while not stop.is_set():
            found = ask(store, Range(b""))
            seen.append((found.applied_index, {item.value for item in found.items}))

    threads = [threading.Thread(target=watch) for _ in range(6)]
    for thread in threads:
        thread.start()
    for number in range(1, 50):
        run(store, *[Put(name, b"%d" % number) for name in names])
    stop.set()
    for thread in threads:
        thread.join()
    assert seen
    for index, values in seen:
        assert values == {b"%d" % (index // len(names) - 1)}


def test_a_context_is_kept_with_the_state_and_replaced_by_a_later_one(tmp_path: Path) -> None:
    store = SqliteState(tmp_path)
    assert store.context == b""
    for index, context in enumerate([b"", b"one", b"two", b"two", b"three"], 1):
        _apply_with(store, index, context)
        assert store.context == context
        store.close()
        store = SqliteState(tmp_path)
        assert (store.last_applied, store.context) == (index, context)
    _apply_with(store, 6, b"four")
    _apply_with(store, 7, b"five")
    store.apply([Committed(8, 1, 0, None)])
    store.close()
    store = SqliteState(tmp_path)
    assert (store.last_applied, store.context) == (8, b"five")
    store.close()


def _apply_with(store: SqliteState, index: int, context: bytes) -> None:
    store.apply([Committed(index, 1, 0, None)], lambda _: context)
