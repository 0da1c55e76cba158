"""How large a command may be: `EntrySize.limit`.

A node of release 0.1.0 cannot receive an entry above its own limit, and would be stuck at it. So
the higher default of later releases waits for feature level 2.
"""

from __future__ import annotations

from raftd.node.core import Core
from raftd.state_machine import features
from raftd.state_machine.state_hash import context_of


class EntrySize:
    def __init__(self, core: Core) -> None:
        self._machine = core.machine
        self._limit = core.settings.entry_bytes
        self.safe = min(self._limit, core.settings.early_entry_bytes)
        """The size that is allowed at every feature level. It is cheaper to check than `limit`."""

    @property
    def limit(self) -> int:
        has_level = context_of(self._machine).level >= features.RELEASE_0_2
        return self._limit if has_level else self.safe
