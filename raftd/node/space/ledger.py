"""`Ledger`: the room of a majority of the voters, less the writes that they have not measured yet.

A fast client can write more between two measurements than a small disk holds. The ledger therefore
adds up the cost of all admitted writes, and converts each voter's room into a limit for that sum.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import NamedTuple

from raftd.node.space.puts import Tier
from raftd.raft import quorum
from raftd.raft.configuration import Configuration
from raftd.wire.client_messages import Room

UNLIMITED = 1 << 62
"""Stands for unknown room."""
_MARKS = 16
"""A voter that has applied nothing for this many measurements is no longer charged for its lag."""


class _Mark(NamedTuple):
    """The writes that were admitted before the log passed `last_index` cost `spent_bytes`."""

    last_index: int
    spent_bytes: int


class _Account(NamedTuple):
    room: Room | None
    spent_bytes: int
    """The cost of the writes that `room` includes."""
    is_guess: bool = False
    """Whether `room` is this node's own, because the voter has not responded yet."""


class Level(NamedTuple):
    """What a majority has for one tier."""

    room_bytes: int
    """The measured room."""
    limit_bytes: int
    """The value of `Ledger.spent_bytes` at which that room is used up."""


class Ledger:
    """The accounts of one term. It performs no I/O."""

    def __init__(self, last_index: int = 0, spent_bytes: int = 0) -> None:
        """`spent_bytes` is the cost of the entries up to `last_index` that are not measured yet."""
        self.spent_bytes = spent_bytes
        self._marks = deque([_Mark(0, 0), _Mark(last_index, spent_bytes)], maxlen=_MARKS)
        self._accounts: dict[str, _Account] = {}

    def mark(self, last_index: int) -> None:
        """Note where the log ends. Call it before each round of measurements."""
        self._marks.append(_Mark(last_index, self.spent_bytes))

    def guess(self, name: str, own_room: Room | None) -> None:
        """Limit the writes until a voter responds. A guess can delay a put, but not refuse it."""
        self._accounts[name] = _Account(own_room, 0, is_guess=True)

    def record(self, name: str, room: Room | None) -> None:
        """Record a voter's measurement. None means that its room is unknown."""
        spent_bytes = self._marks[0].spent_bytes
        for mark in self._marks:
            if room is not None and mark.last_index <= room.applied_index:
                spent_bytes = mark.spent_bytes
        self._accounts[name] = _Account(room, spent_bytes)

    def room_of(self, name: str) -> Room | None:
        """Return a voter's measurement, or None if there is none."""
        account = self._accounts.get(name)
        return None if account is None or account.is_guess else account.room

    def level(self, members: Configuration, tier: Tier) -> Level:
        if not members.voters:
            return Level(UNLIMITED, UNLIMITED)
        room_bytes = quorum.committed(members, partial(self._room_bytes, tier))
        limit_bytes = quorum.committed(members, partial(self._limit_bytes, tier))
        return Level(room_bytes, limit_bytes)

    def is_tight(self, members: Configuration) -> bool:
        """Return whether no majority has ample room."""
        return bool(members.voters) and not quorum.has_majority(members, self._is_ample)

    @property
    def margin_bytes(self) -> int:
        """The smallest margin of the voters whose room is known, or 0."""
        rooms = [account.room for account in self._accounts.values()]
        return min((room.margin_bytes for room in rooms if room is not None), default=0)

    def _is_ample(self, name: str) -> bool:
        room = self.room_of(name)
        return room is None or not room.is_tight

    def _room_bytes(self, tier: Tier, name: str) -> int:
        return _bytes_for(tier, self.room_of(name))

    def _limit_bytes(self, tier: Tier, name: str) -> int:
        account = self._accounts.get(name)
        if account is None:
            return UNLIMITED
        return account.spent_bytes + _bytes_for(tier, account.room)


def _bytes_for(tier: Tier, room: Room | None) -> int:
    if room is None:
        return UNLIMITED
    return (room.put_bytes, room.leased_bytes, room.lock_bytes)[tier]
