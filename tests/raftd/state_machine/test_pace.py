"""An interrupted batch leaves nothing behind, wherever SQLite is at that moment."""

import itertools
from contextlib import closing

import pytest

from raftd.state_machine import pace
from raftd.state_machine.replay import apply_entries
from raftd.state_machine.sqlite import SqliteState
from raftd.wire import record
from tests.raftd.state_machine.entries import log, summary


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
