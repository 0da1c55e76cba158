"""raftd.state_machine.replay: from entries to a state."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd.raft.log import Entry, EntryType
from raftd.state_machine import features
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import Compare, Put, Txn
from raftd.state_machine.replay import apply_entries, committed, is_known, replay
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_hash import context_of
from raftd.state_machine.state_machine import Command, Committed, encode_command
from raftd.wire import record


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[SqliteState]:
    store = SqliteState(tmp_path)
    yield store
    store.close()


def entry(index: int, kind: EntryType, payload: bytes) -> Entry:
    return Entry(index, 1, kind, record.encode(index, 1, kind, payload, 0))


def command(index: int, body: commands.Command) -> Entry:
    payload = encode_command(Command(bytes(8), 0, "a", commands.encode(body)))
    return entry(index, EntryType.COMMAND, payload)


def test_the_tables_are_told_who_gave_a_command() -> None:
    payload = encode_command(Command(bytes(8), 1000, "node1", b"body", b"oldest"))
    told = committed(entry(5, EntryType.COMMAND, payload), features.CHECKS)
    assert told == Committed(5, 1, 0, b"body", 1000, "node1", features.CHECKS, bytes(8), b"oldest")


UNKNOWN_BODIES = (b"", b"\xc1", b"\x91" * 1000, commands.encode((99, b"key")), b"\x81\x01\x01")


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xc1",
        b"\x93\x00\xa1\xff\xc4\x00",
        commands.encode((0, "node1", commands.encode((4, b"key")))),
        *(encode_command(Command(bytes(8), 0, "a", body)) for body in UNKNOWN_BODIES),
    ],
    ids=lambda payload: payload[-12:].hex(),
)
def test_an_unknown_command_is_never_skipped(machine: SqliteState, payload: bytes) -> None:
    empty = machine.hash_later()()
    assert not is_known(machine, payload)
    with pytest.raises(features.NotSupported, match="entry 2 has a command in an unknown format"):
        apply_entries(machine, [command(1, Put(b"k", b"v")), entry(2, EntryType.COMMAND, payload)])
    assert (machine.last_applied, machine.hash_later()()) == (0, empty)


def test_the_hash_of_a_state_does_not_depend_on_the_steps(
    machine: SqliteState, tmp_path: Path
) -> None:
    entries = [
        entry(1, EntryType.FEATURES, features.encode(features.CHECKS)),
        command(2, Put(b"k", b"v")),
        *(
            command(index, Txn((Compare(b"k", "value", "=", b"x"),), (Put(b"k", b"never"),)))
            for index in range(3, 9)
        ),
    ]
    single = SqliteState(tmp_path / "single")
    for each in entries:
        assert len(apply_entries(single, [each])) == 1
    replay(machine, lambda first, last, _: entries[first - 1 : last], len(entries))
    assert context_of(machine) == context_of(single)
    assert context_of(machine).hash
    single.close()


def test_a_command_of_the_first_release_is_valid_only_at_its_feature_levels():
    put = commands.encode((1, b"key", b"value"))
    old = entry(2, EntryType.COMMAND, commands.encode((1000, "node1", put)))
    expected = Committed(2, 1, 0, put, 1000, "node1", features.CHECKS, is_first_release=True)
    assert committed(old, features.CHECKS) == expected
    with pytest.raises(features.NotSupported):
        committed(old, features.RELEASE_0_2)
