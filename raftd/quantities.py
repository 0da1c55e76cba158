"""Parses and formats durations and sizes, for command lines and configuration files.

`duration_s` and `size_bytes` parse them, and the caller checks the range. `duration` and `size`
format them for display.
"""

from __future__ import annotations

import re

_NUMBER = r"\+?(?=\.?[0-9])([0-9]{0,20})(?:\.([0-9]{1,20}))?"
_SECOND_US = 1_000_000
_DAY_US = 86_400 * _SECOND_US
_YEAR_US = 365 * _DAY_US + _DAY_US // 4
_TIMES_US = {
    name: length
    for names, length in (
        ("us usec \u00b5s \u03bcs", 1),
        ("ms msec", 1000),
        ("s sec secs second seconds", _SECOND_US),
        ("m min mins minute minutes", 60 * _SECOND_US),
        ("h hr hrs hour hours", 3600 * _SECOND_US),
        ("d day days", _DAY_US),
        ("w week weeks", 7 * _DAY_US),
        ("month months", _YEAR_US // 12),
        ("y year years", _YEAR_US),
    )
    for name in names.split()
}
_SIZES = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    letter + ending: base**power
    for power, letter in enumerate("kmgt", 1)
    for ending, base in (("", 1024), ("i", 1024), ("ib", 1024), ("b", 1000))
}
_SIZE_UNITS = ("KiB", "MiB", "GiB", "TiB", "PiB", "EiB")
_DURATIONS = ((86400, "d", 3600, "h"), (3600, "h", 60, "min"), (60, "min", 1, "s"))


class InvalidQuantity(ValueError):
    """A text that is no duration or size. Unlike the `problem`, the `advice` does not quote it."""

    def __init__(self, problem: str, advice: str) -> None:
        super().__init__(f"{problem}; {advice}")
        self.problem = problem
        self.advice = advice


def duration_s(text: str, unit: str = "s") -> float:
    """Parse a systemd.time(7) time span into seconds: "90", "1.5h", "1h 30min", "2hours".

    A number without a unit has `unit`. Letter case does not matter, except that M is months.
    Raises InvalidQuantity.
    """
    rest = text.strip()
    total_us = 0
    while part := re.match(rf"{_NUMBER}\s*([^\W\d_]+|$)\s*", rest):
        name = part[3] or unit
        if name == "M" and any(char in "HDS" for char in text):
            raise InvalidQuantity(f"M in {_quoted(text)} would mean months", "use min or months")
        length_us = _TIMES_US.get("month" if name == "M" else name.lower())
        if length_us is None:
            break
        total_us += _scaled(part, length_us)
        rest = rest[part.end() :]
        if not rest:
            return total_us / _SECOND_US
    raise InvalidQuantity(
        f"{_quoted(text)} is not a duration", "use a value such as 90s, 1.5h or 1h30min"
    )


def size_bytes(text: str) -> int:
    """Parse a size such as "4096", "64MiB" or "1.5 G" into bytes, ignoring letter case.

    M and MiB are powers of 1024, as in systemd; MB is a power of 1000. Raises InvalidQuantity.
    """
    match = re.fullmatch(rf"{_NUMBER}\s*([a-z]*)", text.strip().lower())
    if match is None or match[3] not in _SIZES or (match[2] and _SIZES[match[3]] == 1):
        raise InvalidQuantity(
            f"{_quoted(text)} is not a size", "use a value such as 512KiB, 64MiB or 2GiB"
        )
    return _scaled(match, _SIZES[match[3]])


def size(count: int) -> str:
    """Format a number of bytes: "512 B", "1.5 MiB"."""
    if count < 1024:
        return f"{count} B"
    amount = float(count)
    unit = -1
    while amount >= 1023.95 and unit < len(_SIZE_UNITS) - 1:
        amount /= 1024
        unit += 1
    return f"{amount:.1f} {_SIZE_UNITS[unit]}"


def duration(milliseconds: int) -> str:
    """Format a duration with at most two units: "0.2 s", "12 s", "3 min 5 s", "4 d 3 h"."""
    milliseconds = max(0, milliseconds)
    if milliseconds < 10_000:
        return f"{milliseconds / 1000:.1f} s"
    seconds = milliseconds // 1000
    for length, unit, smaller_length, smaller_unit in _DURATIONS:
        if seconds >= length:
            rest = seconds % length // smaller_length
            whole = f"{seconds // length} {unit}"
            return f"{whole} {rest} {smaller_unit}" if rest else whole
    return f"{seconds} s"


def duration_rounded_up(milliseconds: int) -> str:
    """Format an upper bound like `duration`, which would round it down."""
    step_ms = 100 if milliseconds < 10_000 else 1000
    for length, _, smaller_length, _ in _DURATIONS:
        if milliseconds >= length * 1000:
            step_ms = max(step_ms, smaller_length * 1000)
    missing_ms = -milliseconds % step_ms
    return duration(milliseconds + missing_ms)


def _scaled(number: re.Match[str], factor: int) -> int:
    """Multiply the matched number by `factor` with integers: in floats, 1.1 * 3600 is not 3960."""
    fraction = number[2] or ""
    return int(number[1] + fraction) * factor // int(10 ** len(fraction))


def _quoted(text: str) -> str:
    return repr(text) if len(text) <= 60 else f"{text[:56]!r} ..."
