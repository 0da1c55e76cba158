"""`may_start`: decides whether a round starts while earlier ones are still in flight.

A round is a message for all the reads or writes that have gathered. With one round at a time, a
second client waits for the first one's round trip. But each round costs CPU time, so many clients
are served faster by a few large rounds, unless the network is slow.
"""

from __future__ import annotations

MAX_ROUNDS = 4
SMALL_BATCH = 16
"""Up to this many waiting reads or writes, rounds always overlap."""
MAX_DELAY = 0.003
"""Seconds. After a round of this age, the next one starts in any case."""


def may_start(rounds: int, waiting: int, age: float) -> bool:
    """Return whether another round may start while `rounds` are in flight, the newest for `age`
    seconds. `waiting` is the number of waiting calls, including those in these rounds."""
    return rounds < MAX_ROUNDS and (waiting <= SMALL_BATCH or age >= MAX_DELAY)
