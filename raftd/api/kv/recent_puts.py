"""`keys_put`: finds the keys that recent entries have changed, without a query of the state.

While sessions exist, each query needs a thread, and a query of many changes also needs a commit in
SQLite. Every lock has a watcher, so these queries would slow down all unrelated writes.
"""

from __future__ import annotations

from raftd.raft.view import LogView
from raftd.state_machine.kv import commands
from raftd.state_machine.replay import committed

MAX_BYTES = 256 << 10
"""The most entries to decode in the event loop, by their size."""


def keys_put(log: LogView, after: int, applied_index: int) -> list[bytes] | None:
    """Return the key of each applied entry that follows `after`. Return None unless all of these
    entries are in memory, and each is a single put."""
    entries = log.slice(after + 1, MAX_BYTES) or ()
    if len(entries) < applied_index - after:
        return None
    keys = []
    for entry in entries[: applied_index - after]:
        try:
            command = commands.decode_command(committed(entry, 0).body or b"")
        except (ValueError, RecursionError):
            return None
        put = command.command if isinstance(command, commands.OnBehalf) else command
        if not isinstance(put, commands.Put):
            return None
        keys.append(put.key)
    return keys
