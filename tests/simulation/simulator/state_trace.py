"""The state trace of a whole simulated cluster, in the order in which things happen."""

from __future__ import annotations

from collections.abc import Callable

from raftd.state_trace.events import LastEvents, TraceEvent, line

EPOCH = 1_000_000_000
"""Seconds: all times have the same number of digits."""


class StateTrace:
    """`lines` grows. One for a World: it sets `now`, whose time counts."""

    now: Callable[[], float]

    def __init__(self) -> None:
        self.lines: list[bytes] = []
        self._time = 0
        self._past: dict[str, LastEvents] = {}

    def write(self, event: TraceEvent) -> None:
        self._time = max(self._time + 1, int((EPOCH + self.now()) * 1e9))
        self.lines.append(line(event, self._time))
        last_events = self._past.get(event.nid) or LastEvents(event, event)
        self._past[event.nid] = last_events.and_then(event)

    def last_events(self, node: str) -> LastEvents | None:
        return self._past.get(node)
