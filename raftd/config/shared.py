"""The settings that must be equal on all members: `TABLE`.

`raftd join` and `raftctl members add` give them to a new host, and the finding limits-mixed
compares them. The names are those of the configuration file.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from operator import attrgetter
from pathlib import Path
from typing import Protocol

from raftd.config.config import Config
from raftd.raft.state import Settings

Value = int | list[int]
Values = dict[str, Value]

ALWAYS_ACCEPTED_BYTES = 2 << 20
"""Entries of this size pass between nodes whatever their limits are. It is also more than the
results of the commands in one message: MAX_FORWARDED results of 1 KiB."""
MESSAGE_OVERHEAD_BYTES = 64 << 10
"""More than a message contains besides its entries, commands or chunk."""


class InUse(Protocol):
    """The settings of a running node, as in raftd.node.core.NodeSettings."""

    @property
    def raft(self) -> Settings: ...

    @property
    def entry_bytes(self) -> int: ...

    @property
    def history_bytes(self) -> int: ...

    @property
    def history_age(self) -> float: ...


TABLE: dict[str, Callable[[InUse], Value]] = {
    "election_timeout_ms": lambda node: [round(end * 1000) for end in node.raft.election_timeout],
    "heartbeat_interval_ms": lambda node: round(node.raft.heartbeat_interval * 1000),
    "limits.entry_bytes": lambda node: node.entry_bytes,
    "limits.append_bytes": lambda node: node.raft.max_append_bytes,
    "limits.history_bytes": lambda node: node.history_bytes,
    "limits.history_days": lambda node: round(node.history_age / 86_400),
}
_DEFAULTS = Config(
    name="", data_dir=Path(), listen="", advertise="", members={}, socket=Path(), source=Path()
)


def of_node(node: InUse) -> Values:
    return {name: read(node) for name, read in TABLE.items()}


def lacking(values: Mapping[str, Value], config: Config = _DEFAULTS) -> Values:
    """Return those of `values` that differ from `config`, or from the defaults if it is omitted.

    Settings that only a later release knows are left out."""

    def configured(name: str) -> object:
        value = attrgetter(name)(config)
        return list(value) if isinstance(value, tuple) else value

    return {
        name: value for name, value in values.items() if name in TABLE and value != configured(name)
    }


def message_bytes(entry_bytes: int, append_bytes: int) -> int:
    """Return the size of the largest message that a node with these limits sends or accepts."""
    return MESSAGE_OVERHEAD_BYTES + max(entry_bytes, append_bytes, ALWAYS_ACCEPTED_BYTES)
