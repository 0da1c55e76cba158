"""Declares the settings of a TOML file, and validates their values.

A `Table` has one `Setting` for each name in a section of a file, and `parse` applies it to the
section's contents. The node's tables are in raftd.config.config, and those of an elected unit are
in raftd.ha.local.settings.

A check takes a TOML value and returns the parsed value, or raises `InvalidSetting`. The error does
not name the setting, because only the caller knows whether the user has typed a key or an option.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from raftd import quantities
from raftd.excerpt import character

Check = Callable[[object], Any]

NO_DEFAULT: Any = object()
"""The setting is optional, or its default depends on other settings."""


class InvalidSetting(ValueError):
    """A name or value that is not allowed. Unlike the `problem`, the `advice` never quotes it."""

    def __init__(self, problem: str, advice: str = "") -> None:
        super().__init__(f"{problem}; {advice}" if advice else problem)
        self.problem = problem
        self.advice = advice


class Option(NamedTuple):
    """The command-line option for a setting."""

    name: str
    metavar: str | None
    """None for a flag, which also has a form that begins with --no-."""
    help: str


class Setting(NamedTuple):
    """The declaration of one setting."""

    check: Check
    default: Any = NO_DEFAULT
    option: Option | None = None
    display: Callable[[Any], str] | None = str
    """Formats the parsed value for printing. With None or an empty result, it is not printed."""
    is_shared: bool = False
    """All members of a cluster need the same value."""


Table = Mapping[str, Setting]
Tables = Mapping[str, Table]
"""The tables of a file by their headers. The table above the first header has the empty name."""


class Parsed(NamedTuple):
    """The result of `parse`. No name is in both fields."""

    values: dict[str, Any]
    """The valid values, and the defaults of omitted settings."""
    errors: dict[str, InvalidSetting]


def parse(tables: Tables, header: str, given: Mapping[str, object]) -> Parsed:
    """Validate the names and values that a file has below this `header`."""
    table = tables[header]
    values = {}
    for name, setting in table.items():
        if name not in given and setting.default is not NO_DEFAULT:
            values[name] = setting.default
    errors = {}
    for name, value in given.items():
        if name not in table:
            errors[name] = misplaced(tables, name) or _unknown(name, [*table, *tables])
            continue
        try:
            values[name] = table[name].check(value)
        except InvalidSetting as error:
            errors[name] = error
    return Parsed(values, errors)


def misplaced(tables: Tables, name: str) -> InvalidSetting | None:
    """Return the error for a setting in the wrong table, or None if no table has that `name`."""
    if name in tables[""]:
        return InvalidSetting("does not belong in a table", "move it above the first table header")
    for header, table in tables.items():
        if name in table:
            return InvalidSetting(f"belongs in the table [{header}]", "move it there")
    return None


def _unknown(name: str, known: list[str]) -> InvalidSetting:
    near = difflib.get_close_matches(name, filter(None, known), n=1)
    return InvalidSetting("unknown setting", f"did you mean {near[0]}?" if near else "remove it")


def show(value: object) -> str:
    """Format a value for a message: short, and on one line."""
    if isinstance(value, bool):
        return str(value).lower()
    try:
        shown = repr(value)
    except ValueError:  # an integer of thousands of digits
        return "an extremely large number"
    return shown if len(shown) <= 60 else f"{shown[:56]} ..."


def text(value: object) -> str:
    """Check for a string of printable characters."""
    if not isinstance(value, str):
        raise InvalidSetting(f"{show(value)} is not a string", "put it in quotes")
    if not value.isprintable():
        first = character(next(char for char in value if not char.isprintable()))
        raise InvalidSetting(
            f"{show(value)} contains unprintable characters", f"remove them: {first}"
        )
    return value


def flag(value: object) -> bool:
    """Check for true or false."""
    if not isinstance(value, bool):
        raise InvalidSetting(f"{show(value)} is not a boolean", "use true or false, without quotes")
    return value


def count(low: int, high: int | None = None) -> Check:
    """Return a check for an integer from `low` to `high`, or without an upper limit."""
    advice = f"use {low} or more" if high is None else f"use a number from {low} to {high}"

    def check(value: object) -> int:
        if type(value) is not int:  # a bool is an int to isinstance
            raise InvalidSetting(f"{show(value)} is not an integer", advice)
        if value < low or (high is not None and value > high):
            raise InvalidSetting(f"{show(value)} is out of range", advice)
        return value

    return check


def size(low: int, high: int) -> Check:
    """Return a check for a whole number of bytes, given as an integer or as in "64MiB"."""
    return _whole_quantity(low, high, quantities.size_bytes, "bytes")


def duration(low: int, high: int, unit: str) -> Check:
    """Return a check for a whole number of `unit`, given as an integer or as in "1.5s"."""

    def read(span: str) -> float:
        number = quantities.duration_s(span, unit) / quantities.duration_s("1", unit)
        return round(number, 6)

    return _whole_quantity(low, high, read, unit)


def seconds(low: float, high: float) -> Check:
    """Return a check for seconds, given as any number or as in "90s". It rounds to milliseconds."""
    advice = f"use {low:g} to {high:g} seconds"

    def check(value: object) -> float:
        number = _read(value, quantities.duration_s) if isinstance(value, str) else value
        if isinstance(number, bool) or not isinstance(number, int | float):
            raise InvalidSetting(f"{show(value)} is not a duration", advice)
        if not low <= number <= high:
            raise InvalidSetting(f"{show(value)} is out of range", advice)
        return round(float(number), 3)

    return check


def _whole_quantity(low: int, high: int, read: Callable[[str], float], unit: str) -> Check:
    """Return a check for an integer, or for a string that `read` converts to a number of `unit`."""

    def check(value: object) -> object:
        if not isinstance(value, str):
            return count(low, high)(value)
        number = _read(value, read)
        if not low <= number <= high:
            raise InvalidSetting(f"{show(value)} is out of range", f"use {low} to {high} {unit}")
        if number != int(number):
            raise InvalidSetting(f"{show(value)} is {number:g} {unit}", "use a whole number")
        return int(number)

    return check


def _read(value: str, read: Callable[[str], float]) -> float:
    try:
        return read(value)
    except quantities.InvalidQuantity as error:
        raise InvalidSetting(error.problem, error.advice) from None
