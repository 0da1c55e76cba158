"""`Evidence`: what leaders have found out about leases that are no longer being renewed.

A restarted voter assumes that it has just renewed every lease. If each majority needs a voter that
keeps crashing, the voters' ages therefore never become overdue. Two other measures survive crashes,
because the leader sends them to all voters, which keep counting and report them to any leader:

* The **silence** of an open lease is the time for which leaders have been asking a majority without
  hearing of a renewal. It is an estimate, and only decides when the lease is closed.
* The **final age** of a closed lease is an age that a whole majority has reported while refusing
  the lease. Those voters never renew it again, even after a restart, so that age can only grow.
"""

from __future__ import annotations

import math
from collections.abc import Container, Sequence

from raftd.wire.client_messages import SessionsRequest, SessionsResponse

MAX_GAP = 6.0
"""The most seconds without a majority's responses that count as silence. This covers a restart and
an election. A longer gap may be a partition, behind which the holder has kept renewing."""


class Evidence:
    """One voter's copy of the silences and final ages."""

    def __init__(self) -> None:
        self.silences: dict[int, tuple[int, float]] = {}
        """The silence of each lease in milliseconds, and when a leader reported it."""
        self._final: dict[int, float] = {}
        """When the final age of each lease was zero."""

    def record(self, request: SessionsRequest, now: float) -> None:
        for id_, silence_ms in request.silences_ms:
            if silence_ms:
                self.silences[id_] = silence_ms, now
            else:
                self.silences.pop(id_, None)
        for id_, age_ms in request.final_ages_ms:
            self._final[id_] = min(self._final.get(id_, math.inf), now - age_ms / 1000)

    def keep_only(self, ids: Container[int]) -> None:
        self.silences = {id_: each for id_, each in self.silences.items() if id_ in ids}
        self._final = {id_: each for id_, each in self._final.items() if id_ in ids}

    def silence_ms(self, id_: int, now: float) -> int:
        silence_ms, then = self.silences.get(id_, (0, now))
        return silence_ms + (int((now - then) * 1000) if now - then <= MAX_GAP else 0)

    def final_age_ms(self, id_: int, now: float) -> int | None:
        return math.floor((now - self._final[id_]) * 1000) if id_ in self._final else None


def silence_in(responses: Sequence[SessionsResponse], position: int, late_ms: float) -> int:
    """Return the silence of a lease in milliseconds, given a majority's responses to "ask". It is
    0 if one of these voters has renewed the lease within `late_ms`."""
    heard = watched = math.inf
    remembered = 0
    for each in responses:
        if (age_ms := each.heard_ms[position]) is None:
            watched = min(watched, each.uptime_ms)
        else:
            heard = min(heard, age_ms)
        remembered = max(remembered, each.silences_ms[position])
    return 0 if heard < late_ms else int(min(heard, max(watched, remembered)))
