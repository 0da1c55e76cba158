"""Syntax errors in a configuration, and limits that are added to a printed one."""

import tomllib

import pytest

from raftd.config.join import Join, configuration_file
from raftd.config.toml_text import decode


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("a\u00a0= 1\n", "line 2 is `a<U+00A0>= 1`, with U+00A0 NO-BREAK SPACE"),
        ("\u200ba = 1\r\n", "line 2 is `<U+200B>a = 1`, with U+200B ZERO WIDTH SPACE"),
        ('a = "x\u201d\n', "with U+201D RIGHT DOUBLE QUOTATION MARK"),
        ("a = \x1b[2J\n", "`a = <U+001B>[2J`"),
        ("a = 64MiB\n", "line 2 is `a = 64MiB`;"),
        ("a = [1,\n\n", "line 2 is `a = [1,`;"),
        ("limits.a = 1\n[limits]\na = 2\n", "limits.a: given twice, in lines 2 and 4"),
        ("[limits]\n[limits]\na = ?\n", "line 4 is `a = ?`"),
    ],
)
def test_an_error_shows_its_line(line, expected):
    with pytest.raises(ValueError) as raised:
        decode(f"# \u2028 is no line end\n{line}")
    assert expected in str(raised.value)


def test_limits_can_be_added_to_the_file_of_a_new_member():
    shared = {"limits.history_days": 7, "heartbeat_interval_ms": 30}
    text = configuration_file("n", Join(bytes(16), 7), {"n": "tcp://192.0.2.1:7001"}, shared)
    assert tomllib.loads(text)["heartbeat_interval_ms"] == 30
    more = "[limits]\nconnections = 9\n"
    for edited in (
        text.replace("[limits]\n", more),
        text + more,
        "limits.history_days = 7\n" + more,
    ):
        assert decode(edited)["limits"] == {"history_days": 7, "connections": 9}
