"""Entries whose clients have their answers stay applied, although SQLite has not committed them."""

import itertools
import resource
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from raftd.raft.log import EntryType
from raftd.state_machine import batches, database, pace, sqlite
from raftd.state_machine.errors import StateError
from raftd.state_machine.kv import commands as kv
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.tables import KeyValueTables
from raftd.state_machine.replay import apply_entries
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import ID_BYTES, Command, encode_command
from raftd.wire import record
from tests.raftd.state_machine.entries import log, summary
from tests.raftd.state_machine.limits import limited

GET = kv.encode(kv.Get(b"k"))


def entry(index):
    if index == 1:
        return record.decode(next(log()))
    body = kv.encode(kv.Put(b"k", b"%d" % index))
    payload = encode_command(Command(index.to_bytes(ID_BYTES), 0, "n1", body, bytes(ID_BYTES)))
    return record.decode(record.encode(index, 1, EntryType.COMMAND, payload, 0))


def put(state):
    return pace.Pace(state).apply([entry(state.last_applied + 1)])


def value(read):
    return int(queries.decode_items(read(GET)).items[0].value)


def committed(directory):
    with closing(sqlite3.connect(directory / "state/kv.db")) as other:
        return other.execute("SELECT last_applied_index FROM position").fetchone()[0]


@pytest.fixture
def state(tmp_path, monkeypatch):
    """Entries 3 to 5 are not flushed. At the end, it must equal a state that had no trouble."""
    monkeypatch.setattr(batches, "MAX_WORK", 1e9)
    monkeypatch.setattr(pace, "LIMIT", 1e9)
    with closing(SqliteState(tmp_path / "state")) as state:
        apply_entries(state, [entry(1), entry(2)])
        for _ in range(3):
            put(state)
        assert (committed(tmp_path), value(state.read_now), state.wants_flush) == (2, 5, True)
        yield state
        with closing(SqliteState(tmp_path / "plain", durable=False)) as plain:
            apply_entries(plain, [*map(entry, range(1, state.last_applied + 1))])
            assert summary(state) == summary(plain)


USES = {
    "read in the loop": lambda state, _: value(state.read_now),
    "read in a thread": lambda state, _: value(state.read),
    "snapshot": lambda state, directory: state.snapshot(directory / "snapshot"),
    "checkpoint": lambda state, directory: state.checkpoint(False) or committed(directory),
    "answers": lambda state, _: int.from_bytes(max(state.answers("n1"))),
    "write": lambda state, _: kv.decode_result(put(state)[0]).revision - 1,
    "hash": lambda state, _: state.last_applied,
}


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("trouble", ["none", "interrupt", "full disk"])
def test_every_use_of_the_state_sees_entries_that_sqlite_has_not_committed(
    state, tmp_path, monkeypatch, trouble, use
):
    if trouble == "interrupt":
        with monkeypatch.context() as patch:
            patch.setattr(pace, "_STEPS", 20)
            patch.setattr(pace, "thread_time", itertools.count(step=1e10).__next__)
            assert put(state) == []
    elif trouble == "full disk":
        with limited(resource.RLIMIT_FSIZE, 1), pytest.raises(StateError):
            state.flush()
    assert USES[use](state, tmp_path) == 5


def test_reads_go_on_while_the_disk_is_full(state, tmp_path):
    with limited(resource.RLIMIT_FSIZE, 1):
        found = value(state.read), value(state.read_now)
    assert (*found, committed(tmp_path)) == (5, 5, 2)


def test_after_a_kill_the_uncommitted_entries_are_applied_again_from_the_log(state, tmp_path):
    with closing(SqliteState(shutil.copytree(tmp_path / "state", tmp_path / "killed"))) as killed:
        assert (killed.last_applied, value(killed.read)) == (2, 2)
        apply_entries(killed, [entry(3), entry(4), entry(5)])
        assert summary(killed) == summary(state)


def test_sqlite_commits_when_the_waiting_entries_exceed_their_size_limit(
    state, tmp_path, monkeypatch
):
    monkeypatch.setattr(batches, "MAX_BYTES", 1)
    put(state)
    assert committed(tmp_path) == 5


def test_threads_read_while_the_loop_writes(state):
    def is_current(_):
        return state.last_applied <= value(state.read)

    with ThreadPoolExecutor(3) as threads:
        reads = [threads.submit(is_current, put(state)) for _ in range(500)]
    assert all(read.result() for read in reads)


def test_nodes_take_turns_at_checkpoints(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite, "CHECKPOINT_BYTES", 100_000)
    turns = []
    for node in range(3):
        with closing(SqliteState(tmp_path / str(node))) as state:
            for index in range(1, 60):
                apply_entries(state, [entry(index)])
                if state.wants_checkpoint(node / 3):
                    state.checkpoint(True)
                    turns.append((index, node))
    assert [node for _, node in sorted(turns)][:9] == [2, 1, 0] * 3
    assert all(b[0] - a[0] > 3 for a, b in itertools.pairwise(sorted(turns)))


def test_a_reader_sees_the_state_at_its_creation(state):
    with closing(state.reader()) as reader:
        put(state)
        state.flush()
        assert database.position(reader)[0] == 5


def test_a_slow_batch_and_a_new_context_follow_the_uncommitted_entries(state, tmp_path):
    apply_entries(state, [entry(6)])
    assert (committed(tmp_path), state.wants_flush) == (6, False)
    put(state)
    state.keep(state.context)
    assert (committed(tmp_path), state.wants_flush) == (7, False)


def test_closing_commits_the_waiting_entries(tmp_path):
    with closing(SqliteState(tmp_path / "state")) as state:
        for _ in range(3):
            put(state)
        assert state.wants_flush
    assert committed(tmp_path) == 3


def test_a_repetition_that_fails_halfway_leaves_none_of_its_entries(state, monkeypatch):
    with limited(resource.RLIMIT_FSIZE, 1), pytest.raises(StateError):
        state.flush()
    apply = KeyValueTables.apply

    def fail_at_the_last_entry(tables, cursor, applied):
        if applied.index == 5:
            raise MemoryError
        return apply(tables, cursor, applied)

    with monkeypatch.context() as patch, pytest.raises(MemoryError):
        patch.setattr(KeyValueTables, "apply", fail_at_the_last_entry)
        state.flush()
    assert value(state.read_now) == 5
