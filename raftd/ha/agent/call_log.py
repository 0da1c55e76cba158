"""`CallLog`: logs the agent's failed calls to its node, most of which the agent simply retries."""

from __future__ import annotations

import math

from raftd.errors import CallFailed, Invalid, LeaseLost
from raftd.ha.base.text import clean
from raftd.ha.local.host import Host

WARNING_S, RECOVERY_S = 5.0, 3.0
"""An outage is logged after WARNING_S. It is over when no call has failed for RECOVERY_S."""


class CallLog:
    def __init__(self, host: Host) -> None:
        self._host = host
        self.is_failing = self._has_warned = self._lacks_quorum = False
        self._warn_at = self._recover_at = math.inf

    def record(self, call: str, needs_quorum: bool, error: CallFailed | None) -> None:
        """Record the result of a call. A local read is no evidence that the quorum is back."""
        now = self._host.now()
        if error is not None:
            self._host.debug(f"the call {call} failed: {error}")
        if isinstance(error, Invalid | LeaseLost):  # these are responses of a working node
            return
        if needs_quorum:
            self._lacks_quorum = error is not None
        if error is not None:
            self.is_failing, self._recover_at = True, now + RECOVERY_S
            self._warn_at = min(self._warn_at, now + WARNING_S)
            if now >= self._warn_at and not self._has_warned:
                self._has_warned = True
                self._host.log(clean(f"<4>calls to the node keep failing: {call}: {error}"))
        elif now >= self._recover_at and not (self._has_warned and self._lacks_quorum):
            if self._has_warned:
                self._host.log("<5>calls to the node work again")
            self.is_failing = self._has_warned = self._lacks_quorum = False
            self._warn_at = self._recover_at = math.inf
