"""The names that describe a node's events."""

from raftd.node.events.file import MAX_EVENTS
from raftd.reports import RecordedEvent

__all__ = ["MAX_EVENTS", "RecordedEvent"]
