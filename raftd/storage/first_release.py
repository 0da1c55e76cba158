"""Recognizes the log entries of the first release (raftd.state_machine.first_release).

The two releases that are called 0.1.0 skipped each other's commands. A migration covers skipped
commands with a snapshot (raftd.offline.migration), and keeps no other record of them. None of them
comes after the first release's last entry, so a start hides the covered log up to that entry.
"""

from __future__ import annotations

from raftd.raft.log import EntryType

COMMAND_START = 0x93
"""The first byte of a command, which is a msgpack array of three. Later commands are longer."""
_CHECK_BYTES = 16


def has_written(kind: int, payload: bytes) -> bool:
    """Return whether an entry with this type and payload has the format of the first release."""
    if kind == EntryType.CHECK:
        return len(payload) == _CHECK_BYTES
    return kind == EntryType.COMMAND and payload.startswith(bytes([COMMAND_START]))
