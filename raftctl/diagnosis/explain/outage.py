"""`Outage`: one interval in which a set was out of service, and what is known about its length."""

from __future__ import annotations

from typing import Any, NamedTuple

from raftd.ha.base.formats import duration, moment
from raftd.quantities import duration_rounded_up

# The causes of outages that began before anything was recorded.
CHECK = "check"
SILENT = "silent"

LEASE_EXPIRED = "stopped responding or lost its quorum, and its lease expired"


class Outage(NamedTuple):
    """An interval from when the set stopped on `previous` until it resumed on `node`.

    `end_ms` and `node` are None if no end is recorded. In all methods, `now_ms` is None if the
    local node may have missed the end."""

    previous: str
    start_ms: int
    """This equals `latest_ms`, unless the outage is counted from the last passing probe, or from a
    time at which the holder had lost contact with the cluster."""
    latest_ms: int
    """The set was certainly out of service from this time on."""
    earliest_ms: int | None = None
    """When the holder's agent last saw the set in service, if the agent has reported that."""
    end_ms: int | None = None
    node: str | None = None
    code: str | None = None
    """CHECK if the health check failed, or SILENT if the lease of `previous` expired."""

    def as_json(self, now_ms: int | None) -> dict[str, Any]:
        fields = self._asdict()
        fields["duration_ms"] = self._until(now_ms) - self.start_ms
        return fields

    def in_words(self, now_ms: int | None) -> str:
        if self.end_ms is not None:
            end = f"until {moment(self.end_ms)}"
        elif now_ms is None:
            end = "(this node may have missed the end)"
        else:
            end = "(ongoing)"
        when = f"from {moment(self.start_ms)} {end}, for {self.length(now_ms)}"
        if self.code == SILENT:
            return f"{when}: {self.previous} {LEASE_EXPIRED}"
        if self.code == CHECK:
            start = "counted from the last passing probe"
            if self.earliest_ms is None:
                start = "it began earlier"
            return f"{when}: the check failed on {self.previous} ({start})"
        if self.earliest_ms is None:
            return f"{when}: it may have begun much earlier, as {self.previous} did not record when"
        return when

    def length(self, now_ms: int | None) -> str:
        """Describe the duration as one value, a range or a lower bound."""
        if self.end_ms is None and now_ms is None:
            return "an unknown time"
        until_ms = self._until(now_ms)
        least = duration(until_ms - self.latest_ms)
        if self.earliest_ms is not None:
            most = duration_rounded_up(until_ms - self.earliest_ms)
            return least if least == most else f"{least} to {most}"
        silence = duration(until_ms - self.start_ms)
        if silence == least:
            return f"at least {least}"
        return f"at least {silence} if clients lost {self.previous} too, otherwise at least {least}"

    def _until(self, now_ms: int | None) -> int:
        if self.end_ms is not None:
            return self.end_ms
        return max(self.latest_ms, now_ms or 0)
