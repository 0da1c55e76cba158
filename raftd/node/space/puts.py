"""`demand_of` returns how much room a command may take, and which limit applies to it."""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from raftd.node.space.reserve import COPIES
from raftd.state_machine import state_machine
from raftd.state_machine.database import PAGE_BYTES
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import Assign, BaseCommand, Put, Transaction, Txn
from raftd.state_machine.kv.history import EVENT_BYTES
from raftd.state_machine.kv.intervals import HIDDEN

SMALL_WRITE_BYTES = 8 << 10
"""The most bytes of keys and values in a write that may use the reserve."""
MAX_COST_PER_BYTE = 40 * COPIES
"""No command costs more than its encoded size times this. The worst case is a transaction with
many very short keys."""
_INDEX_ROW_BYTES = 30
"""The size of a row in an index, without its key."""
_INLINE_KEY_BYTES = 450
"""SQLite gives a longer key a page of its own in each index."""


class Tier(IntEnum):
    """The kinds of puts. Each may use more of the reserve than the previous one."""

    PUT = 0
    UPDATE = 1
    """A small put that replaces a key, if it does not fit as an ordinary one (updates.py)."""
    LEASED = 2
    LOCK = 3


class Demand(NamedTuple):
    tier: Tier
    cost_bytes: int
    unleased: tuple[Put | Assign, ...] = ()
    """The puts without a lease, if the write is small. It is an update if all their keys exist."""


def demand_of(payload: bytes) -> Demand | None:
    """Return the demand of a COMMAND entry, or None if it puts no key outside raftd/.

    Both branches of a transaction count, because the state that decides between them does not exist
    yet."""
    try:
        command = commands.decode_command(state_machine.decode_command(payload).body)
    except (ValueError, RecursionError):
        return None  # it is not a command of the key-value store
    puts = [put for put in _puts_in(commands.unwrapped(command)) if not put.key.startswith(HIDDEN)]
    if not puts:
        return None
    cost_bytes = sum(map(cost_of, puts))
    if sum(len(put.key) + len(put.value) for put in puts) > SMALL_WRITE_BYTES:
        return Demand(Tier.PUT, cost_bytes)
    unleased = tuple(put for put in puts if not put.lease)
    return Demand(min(map(_tier_of, puts)), cost_bytes, unleased)


def _puts_in(command: BaseCommand) -> Iterator[Put | Assign]:
    if isinstance(command, Put | Assign):
        yield command
    elif isinstance(command, Txn | Transaction):
        for operation in (*command.then, *command.otherwise):
            yield from _puts_in(operation)


def cost_of(put: Put | Assign) -> int:
    """Return the most room that a put takes. The tables' pages may be only half full."""
    event_bytes = EVENT_BYTES + len(put.key) + len(put.value)
    event_bytes += min(event_bytes, PAGE_BYTES)
    index_bytes = 2 * (_INDEX_ROW_BYTES + len(put.key))
    if len(put.key) > _INLINE_KEY_BYTES:
        index_bytes = len(put.key) + PAGE_BYTES + _INLINE_KEY_BYTES
    indexes = 2 if put.lease else 1
    return COPIES * (event_bytes + indexes * index_bytes)


def _tier_of(put: Put | Assign) -> Tier:
    if not put.lease:
        return Tier.PUT
    is_claim = put.key.endswith(b"/%x" % put.lease)  # see raftd.state_machine.kv.locks
    return Tier.LOCK if is_claim else Tier.LEASED
