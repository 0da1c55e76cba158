"""Queues for queries that need a thread. The `Reader` of a query selects its `Lane`.

A lane has one queue for each `Cost`, and each queue has threads of its own. No query therefore
waits behind one of another lane or cost. Within a queue, users take turns, and then the processes
of each user.
"""

from __future__ import annotations

import math
from enum import IntEnum
from typing import NamedTuple

from raftd.scheduler.future import Recipient
from raftd.scheduler.turns import Owner


class Lane(IntEnum):
    NODE = 0
    """Keep-alives, expiry, trimming, and the daemon's other internal work."""
    CHANGES = 1
    """New changes for all watchers, and the queues of locks."""
    WATCHERS = 2
    """Watchers that catch up."""
    CLIENTS = 3


THREADS = {Lane.NODE: 1, Lane.CHANGES: 2, Lane.WATCHERS: 1, Lane.CLIENTS: 2}
"""For each queue. With two, one slow query delays no other. More would slow the event loop."""


class Reader(NamedTuple):
    lane: Lane
    owner: Owner = Owner(0, 0)


class Floor(NamedTuple):
    """The conditions for a stale read. It waits until `revision` is applied or the time `until` is
    reached, and then until its `recipient` has room."""

    revision: int
    until: float = math.inf
    recipient: Recipient | None = None


NODE = Reader(Lane.NODE)
CLIENT = Reader(Lane.CLIENTS)
