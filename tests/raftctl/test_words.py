"""How raftctl formats text, numbers and tables."""

from __future__ import annotations

import ast
import re
import sys
import time
from typing import get_args, get_type_hints

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftctl.output import listing, table
from raftctl.output.printer import UNLIMITED
from raftctl.output.table import Cell, Column
from raftd import reports
from raftd.ha.base import formats, text
from raftd.ha.cluster import lease_calls
from raftd.varlink.protocol import LEASES, NODE, SNAPSHOTS, interface_text
from tests.support.paths import REPOSITORY


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        (b"plain text", "plain text"),
        ("Grüße, 世界".encode(), "Grüße, 世界"),
        (b"\x1b[31mred\x07", "\\x1b[31mred\\x07"),
        (b"a\\x00", "a\\\\x00"),
        (b"a\x00", "a\\x00"),
        (b"\xff\xc3", "\\xff\\xc3"),
        ("\u202e\u200b\x9b\U000e0001".encode(), "\\u202e\\u200b\\x9b\\U000e0001"),
        (b"\n\t", "\\x0a\\x09"),
    ],
)
def test_bytes_are_shown_as_text_where_possible(data: bytes, shown: str) -> None:
    assert text.readable(data) == shown


@given(st.binary(), st.binary())
def test_different_bytes_read_differently_and_nothing_is_raw(one: bytes, other: bytes) -> None:
    assert (text.readable(one) == text.readable(other)) == (one == other)
    assert text.readable(one).isprintable()


_TRICKY = [b"\\", b"'", b'"', b"\n", b"\0", b"\xff", b"n", b"udc", "é世\u0301\u202e".encode()]
_VALUES = st.lists(st.sampled_from(_TRICKY) | st.binary(max_size=4), max_size=40).map(b"".join)


@given(_VALUES)
@example(b"\\udc80\\n\\'\"\t\r\\\xff")
def test_bytes_are_escaped_like_text(data: bytes) -> None:
    decoded = data.decode("utf-8", "surrogateescape")
    assert text.readable(data) == text.clean(decoded.replace("\\", "\\\\"))


@pytest.mark.long
@given(_VALUES, st.integers(3, 20))
@example("e\u0301\u0301\u0301".encode() * 9, 5)
@example("\U0001f600".encode() * 9, 5)
def test_a_value_is_cut_as_if_all_of_it_had_been_escaped(data: bytes, room: int) -> None:
    start = listing._start_of(data, room, base64=False)
    assert text.cut(start, room, "…") == text.cut(text.readable(data), room, "…")


def test_a_table_in_a_pipe_does_not_measure_its_last_column(monkeypatch) -> None:
    measured = []
    monkeypatch.setattr(table, "columns", lambda cell: measured.append(cell) or len(cell))
    rows = [[Cell("key"), Cell("value")]]
    lines = table.render([Column("K"), Column("V")], rows, UNLIMITED, lambda cell, _: cell)
    assert lines == ["K    V", "key  value"]
    assert "value" not in measured


@given(st.text(), st.integers(0, 30))
def test_cut_text_fits(words: str, width: int) -> None:
    shown = text.cut(text.clean(words), width, "…")
    assert text.columns(shown) <= width
    assert shown == text.clean(words) or shown.endswith("…") or width == 0


def test_wide_and_combining_characters_have_their_width_on_the_terminal() -> None:
    assert text.columns("世界") == 4
    assert text.columns("e\u0301") == 1
    assert text.cut("世界世界", 6, "…") == "世界…"


@pytest.mark.parametrize(
    ("milliseconds", "shown"),
    [
        (-5, "0.0 s"),
        (87, "0.1 s"),
        (9_999, "10.0 s"),
        (12_900, "12 s"),
        (60_000, "1 min"),
        (185_000, "3 min 5 s"),
        (11_520_000, "3 h 12 min"),
        (86_400_000, "1 d"),
        (356_400_000, "4 d 3 h"),
    ],
)
def test_durations_have_readable_units(milliseconds: int, shown: str) -> None:
    assert formats.duration(milliseconds) == shown


@pytest.mark.parametrize(
    ("count", "shown"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1024, "1.0 KiB"),
        (1_048_575, "1.0 MiB"),
        (64 << 20, "64.0 MiB"),
        (2**63, "8.0 EiB"),
        (2**80, "1048576.0 EiB"),
    ],
)
def test_sizes_have_readable_units(count: int, shown: str) -> None:
    assert formats.size(count) == shown


