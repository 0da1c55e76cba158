"""`RecordedEvent`: one observation of a node. io.raftd.Node.varlink lists kinds and fields."""

from __future__ import annotations

import msgspec

MAX_EVENTS = 1024
"""The number of events that a node keeps. An election produces three."""


class RecordedEvent(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    kind: str
    time_ms: int
    term: int
    leader: str = ""
    previous: str = ""
    previous_term: int = 0
    reason: str = ""
    text: str = ""
    silent: tuple[str, ...] = ()
    duration_ms: int = 0
    paused_ms: int = 0
    boot: str = ""


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """The events of one member, oldest first, or why they are `missing`."""

    node: str
    events: tuple[RecordedEvent, ...]
    missing: str = ""
