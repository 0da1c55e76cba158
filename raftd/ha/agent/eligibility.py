"""`Eligibility`: the set's recent failures on this host, which decide whether the host is eligible.

After a failure, the host backs off: it does not start the set for a time that doubles with each
failure. If the set never came up, or fails repeatedly, the host is also marked as *broken*. Only a
start can show that it was repaired, and a start would interrupt the set where it works. A broken
host therefore *offers* itself as a standby only while the holder is unhealthy, and only after a
delay that also doubles with each failure.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import NamedTuple

from raftd.workloads import stored_json
from raftd.workloads.status import VETOED, QueueStatus

MAX_RETRY_DELAY_S = 60.0
FIRST_OFFER_DELAY_S = 10.0
MAX_OFFER_DELAY_S = 300.0
SHORT_RUN_S = 10.0
"""After a run shorter than this, two consecutive failures mark the host as broken, not three."""
STABLE_RUN_S = 300.0
"""If the set has run for this long, earlier failures are forgotten."""


class Eligibility(NamedTuple):
    """An immutable value. Each `after_` method returns the value that follows an event."""

    failure: str = ""
    """The description of the last failure. It becomes part of the host's status in the store."""
    failures: int = 0
    """The number of failures in a row."""
    retry_delay_s: float = 0.0
    """The length of the last back-off, which the next failure doubles."""
    retry_at: float = 0.0
    """The host does not start the set before this time."""
    is_broken: bool = False
    offers_at: float = 0.0
    """A broken host does not offer itself before this time."""
    is_offered: bool = False
    """The host appears as a working standby although it is broken."""

    def status(self, now: float, blockers: Sequence[str], veto: str = "") -> str:
        """Return the status to publish in the queue."""
        if veto:
            return f"{QueueStatus.CANNOT_START}{VETOED}{veto}"
        if self.is_backing_off(now):
            return self.failure
        if blockers:
            return f"{QueueStatus.CANNOT_START}{blockers[0]}"
        if self.is_broken and not self.is_offered:
            return f"{QueueStatus.BROKEN}{self.failure}"
        return QueueStatus.WAITS

    def is_backing_off(self, now: float) -> bool:
        return now < self.retry_at

    def after_run(self, run_s: float | None, min_s: float = SHORT_RUN_S) -> Eligibility:
        """After a run of at least `min_s`, let the next failure count as the first one."""
        if run_s is None or run_s < min_s:
            return self
        return self._replace(retry_delay_s=0.0, failures=0)

    def after_external_fault(self, failure: str, now: float) -> Eligibility:
        """Back off after a failure that does not count against the host."""
        if self.is_broken:  # the status keeps the failure that has marked the host as broken
            failure = self.failure
        delay_s = min(max(1.0, self.retry_delay_s * 2), MAX_RETRY_DELAY_S)
        return self._replace(failure=failure, retry_delay_s=delay_s, retry_at=now + delay_s)

    def after_failure(
        self, failure: str, run_s: float | None, now: float, *, is_crash_loop: bool
    ) -> Eligibility:
        """Back off, and count the failure. `run_s` is None if the set never came up."""
        before = self.after_run(run_s, STABLE_RUN_S)
        failures = before.failures + 1
        if is_crash_loop or run_s is None:
            tolerated_failures = 0
        elif run_s < SHORT_RUN_S:
            tolerated_failures = 1
        else:
            tolerated_failures = 2
        doublings = min(before.failures, 10)
        offer_delay_s = min(FIRST_OFFER_DELAY_S * 2**doublings, MAX_OFFER_DELAY_S)
        backing_off = before.after_external_fault(failure, now)
        return backing_off._replace(
            failure=failure,
            failures=failures,
            is_broken=failures > tolerated_failures,
            offers_at=now + offer_delay_s,
        )


class _Stored(NamedTuple):
    """The fields of `Eligibility`, in the same order, under the names that a reload passes."""

    failure: str
    count: int  # type: ignore[assignment]  # This hides a method of tuples.
    rest_s: float
    rests_until: float
    is_broken: bool
    offers_at: float
    is_offered: bool


def encode(eligibility: Eligibility) -> str:
    """Return the text in which an agent passes its failures to its successor in a reload."""
    return json.dumps(_Stored(*eligibility)._asdict())


def decode(text: str) -> Eligibility:
    """Parse the result of `encode`. Missing and invalid fields get their defaults."""
    defaults = _Stored(*Eligibility())
    return Eligibility(*stored_json.decode(defaults, text))