def test_moments_are_local_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    moment = 1_763_900_000_007
    assert formats.moment(moment) == "2025-11-23T13:13:20+01:00"
    assert formats.moment(moment, precise=True) == "2025-11-23T13:13:20.007+01:00"
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    assert formats.moment(moment) == "2025-11-23T12:13:20Z"


def test_a_time_beyond_the_calendar_is_shown_in_milliseconds() -> None:
    assert formats.moment(2**63 - 1) == f"{2**63 - 1} ms"


@pytest.mark.parametrize(
    ("uid", "node", "shown"),
    [
        (0, "node1", "root@node1"),
        (424242, "node1", "424242@node1"),
        (2**40, "node1", f"{2**40}@node1"),
        (0, None, "root"),
        (None, "node1", "@node1"),
        (None, None, "-"),
    ],
)
def test_a_writer_is_shown_as_user_and_node(uid: int | None, node: str | None, shown: str) -> None:
    assert formats.who(uid, node) == shown


def test_wrapping_breaks_lines_between_words_and_long_words_anywhere() -> None:
    assert table.wrap("one two three", 8) == ["one two", "three"]
    assert table.wrap("x" * 20 + " y", 8) == ["xxxxxxxx", "xxxxxxxx", "xxxx y"]
    assert table.wrap("", 8) == [""]


@given(st.lists(st.text(max_size=30), min_size=3, max_size=3), st.integers(20, 90))
def test_a_table_is_never_too_wide_unless_one_value_is(values: list[str], width: int) -> None:
    heads = [Column("A"), Column("B", right=True), Column("C")]
    lines = table.render(heads, [[Cell(value) for value in values]], width, lambda t, _: t)
    longest = max(text.columns(text.clean(value)) for value in values)
    assert max(text.columns(line) for line in lines) <= max(width, longest + 3)


def test_colours_do_not_move_columns() -> None:
    def paint(words: str, look: str) -> str:
        return f"<{look}>{words}</>" if look else words

    rows = [[Cell("long name", "good"), Cell("1")], [Cell("x"), Cell("22", "bad")]]
    lines = table.render([Column("N"), Column("M", right=True)], rows, 80, paint)
    plain = [re.sub(r"<.*?>", "", line) for line in lines]
    assert plain == ["N           M", "long name   1", "x          22"]


@pytest.mark.parametrize(
    ("interface", "name", "shape"),
    [
        (NODE, "Entry", reports.LogEntry),
        (NODE, "Segment", reports.SegmentInfo),
        (NODE, "LogInfo", reports.LogInfo),
        (NODE, "Verification", reports.VerificationReport),
        (SNAPSHOTS, "Snapshot", reports.SnapshotInfo),
        (LEASES, "Claim", lease_calls.Claim),
    ],
)
def test_a_reply_has_the_fields_of_the_interface(interface: str, name: str, shape: type) -> None:
    text = interface_text(interface)
    found = re.search(rf"^type {name} \((.*?)^\)", text, re.MULTILINE | re.DOTALL)
    assert found is not None
    fields = dict(re.findall(r"(\w+): ([^,\n]+)", found[1]))
    hints = get_type_hints(shape)
    assert list(fields) == list(hints)
    optional = {field for field, kind in fields.items() if kind.startswith("?")}
    assert optional == {field for field, hint in hints.items() if type(None) in get_args(hint)}


def test_raftctl_needs_no_library_but_click_msgspec_and_rich() -> None:
    """import-linter can only forbid the libraries that it is told of. test_process.py checks what
    is imported when."""
    imported = set()
    for source in (*REPOSITORY.glob("raftctl/**/*.py"), *REPOSITORY.glob("raftd/ha/**/*.py")):
        for node in ast.walk(ast.parse(source.read_text())):
            if isinstance(node, ast.Import):
                imported |= {each.name for each in node.names}
            elif isinstance(node, ast.ImportFrom):
                imported.add(node.module)
    packages = {module.partition(".")[0] for module in imported}
    assert packages - sys.stdlib_module_names == {"raftctl", "raftd", "click", "msgspec", "rich"}
