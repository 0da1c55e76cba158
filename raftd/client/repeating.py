"""`pause_after`: the retry policy for calls that got no reply.

The daemon can restart while programs use it. A call is therefore retried until its deadline if it
is read-only or was certainly not executed. A client that has never reached the daemon fails
immediately, because it probably has the wrong socket path.
"""

from __future__ import annotations

from raftd.client.deadline import Deadline
from raftd.client.errors import NoAnswer, NoDaemon
from raftd.client.refusals import LOOK
from raftd.errors import OutcomeUnknown

PAUSE_S = 0.05


def pause_after(
    error: NoAnswer, deadline: Deadline, *, changes: bool, has_connected: bool
) -> float:
    """Return the seconds to wait before the next attempt, or raise if the call must not be retried.

    `changes` is true if the call can modify the store. `has_connected` is true if the client has
    reached the daemon before.
    """
    if error.sent and changes:
        raise OutcomeUnknown(f"{error}; {LOOK}") from error
    if not has_connected or not isinstance(error, NoDaemon) or deadline.is_within(PAUSE_S):
        raise error
    return PAUSE_S
