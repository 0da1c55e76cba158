"""Parses and formats durations in whole seconds, such as TTLs."""

from __future__ import annotations

import math

import click
from click.shell_completion import CompletionItem

from raftd import quantities

_UNITS = {"s": 1, "min": 60, "m": 60, "h": 3600, "d": 86_400}
_MAX_TTL = 3650 * _UNITS["d"]


def seconds(text: str, least: int = 1) -> int:
    """Parse a duration, and round it up to whole seconds. Raises click.BadParameter."""
    try:
        found = math.ceil(quantities.duration_s(text))
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None
    if not least <= found <= _MAX_TTL:
        raise click.BadParameter(f"{text!r} is not a duration from {least}s to 3650d.")
    return found


def seconds_or_0(text: str) -> int:
    """Parse a duration like `seconds`, but also accept 0. Raises click.BadParameter."""
    return seconds(text, least=0)


def text(seconds: int) -> str:
    """Format a duration in the largest unit that divides it, such as 20h. `seconds` parses it."""
    units = reversed(_UNITS.items())
    return next(f"{seconds // size}{unit}" for unit, size in units if seconds % size == 0)


def complete(_ctx: click.Context, _option: click.Parameter, start: str) -> list[CompletionItem]:
    """Complete a number with the units of time."""
    return [CompletionItem(start + unit) for unit in _UNITS if start.isdecimal() and unit != "m"]
