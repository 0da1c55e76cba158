"""The soak test reports a resource whose use keeps growing."""

from __future__ import annotations

import pytest

from tests.bench.soak import judge
from tests.bench.tables import Table

COLUMNS = ["seconds", "op/s", "MiB", "peak MiB", "open files", "threads", "disk MiB"]
FLAT = [0.0, 100.0, 50.0, 60.0, 30.0, 4.0, 80.0]


def table(**last: float) -> Table:
    """Twelve rows. The columns in `last` change step by step from FLAT's value to the given one."""
    found = Table("Uptime", COLUMNS)
    for step in range(12):
        row = list(FLAT)
        for name, value in last.items():
            place = COLUMNS.index(name.replace("_", " "))
            row[place] += (value - row[place]) * step / 11
        found.add(*row)
    return found


@pytest.mark.parametrize(
    ("column", "value"), [("MiB", 80.0), ("disk_MiB", 800.0), ("open_files", 60.0), ("threads", 20)]
)
def test_the_verdict_names_a_column_that_grows(column: str, value: float) -> None:
    assert column.replace("_", " ") in judge(table(**{column: value}))


def test_constant_values_pass() -> None:
    assert judge(table()) == ""
    assert judge(table(MiB=30, open_files=32)) == "", "a little more open, and less memory"


def test_growth_at_the_beginning_only_passes() -> None:
    found = table()
    for row, size in zip(found.rows, (10, 20, 30, 40), strict=False):
        row[2] = size
    assert judge(found) == ""
