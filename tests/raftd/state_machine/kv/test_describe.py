"""Commands in words: readable, unambiguous, harmless on a terminal."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import (
    Compare,
    Delete,
    DeletePrefix,
    Get,
    LeaseAge,
    LeaseClose,
    LeaseEnd,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Range,
    Trim,
    Txn,
)
from raftd.state_machine.kv.describe import describe, in_words, show
from raftd.state_machine.sqlite import SqliteState


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (Put(b"color", b"x" * 12), "put color, 12 bytes"),
        (Put(b"color", b"x"), "put color, 1 byte"),
        (Put(b"color", b""), "put color, 0 bytes"),
        (Delete(b"color"), "delete color"),
        (Put(b"k", b"", 7), "put k, 0 bytes, lease 7"),
        (Trim(7), "trim the history up to revision 7"),
        (LeaseGrant(15_000), "grant a lease of 15 s"),
        (LeaseGrant(7500, 7), "grant lease 7 of 7.5 s"),
        (LeaseRevoke((7,)), "revoke lease 7"),
        (LeaseRevoke((7, 8, 9, 10, 11)), "revoke leases 7, 8, 9, 2 more"),
        (LeaseEnd(3, ((7, 1), (8, 2))), "end leases 7, 8, which nobody has kept alive"),
        (LeaseAge(3, ((7, 1, 0), (8, 2, 60_000))), "lease 7 is 0 s old, lease 8 is 60 s old"),
        (LeaseClose(7, "n1 hangs"), 'close lease 7: "n1 hangs"'),
        (Txn((), ()), "do nothing"),
        (Txn((), (DeletePrefix(b"a/"),)), "delete all keys that begin with a/"),
        (
            Txn((Compare(b"k", "modified", "=", 7),), (Put(b"k", b"v"),), (Get(b"k"),)),
            "if modified of k = 7: put k, 1 byte; else get k",
        ),
        (
            Txn((Compare(b"k", "value", "!=", b"secret"),), (Delete(b"k"), Range(b"k"))),
            "if value of k != 6 bytes: delete k; list k",
        ),
        (
            Txn((Compare(b"k", "created", "=", 0),) * 5, (Txn((), ()),)),
            (
                "if created of k = 0 and created of k = 0 and created of k = 0 and 2 more:"
                " a transaction"
            ),
        ),
    ],
)
def test_each_command_is_described_in_words(command: commands.Command, words: str) -> None:
    assert in_words(command) == words


@pytest.mark.parametrize(
    ("key", "shown"),
    [
        (b"plain key/1", '"plain key/1"'),
        ("grün".encode(), "grün"),
        (b"a,", '"a,"'),
        (b"0x61", '"0x61"'),
        (b"", '""'),
        (b'a"b\\c', '"a\\"b\\\\c"'),
        (b"k" * 40, "k" * 40),
        (b"k" * 41, "k" * 40 + "…"),
        (b" " * 41, '"' + " " * 40 + '…"'),
        (b"\x1b[2J", "0x1b5b324a"),
        (b"a\nb", "0x610a62"),
        (b"\xff\xfe", "0xfffe"),
        ("a\u202eb".encode(), "0x61e280ae62"),
        (b"\0" * 21, "0x" + "00" * 20 + "…"),
    ],
)
def test_keys_are_shown_in_a_printable_form(key: bytes, shown: str) -> None:
    assert show(key) == shown


@given(st.binary(min_size=1, max_size=100) | st.text(min_size=1).map(str.encode))
def test_any_key_is_printable_and_short(key: bytes) -> None:
    words = in_words(Put(key, b""))
    assert words.isprintable()
    assert len(words) < 110


@given(st.binary(max_size=100))
def test_any_bytes_are_described(body: bytes) -> None:
    """pitfall 77"""
    words = describe(body)
    assert words.isprintable()


def test_bytes_that_are_not_a_command_are_described_as_such(tmp_path: Path) -> None:
    store = SqliteState(tmp_path)
    assert store.describe(b"junk") == "no command of the key-value store (4 bytes)"
    assert store.describe(b"\x91" * 100_000).startswith("no command")
    assert store.describe(commands.encode(Delete(b"a"))) == "delete a"
    store.close()
