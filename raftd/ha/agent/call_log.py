"""`CallLog`: logs the agent's failed calls to its node, most of which the agent simply retries."""

from __future__ import annotations

import math

from raftd.errors import CallFailed, Invalid, LeaseLost
from raftd.ha.base.text import clean
from raftd.ha.local.host import Host

WARNING_S = 5.0
"""An outage is logged when it has lasted this long."""
RECOVERY_S = 3.0
"""An outage is over when no call has failed for this long."""


class CallLog:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._reset()

    def _reset(self) -> None:
        self.is_failing = False
        """An outage has begun, although it may not have been logged yet."""
        self._has_warned = False
        self._lacks_quorum = False
        """The last call that needed a quorum has failed."""
        self._warn_at = math.inf
        self._recover_at = math.inf

    def record(self, call: str, needs_quorum: bool, error: CallFailed | None) -> None:
        """Record the result of a call, and log the beginning and the end of a lasting outage."""
        now = self._host.now()
        if error is not None:
            self._host.debug(f"the call {call} failed: {error}")
        if isinstance(error, Invalid | LeaseLost):  # these are responses of a working node
            return
        if needs_quorum:
            self._lacks_quorum = error is not None
        if error is None:
            self._record_success(now)
        else:
            self._record_failure(call, error, now)

    def _record_failure(self, call: str, error: CallFailed, now: float) -> None:
        self.is_failing = True
        self._recover_at = now + RECOVERY_S
        self._warn_at = min(self._warn_at, now + WARNING_S)
        if now >= self._warn_at and not self._has_warned:
            self._has_warned = True
            self._host.log(clean(f"<4>calls to the node keep failing: {call}: {error}"))

    def _record_success(self, now: float) -> None:
        if now < self._recover_at:
            return
        if self._has_warned:
            # Local reads succeed without a quorum, so they do not show that the quorum is back.
            if self._lacks_quorum:
                return
            self._host.log("<5>calls to the node work again")
        self._reset()
