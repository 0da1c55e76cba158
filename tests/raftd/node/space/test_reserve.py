"""The arithmetic of the reserve, and the search for the keys that grow."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import replace

from raftd.node.space.ledger import UNLIMITED, Ledger
from raftd.node.space.puts import MAX_COST_PER_BYTE, Tier, demand_of
from raftd.node.space.reserve import FileSystem, Usage
from raftd.raft.configuration import Configuration
from raftd.state_machine.kv import commands, schema
from raftd.state_machine.kv.commands import Put, Txn
from raftd.state_machine.kv.growth import growing_prefix
from raftd.state_machine.state_machine import Command, StateSize, encode_command
from raftd.wire.client_messages import Room

MIB, GIB = 1 << 20, 1 << 30


def usage(free_bytes, used_bytes, free_page_bytes=0):
    """Return the usage of a node with the default settings on a disk of 100 GiB."""
    state = StateSize(1, used_bytes, free_page_bytes, 0, 0)
    return Usage(FileSystem(100 * GIB, free_bytes), state, 192 * MIB, 64 * MIB, used_bytes, 0)


def test_the_reserve_grows_with_the_store_and_there_is_no_quota():
    assert usage(GIB, 100 * MIB).room_bytes == GIB - (300 + 128) * MIB
    assert usage(40 * GIB, 30 * GIB).room_bytes == 9 * GIB - 128 * MIB


def test_free_pages_are_room_for_keys_but_not_for_the_logs():
    assert usage(200 * MIB, 100 * MIB).room_bytes < 0
    assert usage(200 * MIB, 100 * MIB, free_page_bytes=GIB).room_bytes > 0
    assert usage(100 * MIB, 100 * MIB, free_page_bytes=GIB).room_bytes < 0


def test_a_snapshot_does_not_change_the_room_while_it_is_written_or_afterwards():
    before = replace(usage(10 * GIB, 2 * GIB), snapshot_bytes=GIB)
    during = replace(usage(8 * GIB, 2 * GIB), snapshot_bytes=GIB, unfinished_bytes=2 * GIB)
    after = usage(9 * GIB, 2 * GIB)
    assert before.room_bytes == during.room_bytes == after.room_bytes


@pytest.mark.parametrize("key_bytes", [1, 451, 4096])
def test_no_command_costs_more_than_the_estimate_from_its_size(key_bytes):
    txn = Txn((), (Put(b"k" * key_bytes, b"", 1),) * 1000)
    payload = encode_command(Command(bytes(8), 0, "a", commands.encode(txn)))
    assert demand_of(payload).cost_bytes <= MAX_COST_PER_BYTE * len(payload)


def test_both_halves_of_a_joint_configuration_need_a_majority_with_room():
    ledger = Ledger()
    for name in "de":
        ledger.record(name, Room(0, -1, 0, 0, 0, True), saved_index=0)
    assert ledger.level(Configuration(tuple("abcde")), Tier.PUT).room_bytes == UNLIMITED
    joint = Configuration(tuple("abc"), outgoing_voters=tuple("cde"))
    assert ledger.level(joint, Tier.PUT).room_bytes == -1


@pytest.mark.parametrize(
    ("sizes", "prefix"),
    [
        ({}, ""),
        ({b"app/1": 10, b"app/2": 10}, ""),
        ({b"a/1": 5000, b"b/1": 5000}, ""),
        ({b"app/config": 10, b"app/junk/11": 5000, b"app/junk/12": 5000}, "app/junk/"),
        ({b"/events/1": 5000, b"/events/2": 5000, b"/pods/1": 10}, "/events/"),
        ({b"junk1": 5000, b"junk2": 5000, b"raftd/large": 90_000}, "junk"),
        ({b"blob": 5000, b"blob2": 10}, "blob"),
        ({b"bin\xff\x1b1": 5000, b"bin\xff\x1b2": 5000}, "bin"),
    ],
)
def test_the_growing_prefix_has_most_of_the_newest_bytes(sizes, prefix):
    with closing(sqlite3.connect(":memory:")) as connection:
        for statement in schema.TABLES.values():
            connection.execute(statement)
        for event, (key, size) in enumerate(sizes.items()):
            connection.execute("INSERT INTO items VALUES (?, ?, 1, 1, 0)", (key, event))
            insert = "INSERT INTO events VALUES (?, ?, ?, 0, 1, 1, 0, 0, '', 0)"
            connection.execute(insert, (event, key, bytes(20 * size)))
        assert growing_prefix(connection) == prefix
