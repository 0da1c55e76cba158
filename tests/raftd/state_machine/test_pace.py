"""An interrupted batch leaves nothing behind, wherever SQLite is at that moment."""

import itertools
from contextlib import closing

import pytest

from raftd.raft.log import EntryType
from raftd.state_machine import features, pace
from raftd.state_machine.kv import commands as kv
from raftd.state_machine.replay import apply_entries
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import ID_BYTES, Command, encode_command
from raftd.wire import record

COMMANDS = (
    kv.LeaseGrant(5000, 10),
    kv.Put(b"lock/a", b"", 10),
    kv.Txn((kv.Compare(b"lock", "held", "=", 3),), (kv.Put(b"a", b"1"), kv.Range(b"", 5))),
    kv.Txn((), (kv.Put(b"undone", b""), kv.Put(b"b", b"", 99))),
    kv.Transaction(
        (kv.Condition(b"a", b"z", "value", "!=", b"x"),),
        (kv.Assign(b"a", b"", keep_value=True), kv.Remove(b"a", b"c")),
    ),
    kv.Compact(4),
    kv.LeaseRevoke((10,)),
)


def log():
    yield record.encode(1, 1, EntryType.FEATURES, features.encode(features.RELEASE_0_2), 0)
    for index, each in enumerate(COMMANDS, 2):
        id_, body = index.to_bytes(ID_BYTES), kv.encode(kv.OnBehalf(each, 998))
        payload = encode_command(Command(id_, 1000, "n1", body, bytes(ID_BYTES)))
        yield record.encode(index, 1, EntryType.COMMAND, payload, 0)


def summary(state):
    return state.last_applied, state.context, state.hash_later()(), state.answers("n1")


@pytest.mark.long
def test_a_batch_can_be_interrupted_at_each_step(tmp_path, monkeypatch):
    entries = [*map(record.decode, log())]
    with closing(SqliteState(tmp_path / "plain", durable=False)) as state:
        expected = apply_entries(state, entries), summary(state)
    monkeypatch.setattr(pace, "_STEPS", 1)
    with closing(SqliteState(tmp_path / "paced", durable=False)) as state:
        for steps in itertools.count(1):
            clock = itertools.chain([0] * steps, itertools.repeat(1))
            monkeypatch.setattr(pace, "thread_time", clock.__next__)
            if results := pace.Pace(state).apply(entries):
                break
        assert steps > 500
        assert (results, summary(state)) == expected
