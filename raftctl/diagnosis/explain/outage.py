"""`Outage`: one interval in which a set was out of service, and what is known about its length."""

from __future__ import annotations

from typing import Any, NamedTuple

from raftd.ha.base.formats import duration, moment
from raftd.quantities import duration_rounded_up

# The causes of outages that began before anything was recorded.
CHECK = "check"
SILENT = "silent"
SUSPENDED = "suspended"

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
    """CHECK if the health check failed, SILENT if the lease of `previous` expired, or SUSPENDED if
    `previous` withdrew the set's addresses and then resumed its lease."""
    is_left_over: bool = False
    """`previous` has rebooted or has a new agent, but its former lease still has the lock."""
    unconfirmed: frozenset[str] = frozenset()
    """The nodes that were starting or running the set meanwhile, without a passing health check."""
    stopped_by: str | None = None
    """Who has run `raftctl units stop`, if that request was in force during the outage."""

    def as_json(self, now_ms: int | None) -> dict[str, Any]:
        fields = self._asdict()
        del fields["is_left_over"], fields["unconfirmed"]
        fields["duration_ms"] = self._until(now_ms) - self.start_ms
        return fields

    def in_words(self, now_ms: int | None) -> str:
        if self.end_ms is not None:
            end = f"until {moment(self.end_ms)}"
        elif now_ms is None:
            end = "(this node may have missed the end)"
        else:
            end = "(ongoing)"
        when = f"from {self._start_in_words()} {end}, for {self.length(now_ms)}"
        if self.code == SILENT:
            when += f": {self.previous} {LEASE_EXPIRED}"
        elif self.code == SUSPENDED:
            when += f": {self.previous} could not renew its lease in time, but kept the lock"
        elif self.code == CHECK:
            when += f": the check failed on {self.previous}"
        elif self.earliest_ms is None:
            when += f": it may have begun much earlier on {self.previous}"
        if self.stopped_by:
            when += f"; {self.stopped_by} kept it stopped with `raftctl units stop`"
        return f"{when} ({self.caveat})" if self.caveat else when

    def _start_in_words(self) -> str:
        latest = moment(self.latest_ms)
        if self.earliest_ms is None:
            return f"an unknown time before {latest}" if self.end_ms is None else "an unknown time"
        earliest = moment(self.earliest_ms)
        return latest if earliest == latest else f"{earliest} at the earliest"

    @property
    def caveat(self) -> str | None:
        """A note for an outage that depends on the health check, which may itself be wrong."""
        nodes = set(self.unconfirmed)
        if self.code == CHECK:
            nodes.add(self.previous)
        if not nodes:
            return None
        names = ", ".join(sorted(nodes))
        return f"time without a passing check on {names} counts, even if clients were served"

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
        return f"at least {silence}, unless {self.previous} kept serving while out of contact"

    def _until(self, now_ms: int | None) -> int:
        if self.end_ms is not None:
            return self.end_ms
        return max(self.latest_ms, now_ms or 0)
