"""The checks that only a node's settings need, and `table_of`, which collects the declarations.

raftd.setting_table has the general checks, and raftd.config.config checks combinations of settings.
"""

from __future__ import annotations

import grp
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, get_args, get_origin, get_type_hints

import msgspec

from raftd.config.join import Join
from raftd.config.join import parse as parse_join
from raftd.journal import levels
from raftd.setting_table import InvalidSetting, Table, duration, show, text
from raftd.wire import address
from raftd.wire.address import MAX_SOCKET_PATH_BYTES

_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")


def table_of(struct: type[msgspec.Struct]) -> Table:
    """Return the settings that a struct declares as `name: Annotated[TYPE, Setting] = DEFAULT`."""
    hints = get_type_hints(struct, include_extras=True)
    table = {}
    for field in msgspec.structs.fields(struct):
        if get_origin(hints[field.name]) is not Annotated:
            continue
        _, setting = get_args(hints[field.name])
        if not field.required:
            setting = setting._replace(default=field.default)
        table[field.name] = setting
    return table


def comma_separated(values: Iterable[object]) -> str:
    return ", ".join(map(str, values))


def name(value: object) -> str:
    given = text(value)
    if not _NAME.fullmatch(given) or given in {".", ".."}:
        raise InvalidSetting(
            f"{show(given)} is not a valid name", "use 1 to 63 of A-Z a-z 0-9 . _ -"
        )
    return given


def label(value: object) -> str:
    given = text(value)
    if len(given) > 255:
        raise InvalidSetting(f"is too long ({len(given)} characters)", "use at most 255")
    return given


def join(value: object) -> Join | None:
    given = text(value)
    try:
        return parse_join(given) if given else None
    except ValueError as error:
        advice = "use the unchanged output of `raftctl members add`"
        raise InvalidSetting(str(error), advice) from None


def path(value: object) -> Path:
    given = text(value)
    if not given.startswith("/"):
        raise InvalidSetting(f"{show(given)} is not an absolute path", "begin it with /")
    return Path(os.path.normpath(given))


def socket_path(value: object) -> Path:
    socket = path(value)
    size = len(os.fsencode(socket))
    if size > MAX_SOCKET_PATH_BYTES:
        raise InvalidSetting(
            f"{show(str(socket))} has {size} bytes, but the limit for a socket path is "
            f"{MAX_SOCKET_PATH_BYTES}",
            "choose a shorter one",
        )
    return socket


def group(value: object) -> str | None:
    given = text(value)
    try:
        return grp.getgrnam(given).gr_name if given else None
    except KeyError:
        raise InvalidSetting(
            f"the group {show(given)} does not exist", "create it or use another"
        ) from None


def log_levels(value: object) -> str:
    given = text(value)
    try:
        levels.parse(given)
    except levels.LogSpecError as error:
        raise InvalidSetting(str(error)) from None
    return given


def url(value: object) -> str:
    try:
        return str(address.parse(text(value)))
    except address.AddressError as error:
        raise InvalidSetting(f"{show(value)}: {error}") from None


def dialable_url(value: object) -> str:
    given = url(value)
    if address.parse(given).is_wildcard:
        raise InvalidSetting(
            f"{given} is a wildcard address", "use the address at which peers reach this node"
        )
    return given


def election_timeout(value: object) -> tuple[int, int]:
    if not isinstance(value, list) or len(value) != 2:
        raise InvalidSetting(
            f"{show(value)} is not a range", "use two integers, as in [1000, 2000]"
        )
    low, high = map(duration(10, 600_000, "ms"), value)
    if low >= high:
        raise InvalidSetting(f"[{low}, {high}] is not a range", "put the smaller number first")
    return low, high
