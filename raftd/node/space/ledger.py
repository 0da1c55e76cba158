"""`Ledger`: the room of a majority of the voters, less the writes that they have not measured yet.

A fast client can write more between two measurements than a small disk holds. The ledger therefore
adds up the cost of all admitted writes, and converts each voter's room into a limit for that sum.

Only the voters that help to commit form that majority. A voter can stop at any time, and that takes
a moment to notice. Writes that do not fit on every voter therefore run only a small credit ahead of
what the voters with room have saved.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

from raftd.node.space.puts import Tier
from raftd.node.space.reserve import COPIES, MAX_MARGIN_BYTES, next_room_bytes
from raftd.raft import quorum
from raftd.raft.configuration import Configuration
from raftd.wire.client_messages import Room

UNLIMITED = 1 << 62
"""Stands for unknown room."""
_MARKS = 16
"""A voter that has applied nothing for this many measurements is no longer charged for its lag."""
_CREDITS_PER_MARGIN = 16
_GUESS_BYTES = 256 << 10
"""The room of a voter that has not responded yet. It is enough for the locks of a failover."""


class Absence(StrEnum):
    """Why a voter does not help to commit, as a phrase that follows its name."""

    SILENT = "does not respond"
    FAILING = "reports a problem"
    BEHIND = "has not caught up with the log"


class _Mark(NamedTuple):
    """The writes that were admitted before the log passed `last_index` cost `spent_bytes`."""

    last_index: int
    spent_bytes: int


class _Account(NamedTuple):
    room: Room | None
    """None if it is unknown."""
    limit_bytes: int
    """The cost of the writes that `room` includes, or the limit itself if `room` is None."""
    confirmed_bytes: int
    """The cost of the writes that the voter has saved, and of a batch that waited for its response.
    A majority relies on the voter only up to one credit beyond that."""
    absence: Absence | None = None
    is_guess: bool = False
    """Whether the voter has neither responded nor failed to respond yet."""


_NOT_ASKED = _Account(None, 0, 0, is_guess=True)


class Level(NamedTuple):
    """What a majority has for one tier."""

    room_bytes: int
    """The measured room."""
    limit_bytes: int
    """The value of `Ledger.spent_bytes` at which that room, or the credit, is used up."""
    common_limit_bytes: int
    """The value up to which writes fit on every running voter, so that any of them may stop."""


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
        limit_bytes = min(self.spent_bytes + _GUESS_BYTES, _bytes_for(Tier.PUT, own_room))
        self._accounts[name] = _Account(None, limit_bytes, limit_bytes, is_guess=True)

    def record(
        self,
        name: str,
        room: Room | None,
        saved_index: int,
        held_bytes: int = 0,
        absence: Absence | None = None,
    ) -> None:
        """Record a voter's measurement. A `room` of None is unknown.

        `saved_index` is the last entry that the voter has saved. `held_bytes` is the cost of a
        batch that was already waiting when the voter was asked."""
        limit_bytes = UNLIMITED
        if room is not None:
            limit_bytes = max(self._marks[0].spent_bytes, self._spent_up_to(room.applied_index))
        confirmed_bytes = self._spent_up_to(saved_index) + held_bytes
        self._accounts[name] = _Account(room, limit_bytes, confirmed_bytes, absence)

    def record_silence(self, name: str) -> None:
        self._accounts[name] = _Account(None, 0, 0, Absence.SILENT)

    def _spent_up_to(self, index: int) -> int:
        reached = (mark.spent_bytes for mark in self._marks if mark.last_index <= index)
        return max(reached, default=0)

    def room_of(self, name: str) -> Room | None:
        """Return a voter's measurement, or None if there is none."""
        return self._account(name).room

    def _account(self, name: str) -> _Account:
        return self._accounts.get(name, _NOT_ASKED)

    @property
    def margin_bytes(self) -> int:
        """The smallest margin of the voters whose room is known, or 0."""
        rooms = [account.room for account in self._accounts.values()]
        return min((room.margin_bytes for room in rooms if room is not None), default=0)

    # ---- who counts

    def absences(self, members: Configuration) -> dict[str, Absence]:
        """Return the voters that do not help to commit."""
        accounts = {name: self._account(name) for name in _voters(members)}
        return {name: account.absence for name, account in accounts.items() if account.absence}

    def is_settled(self, members: Configuration) -> bool:
        """Return whether a majority responds, and no voter's room is a guess."""
        has_guess = any(self._account(name).is_guess for name in _voters(members))
        return not has_guess and bool(self.counted(members))

    def counted(self, members: Configuration) -> list[str]:
        """Return the voters whose room counts: those that help to commit, or all that respond if a
        quorum has to wait for one of them. Without a responding majority, no room is lacking, and
        the list is empty."""
        absences = self.absences(members)
        helping = [name for name in _voters(members) if name not in absences]
        responding = [name for name in _voters(members) if absences.get(name) is not Absence.SILENT]
        for names in (helping, responding):
            if quorum.has_majority(members, names.__contains__):
                return names
        return []

    def _of_majority(self, members: Configuration, value: Callable[[str], int]) -> int:
        """Return the largest value that a majority of the counted voters reaches."""
        counted = self.counted(members)
        if not counted:
            return UNLIMITED
        return quorum.committed(members, lambda n: value(n) if n in counted else -UNLIMITED)

    # ---- what they have

    def level(self, members: Configuration, tier: Tier) -> Level:
        absences = self.absences(members)
        credit_bytes = _credit_bytes(self.margin_bytes)

        def room_bytes(name: str) -> int:
            return _bytes_for(tier, self.room_of(name), is_relied_on=bool(absences))

        def limit_bytes(name: str) -> int:
            account = self._account(name)
            return account.limit_bytes + (0 if account.room is None else room_bytes(name))

        def credit_limit_bytes(name: str) -> int:
            return min(limit_bytes(name), self._account(name).confirmed_bytes + credit_bytes)

        running = {
            name for name in _voters(members) if absences.get(name) in {None, Absence.BEHIND}
        }
        running.update(self.counted(members))
        common_bytes = min(map(limit_bytes, running), default=UNLIMITED)
        on_credit_bytes = common_bytes
        if self.counted(members):
            on_credit_bytes = self._of_majority(members, credit_limit_bytes)
        majority_bytes = self._of_majority(members, room_bytes)
        return Level(majority_bytes, max(common_bytes, on_credit_bytes), common_bytes)

    def lacking(self, members: Configuration, wanted_bytes: int) -> list[str]:
        """Return the counted voters that have at most `wanted_bytes` for ordinary puts."""
        is_relied_on = bool(self.absences(members))
        return [
            name
            for name in self.counted(members)
            if _bytes_for(Tier.PUT, self.room_of(name), is_relied_on=is_relied_on) <= wanted_bytes
        ]

    def is_tight(self, members: Configuration) -> bool:
        """Return whether no majority has ample room."""
        return not self._of_majority(members, self._is_ample)

    def _is_ample(self, name: str) -> bool:
        room = self.room_of(name)
        return room is None or not room.is_tight

    def excess_bytes(self, members: Configuration, room_bytes: int, since_index: int) -> int:
        """Return by how much the store must shrink before a majority has clearly more than
        `room_bytes`. Measurements that lack the entry `since_index` ask for nothing."""

        def negative_excess(name: str) -> int:
            room = self.room_of(name)
            if room is None or room.applied_index < since_index:
                return 0
            if room.excess_bytes is not None:
                return -room.excess_bytes
            wanted_bytes = next_room_bytes(room_bytes, room.margin_bytes)
            return min(0, room.put_bytes - wanted_bytes) // COPIES

        return max(0, -self._of_majority(members, negative_excess))


def _voters(members: Configuration) -> list[str]:
    return sorted({*members.voters, *members.outgoing_voters})


def _credit_bytes(margin_bytes: int) -> int:
    return (margin_bytes or MAX_MARGIN_BYTES) // _CREDITS_PER_MARGIN


def _bytes_for(tier: Tier, room: Room | None, *, is_relied_on: bool = False) -> int:
    """Return a voter's room. A small store has room even on a disk that others have filled, but not
    if the voter `is_relied_on` to replace another."""
    if room is None:
        return UNLIMITED
    if tier >= Tier.LEASED and is_relied_on and room.free_bytes is None:
        return UNLIMITED  # 0.7.0 charges these tiers for puts that the other voters had room for
    if tier is Tier.LOCK:
        return room.lock_bytes
    if tier is Tier.LEASED:
        return room.leased_bytes
    free_bytes = room.free_bytes if is_relied_on and room.free_bytes is not None else UNLIMITED
    if tier is Tier.UPDATE:
        update_bytes = room.leased_bytes - room.margin_bytes // 4
        return min(update_bytes, free_bytes + _credit_bytes(room.margin_bytes))
    return min(room.put_bytes, free_bytes)
