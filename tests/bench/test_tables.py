"""The tables of the benchmarks align their columns and round their numbers."""

from __future__ import annotations

import pytest

from tests.bench.tables import Table, number


def test_a_table_aligns_its_columns() -> None:
    found = Table("Keys", ["keys", "puts in a second"])
    found.add(10_000, 12.345)
    assert found.lines() == ["Keys", "     keys  puts in a second", "   10,000              12.3"]
    with pytest.raises(AssertionError, match="a value for each column"):
        found.add(1)


@pytest.mark.parametrize(
    ("value", "text"), [(12345.6, "12,346"), (99.94, "99.9"), (1.234, "1.23"), (7, "7"), (0, "0")]
)
def test_numbers_are_rounded_for_readers(value: float, text: str) -> None:
    assert number(value) == text
