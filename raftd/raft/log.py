"""The log in memory: the terms of all entries, and the newest entries themselves.

Terms never decrease along a log, so a short list of runs (`term_runs`) contains the term of every
entry. Only the newest entries stay in memory, up to a limit in bytes. When a follower needs older
ones, the node reads them from disk.
"""

from __future__ import annotations

import enum
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate

import msgspec

from raftd.raft.configuration import Configuration


class EntryType(enum.IntEnum):
    NO_OP = 0
    COMMAND = 1
    CONFIGURATION = 2
    FEATURES = 3
    CHECK = 4


class Entry(msgspec.Struct, frozen=True, gc=False):
    """One log entry. `record` is its encoding, on disk and between nodes (raftd.wire.record)."""

    index: int
    term: int
    type: EntryType
    record: bytes
    configuration: Configuration | None = None


class Log:
    """The entries from `first_index` to `last_index`. `base_index` is the index before them.

    `base_term` is None if the term at `base_index` is unknown, because the snapshot ends later.
    """

    def __init__(
        self,
        base_index: int = 0,
        base_term: int | None = 0,
        last_index: int = 0,
        term_runs: Iterable[tuple[int, int]] = (),
        tail: Sequence[Entry] = (),
    ) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self.last_index = last_index
        self._runs = list(term_runs)
        self._tail = list(tail)
        self._tail_first = last_index + 1 - len(self._tail)
        self._starts = [0, *accumulate(len(entry.record) for entry in self._tail)]
        """The offset at which each record of the tail would start if they were written one after
        the other, and the end of the last one. A difference of two offsets is the size between."""
        assert last_index >= base_index
        assert not self._tail or self._tail[-1].index == last_index

    @property
    def first_index(self) -> int:
        return self.base_index + 1

    @property
    def tail_first_index(self) -> int:
        """The first index whose entry is in memory, or `last_index + 1` if there is none."""
        return self._tail_first

    @property
    def tail_bytes(self) -> int:
        return self._starts[-1] - self._starts[0]

    @property
    def last_term(self) -> int:
        return self._runs[-1][1] if self._runs else self.base_term or 0

    @property
    def term_runs(self) -> tuple[tuple[int, int], ...]:
        """(first index, term) for each run of entries with equal terms."""
        return tuple(self._runs)

    def term(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it does not exist or is unknown."""
        runs = self._runs
        if runs and runs[-1][0] <= index <= self.last_index:
            return runs[-1][1]
        if index == self.base_index:
            return self.base_term
        if not self.base_index < index <= self.last_index:
            return None
        return runs[bisect_right(runs, index, key=_run_start) - 1][1]

    def append(self, *entries: Entry) -> None:
        index, term = self.last_index, self.last_term
        starts, end = self._starts, self._starts[-1]
        for entry in entries:
            index += 1
            assert entry.index == index, "a log has no gaps"
            if entry.term != term or not self._runs:
                assert entry.term >= term, "terms never fall along a log"
                term = entry.term
                self._runs.append((index, term))
            self._tail.append(entry)
            end += len(entry.record)
            starts.append(end)
        self.last_index = index

    def truncate_from(self, index: int) -> None:
        """Delete the entry at `index` and all that follow it (paper 5.3)."""
        assert self.base_index < index <= self.last_index
        keep = max(0, index - self._tail_first)
        del self._tail[keep:], self._starts[keep + 1 :]
        self._tail_first = min(self._tail_first, index)
        self.last_index = index - 1
        while self._runs and self._runs[-1][0] >= index:
            self._runs.pop()

    def entry(self, index: int) -> Entry | None:
        """Return the entry at `index`, or None if it is not in memory."""
        if self._tail_first <= index <= self.last_index:
            return self._tail[index - self._tail_first]
        return None

    def slice(self, first: int, max_bytes: int) -> tuple[Entry, ...] | None:
        """Return entries from `first` on: at least one, and more up to `max_bytes`. Return None if
        they are not in memory."""
        if first > self.last_index:
            return ()
        if first < self._tail_first:
            return None
        start = first - self._tail_first
        end = bisect_right(self._starts, self._starts[start] + max_bytes) - 1
        return tuple(self._tail[start : max(end, start + 1)])

    def bytes_above(self, index: int) -> int:
        """Return the size of the entries after `index` that are in memory."""
        return self._starts[-1] - self._starts[max(0, index + 1 - self._tail_first)]

    def evict(self, up_to: int, max_bytes: int) -> None:
        """Drop entries up to index `up_to` from memory, oldest first, until `max_bytes` are left.

        Does nothing until the limit is exceeded by an eighth, so most calls cost nothing.
        """
        starts = self._starts
        if starts[-1] - starts[0] <= max_bytes + max_bytes // 8:
            return
        surplus = bisect_left(starts, starts[-1] - max_bytes)
        self._forget(max(0, min(surplus, up_to + 1 - self._tail_first)))

    def compact(self, index: int) -> None:
        """Drop everything up to `index`, because a snapshot contains it."""
        if index <= self.base_index:
            return
        term = self.term(index)
        assert term is not None, "only what the log has can be compacted"
        self.base_index, self.base_term = index, term
        position = bisect_right(self._runs, index, key=_run_start)
        runs = self._runs[position:]
        if index < self.last_index and (not runs or runs[0][0] > index + 1):
            runs.insert(0, (index + 1, self._runs[position - 1][1]))
        self._runs = runs
        self._forget(max(0, index + 1 - self._tail_first))

    def restart_at(self, index: int, term: int) -> None:
        """Replace the whole log by a snapshot from the leader."""
        self.base_index, self.base_term, self.last_index = index, term, index
        self._runs, self._tail, self._starts = [], [], [0]
        self._tail_first = index + 1

    def last_index_with_term_at_most(self, term: int, index: int) -> int:
        """Return the largest index <= `index` whose term is <= `term`, or else the base index.

        With it, a leader skips all entries of a conflicting term in one step (end of paper 5.3).
        """
        index = min(index, self.last_index)
        position = bisect_right(self._runs, index, key=_run_start) - 1
        while position >= 0 and self._runs[position][1] > term:
            index = self._runs[position][0] - 1
            position -= 1
        return max(index, self.base_index)

    def _forget(self, count: int) -> None:
        """Drop the first `count` entries of the tail."""
        del self._tail[:count], self._starts[:count]
        self._tail_first += count


def _run_start(run: tuple[int, int]) -> int:
    return run[0]
