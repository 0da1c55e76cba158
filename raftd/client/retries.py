"""`retry_delay`: the retry policy for calls that got no reply.

The daemon can restart while programs use it. A call is therefore retried until its deadline if it
is read-only or was certainly not executed. A client that has never reached the daemon fails
immediately, because it probably has the wrong socket path.
"""

from __future__ import annotations

from raftd.client.deadline import Deadline
from raftd.client.errors import NoAnswer, NoDaemon
from raftd.client.refusals import OUTCOME_HINT
from raftd.errors import OutcomeUnknown

RETRY_DELAY_S = 0.05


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
