"""Retry policies: `retry_delay` for single calls, and `outage_delay` for watches and lock waits.

The daemon can restart while programs use it. A call is therefore retried until its deadline if it
is read-only or was certainly not executed. A client that has never reached the daemon fails
immediately, because it probably has the wrong socket path.
"""

from __future__ import annotations

from raftd.client.deadline import Deadline
from raftd.client.errors import NoAnswer, NoDaemon, TimedOut
from raftd.client.refusals import OUTCOME_HINT
from raftd.errors import Busy, NoQuorum, OutcomeUnknown

RETRY_DELAY_S = 0.05
MAX_DELAY_S = 0.5
OUTAGE_ERRORS = (NoDaemon, TimedOut, NoQuorum, OutcomeUnknown, Busy)


def retry_delay(
    error: NoAnswer, deadline: Deadline, *, changes: bool, has_connected: bool
) -> float:
    """Return the seconds to wait before the next attempt, or raise if the call must not be retried.

    `changes` is true if the call can modify the store. `has_connected` is true if the client has
    reached the daemon before.
    """
    if error.sent and changes:
        raise OutcomeUnknown(f"{error}; {OUTCOME_HINT}") from error
    if not has_connected or not isinstance(error, NoDaemon) or deadline.is_within(RETRY_DELAY_S):
        raise error
    return RETRY_DELAY_S


def outage_delay(previous_s: float, deadline: Deadline) -> float:
    """Return the next delay of an exponential back-off. Raises TimedOut after the deadline."""
    return deadline.limit(min(2 * previous_s + RETRY_DELAY_S, MAX_DELAY_S))
