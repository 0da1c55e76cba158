"""`History`: everything that was seen of a cluster's servers. tests.raftd.raft.invariants uses
it."""

from __future__ import annotations

from bisect import bisect_right

from raftd.raft.configuration import Configuration
from raftd.raft.state import Role, State

Runs = tuple[tuple[int, int], ...]
Who = tuple[str, int]
"""A name and its membership index. If a name is used again, this is another member."""


def who(state: State) -> Who:
    return state.name, state.membership_index


class InvariantViolated(AssertionError):
    """`name` is the property. `text` says what was found, with servers, terms and indexes."""

    def __init__(self, name: str, text: str) -> None:
        super().__init__(f"{name}: {text}")
        self.name = name
        self.text = text


class Seen:
    """The state of a server after one step."""

    def __init__(self, state: State) -> None:
        log = state.log
        self.state = state
        self.role: Role = state.role
        self.hard_state = state.hard_state
        self.persisted_hard_state = state.persisted_hard_state
        self.persisted_index = state.persisted_index
        self.commit_index = state.commit_index
        self.snapshot = state.snapshot
        self.configuration = state.configuration
        self.base_index = log.base_index
        self.last_index = log.last_index
        self.last_entry = log.entry(log.last_index)
        self.runs: Runs = log.term_runs

    def term(self, index: int) -> int | None:
        """The term of the entry at `index` in its log, if it is after the base."""
        if not self.base_index < index <= self.last_index:
            return None
        return self.runs[bisect_right(self.runs, index, key=lambda run: run[0]) - 1][1]

    def has_durably(self, index: int, term: int) -> bool:
        if self.snapshot.last_included_index >= index:
            return True
        return self.persisted_index >= index and self.term(index) in {term, None}

    def differs(self, state: State) -> bool:
        log = state.log
        return (
            self.role is not state.role
            or self.hard_state.current_term != state.current_term
            or self.hard_state.voted_for != state.voted_for
            or self.persisted_hard_state is not state.persisted_hard_state
            or self.persisted_index != state.persisted_index
            or self.commit_index != state.commit_index
            or self.snapshot is not state.snapshot
            or self.configuration is not state.configuration
            or self.base_index != log.base_index
            or self.last_index != log.last_index
            or self.last_entry is not log.entry(log.last_index)
        )

    def first_change(self, state: State) -> int:
        """The lowest index at which the server's log has changed, or the one after its end if it
        has not. Compacted entries are ignored."""
        log = state.log
        base = max(self.base_index, log.base_index)
        last = min(self.last_index, log.last_index)
        old, new = _clipped(self.runs, base, last), _clipped(log.term_runs, base, last)
        for one, other in zip(old, new, strict=False):
            if one != other:
                return one[0] if one[0] == other[0] else min(one[0], other[0])
        if len(old) != len(new):
            return max(old, new, key=len)[min(len(old), len(new))][0]
        return max(base, last) + 1


class History:
    """Everything that was ever seen."""

    def __init__(self) -> None:
        self.seen: dict[Who, Seen] = {}
        self.leaders: dict[int, Seen] = {}
        """term -> its leader, in the state in which it was first seen to lead"""
        self.votes: dict[tuple[Who, int], str] = {}
        """(server, term) -> its durable vote"""
        self.committed: dict[int, int] = {}
        """index -> term of the committed entry"""
        self.commits: list[tuple[int, int]] = []
        """(index, term in which everything up to this index was first seen to be committed)"""
        self.entries: dict[tuple[int, int], tuple[int | None, bytes | None]] = {}
        """(index, term) -> (term of the previous entry, record)"""
        self.configurations: dict[tuple[int, int], Configuration] = {}
        """(index, term) of a CONFIGURATION entry -> what it contains"""

    @property
    def commit_index(self) -> int:
        """The last index that was seen to be committed."""
        return self.commits[-1][0] if self.commits else 0

    def member(self, configuration: Configuration, name: str) -> Seen | None:
        """The state of this member of the configuration, if it was ever seen."""
        return self.seen.get((name, configuration.since.get(name, 0)))


def _clipped(runs: Runs, base: int, last: int) -> list[tuple[int, int]]:
    """The part of `runs` after `base` and up to `last`."""
    clipped = [(max(first, base + 1), term) for first, term in runs if first <= last]
    return [
        run
        for position, run in enumerate(clipped)
        if position + 1 == len(clipped) or clipped[position + 1][0] > base + 1
    ]
