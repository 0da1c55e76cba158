"""Validates individual settings. Each check takes a TOML value and returns the parsed value.

A check raises `InvalidSetting` for an invalid value. raftd.config.config checks combinations of
settings.
"""

from __future__ import annotations

import grp
import os
import re
from collections.abc import Callable
from pathlib import Path

from raftd import quantities
from raftd.config.join import Join
from raftd.config.join import parse as parse_join
from raftd.excerpt import character
from raftd.journal import levels
from raftd.wire import address
from raftd.wire.address import MAX_SOCKET_PATH_BYTES

_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")
KiB = 1 << 10
MiB = 1 << 20
GiB = 1 << 30
Check = Callable[[object], object]


class InvalidSetting(ValueError):
    """A value that is not allowed; the message says what is wrong and what to do."""


def show(value: object) -> str:
    """Format a value for a message: short, and on one line."""
    if isinstance(value, bool):
        return str(value).lower()
    try:
        text = repr(value)
    except ValueError:  # an integer of thousands of digits
        return "an extremely large number"
    return text if len(text) <= 60 else f"{text[:56]} ..."


def _integer(low: int, high: int) -> Callable[[object], int]:
    def check(value: object) -> int:
        if type(value) is not int:  # a bool is an int to isinstance
            raise InvalidSetting(
                f"{show(value)} is not an integer; use a number from {low} to {high}"
            )
        if not low <= value <= high:
            raise InvalidSetting(
                f"{show(value)} is out of range; use a number from {low} to {high}"
            )
        return value

    return check


def _quantity(
    low: int, high: int, read: Callable[[str], float], unit: str
) -> Callable[[object], int]:
    """Return a check for an integer, or for a string that `read` converts to a number of `unit`."""

    def check(value: object) -> int:
        if not isinstance(value, str):
            return _integer(low, high)(value)
        try:
            number = round(read(value), 6)
        except ValueError as error:
            raise InvalidSetting(str(error)) from None
        if not low <= number <= high:
            raise InvalidSetting(f"{show(value)} is out of range; use {low} to {high} {unit}")
        if number != int(number):
            raise InvalidSetting(f"{show(value)} is {number:g} {unit}; use a whole number")
        return int(number)

    return check


def _size(low: int, high: int) -> Callable[[object], int]:
    return _quantity(low, high, quantities.size_bytes, "bytes")


def _duration(low: int, high: int, unit: str = "ms") -> Callable[[object], int]:
    def read(text: str) -> float:
        return quantities.duration_s(text, unit) / quantities.duration_s("1", unit)

    return _quantity(low, high, read, unit)


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise InvalidSetting(f"{show(value)} is not a string; put it in quotes")
    if not value.isprintable():
        first = character(next(char for char in value if not char.isprintable()))
        raise InvalidSetting(f"{show(value)} contains unprintable characters; remove them: {first}")
    return value


def _truth(value: object) -> bool:
    if not isinstance(value, bool):
        raise InvalidSetting(f"{show(value)} is not a boolean; use true or false, without quotes")
    return value


def name(value: object) -> str:
    text = _text(value)
    if not _NAME.fullmatch(text) or text in {".", ".."}:
        raise InvalidSetting(f"{show(text)} is not a valid name; use 1 to 63 of A-Z a-z 0-9 . _ -")
    return text


def _label(value: object) -> str:
    label = _text(value)
    if len(label) > 255:
        raise InvalidSetting(f"is too long ({len(label)} characters); use at most 255")
    return label


def _join(value: object) -> Join | None:
    text = _text(value)
    try:
        return parse_join(text) if text else None
    except ValueError as error:
        raise InvalidSetting(
            f"{error}; use the unchanged output of `raftctl members add`"
        ) from None


def _path(value: object) -> Path:
    path = _text(value)
    if not path.startswith("/"):
        raise InvalidSetting(f"{show(path)} is not an absolute path; begin it with /")
    return Path(os.path.normpath(path))


def socket_path(value: object) -> Path:
    path = _path(value)
    size = len(os.fsencode(path))
    if size > MAX_SOCKET_PATH_BYTES:
        raise InvalidSetting(
            f"{show(str(path))} has {size} bytes, but the limit for a socket path is "
            f"{MAX_SOCKET_PATH_BYTES}; choose a shorter one"
        )
    return path


def _group(value: object) -> str | None:
    group = _text(value)
    try:
        return grp.getgrnam(group).gr_name if group else None
    except KeyError:
        raise InvalidSetting(
            f"the group {show(group)} does not exist; create it or use another"
        ) from None


def _log(value: object) -> str:
    try:
        levels.parse(_text(value))
    except levels.LogSpecError as error:
        raise InvalidSetting(str(error)) from None
    return _text(value)


def _url(value: object) -> str:
    try:
        return str(address.parse(_text(value)))
    except address.AddressError as error:
        raise InvalidSetting(f"{show(value)}: {error}") from None


def dialable_url(value: object) -> str:
    url = _url(value)
    if address.parse(url).is_wildcard:
        raise InvalidSetting(
            f"{url} is a wildcard address; use the address at which peers reach this node"
        )
    return url


def _range(value: object) -> tuple[int, int]:
    if not isinstance(value, list) or len(value) != 2:
        raise InvalidSetting(f"{show(value)} is not a range; use two integers, as in [1000, 2000]")
    low, high = (_duration(10, 600_000)(end) for end in value)
    if low >= high:
        raise InvalidSetting(f"[{low}, {high}] is not a range; put the smaller number first")
    return low, high


SETTINGS: dict[str, Check] = {
    "name": name,
    "data_dir": _path,
    "listen": _url,
    "advertise": dialable_url,
    "cluster": _label,
    "join": _join,
    "priority": _integer(0, 100),
    "election_timeout_ms": _range,
    "heartbeat_interval_ms": _duration(1, 60_000),
    "check_interval_ms": _duration(100, 86_400_000),
    "log": _log,
    "socket": socket_path,
    "socket_group": _group,
    "allow_plaintext": _truth,
    "own_keys": _truth,
}
TLS: dict[str, Check] = {
    "ca_file": _path,
    "cert_file": _path,
    "key_file": _path,
}
LIMITS: dict[str, Check] = {
    "entry_bytes": _size(1 * KiB, 32 * MiB),
    "append_bytes": _size(16 * KiB, 32 * MiB),
    "in_flight": _integer(1, 64),
    "uncommitted_bytes": _size(64 * KiB, 4 * GiB),
    "log_memory_bytes": _size(64 * KiB, 16 * GiB),
    "segment_bytes": _size(64 * KiB, 1 * GiB),
    "snapshot_log_bytes": _size(64 * KiB, 1024 * GiB),
    "log_tail_bytes": _size(0, 1024 * GiB),
    "history_bytes": _size(1 * MiB, 1024 * GiB),
    "history_days": _duration(1, 36_500, "days"),
    "connections": _integer(1, 65_536),
}
