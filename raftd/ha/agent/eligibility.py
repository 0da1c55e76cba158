"""`Eligibility`: the set's recent failures on this host, which decide whether the host is eligible.

After a failure, the host backs off: it does not start the set for a time that doubles with each
failure. If the set never came up, or fails repeatedly, the host is also marked as *broken*. Only a
start can show that it was repaired, and a start would interrupt the set where it works. A broken
host therefore *offers* itself as a standby only while the holder is unhealthy, and only after a
delay that also doubles with each failure.
"""

from __future__ import annotations

import json
from dataclasses import astuple, dataclass

from raftd.workloads.services import fields
from raftd.workloads.status import Status

MAX_RETRY_DELAY_S = 60.0
FIRST_OFFER_DELAY_S, MAX_OFFER_DELAY_S = 10.0, 300.0
SHORT_RUN_S = 10.0
"""After a run shorter than this, two consecutive failures mark the host as broken, not three."""
STABLE_RUN_S = 300.0
"""If the set has run for this long, earlier failures are forgotten."""
_JSON_NAMES = ("failure", "count", "rest_s", "rests_until", "is_broken", "offers_at", "is_offered")
"""The names under which all releases pass the fields of `Eligibility`, in the same order."""


@dataclass
class Eligibility:
    failure: str = ""
    """The description of the last failure. It becomes part of the host's status in the store."""
    count: int = 0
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

    def status(self, now: float) -> str:
        """Return the status to publish in the queue."""
        if now < self.retry_at:
            return self.failure
        if self.is_broken and not self.is_offered:
            return f"{Status.BROKEN}{self.failure}"
        return Status.WAITS

    def has_failed(self, now: float) -> bool:
        return self.is_broken or now < self.retry_at

    def reset_backoff(self) -> None:
        """Let the next failure count as the first one."""
        self.retry_delay_s, self.count = 0.0, 0

    def back_off(self, failure: str, now: float) -> None:
        """Record a failure that does not count against the host."""
        self.failure = self.failure if self.is_broken else failure
        self.retry_delay_s = min(max(1.0, self.retry_delay_s * 2), MAX_RETRY_DELAY_S)
        self.retry_at = now + self.retry_delay_s

    def fail(self, failure: str, up_since: float | None, now: float, *, breaks: bool) -> None:
        """Record a failure that counts against the host.

        `up_since` is None if the set never came up. `breaks` marks the host as broken even after a
        first failure."""
        if up_since is not None and now >= up_since + STABLE_RUN_S:
            self.reset_backoff()
        self.count += 1
        self.failure = failure
        self.back_off(failure, now)
        is_repeated = up_since is None or self.count >= (2 if now < up_since + SHORT_RUN_S else 3)
        self.is_broken = breaks or is_repeated
        offer_delay_s = FIRST_OFFER_DELAY_S * 2 ** min(self.count - 1, 10)
        self.offers_at = now + min(offer_delay_s, MAX_OFFER_DELAY_S)


def encode(eligibility: Eligibility) -> str:
    """Return the text in which an agent passes its failures to its successor in a reload."""
    return json.dumps(dict(zip(_JSON_NAMES, astuple(eligibility), strict=True)))


def decode(text: str) -> Eligibility:
    defaults = json.loads(encode(Eligibility()))
    return Eligibility(*(defaults | fields(defaults, text)).values())
