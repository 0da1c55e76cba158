"""The state that a server keeps on its disk, besides the log entries."""

from __future__ import annotations

import msgspec

from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry


class HardState(msgspec.Struct, frozen=True):
    """What every server must remember besides the log (Figure 2). `voted_for` is a name."""

    current_term: int = 0
    voted_for: str | None = None


class SnapshotMetadata(msgspec.Struct, frozen=True):
    """Describes a snapshot. It replaces the log up to and including `last_included_index`.

    Index 0, with the initial members, means that there is no snapshot: the log starts at index 1.
    `size` is in bytes, `checksum` the hex SHA-256 of the snapshot's bytes.
    """

    last_included_index: int
    last_included_term: int
    configuration: Configuration
    size: int = 0
    checksum: str = ""


class Recovered(msgspec.Struct, frozen=True):
    """What a node finds on its disk when it starts.

    `term_runs` lists (first index, term) for each run of entries with equal terms, for the whole
    log. The log may begin with entries that the snapshot covers, and then has the snapshot's last
    entry. `configurations` lists (index, configuration) of the CONFIGURATION entries after the
    snapshot. `tail` contains the newest entries up to `last_index`, as far as memory allows.
    """

    hard_state: HardState
    snapshot: SnapshotMetadata
    last_index: int
    term_runs: tuple[tuple[int, int], ...] = ()
    configurations: tuple[tuple[int, Configuration], ...] = ()
    tail: tuple[Entry, ...] = ()

    @property
    def base_index(self) -> int:
        """The index before the log's first entry."""
        return self.term_runs[0][0] - 1 if self.term_runs else self.last_index

    @property
    def base_term(self) -> int | None:
        """The term at `base_index`, or None if it was deleted with its entry."""
        if self.base_index == self.snapshot.last_included_index:
            return self.snapshot.last_included_term
        return 0 if self.base_index == 0 else None
