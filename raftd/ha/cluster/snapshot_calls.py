"""Typed requests about the node's snapshots, without I/O: each function builds a `Call`.

raftd/varlink/interfaces/io.raftd.Snapshots.varlink describes the methods and their replies.
"""

from __future__ import annotations

import msgspec

from raftd.client.call import Call
from raftd.client.protocol import SNAPSHOTS
from raftd.ha.cluster.node_calls import field_as, reply_as
from raftd.reports import SnapshotInfo


class Taken(msgspec.Struct, frozen=True):
    """A new snapshot. `stale_reason` is set if it may lack acknowledged writes."""

    snapshot: SnapshotInfo
    stale_reason: str | None


class Piece(msgspec.Struct, frozen=True):
    """One reply to `fetch`. The first one has `snapshot`, and all later ones have `data`."""

    snapshot: SnapshotInfo | None = None
    data: bytes | None = None


def take(wait_s: float) -> Call[Taken]:
    """Build the call that takes a snapshot, after the node has tried for `wait_s` to catch up."""
    parameters = {"timeout_ms": max(1, int(wait_s * 1000))}
    return Call(f"{SNAPSHOTS}.Take", parameters, reply_as(Taken), changes=True, adds_timeout=False)


def stored() -> Call[list[SnapshotInfo]]:
    return Call(
        f"{SNAPSHOTS}.List", {}, field_as("snapshots", list[SnapshotInfo]), adds_timeout=False
    )


def fetch(at: int | None) -> Call[Piece]:
    """Build the stream that sends the newest snapshot, or the state after the entry `at`."""
    parameters = {} if at is None else {"at": at}
    return Call(f"{SNAPSHOTS}.Fetch", parameters, reply_as(Piece), adds_timeout=False)
