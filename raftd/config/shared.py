"""The settings that must be equal on all members, which are those declared with `is_shared`.

`raftd join` and `raftctl members add` give them to a new host, and the finding limits-mixed
compares them. The names are those of the configuration file, such as "limits.entry_bytes".
"""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter
from pathlib import Path

from raftd.config.config import TABLES, Config

Value = int | list[int]
Values = dict[str, Value]

ALWAYS_ACCEPTED_BYTES = 2 << 20
"""Entries of this size pass between nodes whatever their limits are. It is also more than the
results of the commands in one message: MAX_FORWARDED results of 1 KiB."""
MESSAGE_OVERHEAD_BYTES = 64 << 10
"""More than a message contains besides its entries, commands or chunk."""
_DEFAULTS = Config(
    name="", data_dir=Path(), listen="", advertise="", members={}, socket=Path(), source=Path()
)


def of_config(config: Config = _DEFAULTS) -> Values:
    """Return the shared settings of `config`, or their defaults if it is omitted."""
    values = {}
    for header, table in TABLES.items():
        for key, setting in table.items():
            if setting.is_shared:
                name = f"{header}.{key}" if header else key
                value = attrgetter(name)(config)
                values[name] = list(value) if isinstance(value, tuple) else value
    return values


def lacking(values: Mapping[str, Value], config: Config = _DEFAULTS) -> Values:
    """Return those of `values` that differ from `config`, or from the defaults if it is omitted.

    Settings that only a later release knows are left out."""
    own = of_config(config)
    return {name: value for name, value in values.items() if name in own and value != own[name]}


def message_bytes(entry_bytes: int, append_bytes: int) -> int:
    """Return the size of the largest message that a node with these limits sends or accepts."""
    return MESSAGE_OVERHEAD_BYTES + max(entry_bytes, append_bytes, ALWAYS_ACCEPTED_BYTES)
