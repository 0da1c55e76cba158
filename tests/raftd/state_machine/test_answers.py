"""raftd.state_machine.answers: the results that a state keeps for clients who may still wait."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftd.raft import configuration
from raftd.raft.configuration import Configuration
from raftd.raft.log import EntryType
from raftd.state_machine.kv.commands import Changed, Get, Put, Txn, encode
from raftd.state_machine.replay import apply_entries
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Command, encode_command
from raftd.wire import record

PUT = encode(Put(b"key", b"v" * 10_000))


@pytest.fixture
def state(tmp_path: Path) -> Iterator[SqliteState]:
    with closing(SqliteState(tmp_path / "state")) as opened:
        yield opened


def write(node: str, number: int, *, oldest: int, body: bytes = PUT) -> Command:
    return Command(number.to_bytes(8), 0, node, body, oldest.to_bytes(8))


def apply(state: SqliteState, *batch: Command | Configuration) -> None:
    records = [
        record.encode(index, 1, EntryType.COMMAND, encode_command(each), 0)
        if isinstance(each, Command)
        else record.encode(index, 1, EntryType.CONFIGURATION, configuration.encode(each), 0)
        for index, each in enumerate(batch, state.last_applied + 1)
    ]
    assert len(apply_entries(state, record.decode_all(b"".join(records)))) == len(batch)


def kept(state: SqliteState, node: str) -> list[int]:
    return sorted(map(int.from_bytes, state.answers(node)))


def test_results_are_kept_until_their_node_no_longer_waits(state: SqliteState) -> None:
    apply(state, write("a", 1, oldest=1), write("b", 1, oldest=1))
    apply(state, write("a", 2, oldest=1), write("a", 3, oldest=1))
    assert kept(state, "a") == [1, 2, 3]
    apply(state, write("a", 4, oldest=3))
    assert kept(state, "a") == [2, 3, 4]  # 2 is from the same batch as 3
    apply(state, write("a", 5, oldest=5))
    assert (kept(state, "a"), kept(state, "b")) == ([5], [1])


@pytest.mark.parametrize("first", [1, 900])
def test_results_from_before_a_restart_are_deleted(state: SqliteState, first: int) -> None:
    apply(state, write("a", 500, oldest=500))
    apply(state, write("a", first, oldest=first))
    assert kept(state, "a") == [first]


def test_a_command_that_nobody_waits_for_leaves_the_table_alone(state: SqliteState) -> None:
    apply(state, write("a", 1, oldest=1))
    apply(state, Command((2).to_bytes(8), 0, "a", PUT))
    assert kept(state, "a") == [1]


def test_nothing_is_kept_for_a_member_that_was_removed(state: SqliteState) -> None:
    apply(state, write("a", 1, oldest=1), write("b", 1, oldest=1))
    apply(state, write("a", 2, oldest=1), Configuration(("c",), learners=("b",)))
    assert (kept(state, "a"), kept(state, "b")) == ([], [1])


def test_a_member_that_is_added_in_the_same_batch_has_its_results(state: SqliteState) -> None:
    apply(state, Configuration(("a",)), Configuration(("a", "b")), write("b", 1, oldest=1))
    assert kept(state, "b") == [1]


def test_what_a_transaction_has_read_is_not_kept(state: SqliteState) -> None:
    read = encode(Txn((), (Get(b"key"),)))
    apply(state, write("a", 1, oldest=1), write("a", 2, oldest=1, body=read))
    assert sum(map(len, state.answers("a").values())) < 20


def test_a_snapshot_has_the_results(state: SqliteState, tmp_path: Path) -> None:
    apply(state, write("a", 7, oldest=7))
    state.snapshot(tmp_path / "snapshot")
    with closing(SqliteState(tmp_path / "other")) as other:
        other.restore(tmp_path / "snapshot")
        assert other.answers("a") == {(7).to_bytes(8): encode(Changed(1, existed=False))}


def test_the_hash_does_not_depend_on_the_batches(state: SqliteState, tmp_path: Path) -> None:
    writes = write("a", 1, oldest=1), write("a", 2, oldest=1)
    apply(state, *writes)
    with closing(SqliteState(tmp_path / "other")) as other:
        for each in writes:
            apply(other, each)
        rows = [each._writer.execute("SELECT * FROM answers").fetchall() for each in (state, other)]
        assert rows[0] != rows[1]
        assert other.hash_later()() == state.hash_later()()
