"""Rebuilds the log's index from its frames: which entries are live, where they are, their terms.

Indexes have no gap. If a frame begins at or before the last index, it replaces the entries from
there on. Its terms are not lower than that of the previous entry. It may even begin before the
first index of the first segment, because a segment is deleted when all its live entries can be
deleted.
"""

from __future__ import annotations

from zlib import crc32

import msgspec

from raftd.raft import configuration
from raftd.raft.configuration import Configuration
from raftd.raft.log import EntryType
from raftd.storage import first_release
from raftd.storage.errors import DirectoryMismatch
from raftd.storage.index import OFFSET_BITS, Index
from raftd.storage.scan import Scan
from raftd.wire.record import HEADER, HEADER_SIZE

_COMMAND = int(EntryType.COMMAND)
_CONFIGURATION = int(EntryType.CONFIGURATION)
_LAST_TYPE = max(EntryType)


class Replay:
    """Builds the log's `index`, and its `configurations` as (index, configuration) pairs."""

    def __init__(self) -> None:
        self.index = Index(1)
        self.configurations: list[tuple[int, Configuration]] = []
        self.first_release_end = 0
        """No live entry after this index has the format of the first release."""

    def replay(self, scan: Scan) -> None:
        """Append the entries of one more segment. Raises DirectoryDamaged.

        Most of the startup time is spent here."""
        unpack, sequence = HEADER.unpack_from, scan.header.sequence << OFFSET_BITS
        expected, term_now = self.index.next_index, self.index.last_term
        append = self.index.words.append
        old_start = first_release.COMMAND_START
        for start, records, count, first in scan.frames():
            if first != expected:
                self._supersede(scan, start, first)
                append = self.index.words.append
                expected, term_now = first, self.index.last_term
            word, at, end = sequence | start, 0, len(records)
            payload = HEADER_SIZE
            while payload <= end:
                checksum, length, number, term, _, kind = unpack(records, at)
                stop = payload + length
                if stop > end or crc32(records[at + 4 : stop]) != checksum:
                    reason = "a record's checksum is wrong"
                    raise scan.damage(start + at, reason, expected)
                if number != expected:
                    reason = f"expected entry {expected}, found entry {number}"
                    raise scan.damage(start + at, reason, expected)
                if (
                    term != term_now
                    or kind != _COMMAND
                    or not length
                    or records[payload] == old_start
                ):
                    self._replay_special(
                        scan, start + at, bytes(records[payload:stop]), number, term, kind
                    )
                    term_now = term
                append(word + at)
                expected += 1
                at, payload = stop, stop + HEADER_SIZE
            if at != end or expected != first + count:
                raise scan.damage(start + at, "a frame's entries do not match its header", first)

    def _supersede(self, scan: Scan, position: int, first: int) -> None:
        """Remove the entries that a frame replaces. A frame may not leave a gap."""
        if not 0 < first < self.index.next_index:
            reason = f"entry {first} follows entry {self.index.last_index}"
            raise scan.damage(position, reason, self.index.next_index)
        self.index.truncate_from(first)
        self.first_release_end = min(self.first_release_end, first - 1)
        while self.configurations and self.configurations[-1][0] >= first:
            self.configurations.pop()

    def _replay_special(
        self, scan: Scan, position: int, payload: bytes, number: int, term: int, kind: int
    ) -> None:
        """Handle a record that starts a new term or is not a command in the current format."""
        if not max(1, self.index.last_term) <= term < 2**63:
            reason = f"term {term} follows term {self.index.last_term}"
            raise scan.damage(position, reason, number)
        if term != self.index.last_term:
            self.index.runs.append((number, term))
        if first_release.has_written(kind, payload):
            self.first_release_end = number
        if kind == _CONFIGURATION:
            try:
                members = configuration.decode(payload)
            except msgspec.DecodeError as error:
                reason = f"the configuration is not valid ({error})"
                raise scan.damage(position, reason, number) from error
            self.configurations.append((number, members))
        elif kind > _LAST_TYPE:
            reason = f"entry {number} has the unknown entry type {kind}; install a newer raftd"
            raise DirectoryMismatch(scan.path, reason)
