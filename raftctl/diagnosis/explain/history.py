"""Reads the history of the keys under raftd/. All reads are stale, so they need no quorum."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import event_pages


class KeyChange(NamedTuple):
    """A write or a deletion of a key whose value is text."""

    revision: int
    time_ms: int
    node: str
    """The node that received the change. It is empty for a restore or a recovery."""
    key: str
    text: str
    """The new value. It is empty for a deletion."""
    is_deletion: bool
    lease: int | None
    """The lease of the key, or for a deletion, the lease whose end caused it."""
    uid: int | None = None
    """The user who made the change."""


def history(connection: NodeConnection, key: str, *, prefix: bool) -> Iterator[KeyChange]:
    """Yield the changes of a key or a prefix, newest first. Raises Failure."""
    for page in event_pages(connection, key, prefix=prefix, stale=True):
        for event in page:
            yield KeyChange(
                revision=event.revision,
                time_ms=event.time_ms or 0,
                node=event.node or "",
                key=event.key,
                text=(event.value or b"").decode(errors="replace"),
                is_deletion=event.value is None,
                lease=event.lease,
                uid=event.uid,
            )
