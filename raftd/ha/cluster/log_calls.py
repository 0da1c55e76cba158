"""Typed requests about the node's log, without I/O: each function builds a `Call`.

raftd/varlink/interfaces/io.raftd.Node.varlink describes the methods and their replies.
"""

from __future__ import annotations

import msgspec

from raftd.client.call import Call
from raftd.client.protocol import NODE
from raftd.ha.cluster.node_calls import field_as, reply_as
from raftd.reports import LogEntry, LogInfo, VerificationReport


class FullEntry(msgspec.Struct, frozen=True):
    """A log entry with its payload."""

    entry: LogEntry
    payload: bytes


class VerificationProgress(msgspec.Struct, frozen=True):
    """One reply to `verify`. Only the last one has `verification`."""

    done_bytes: int
    total_bytes: int
    verification: VerificationReport | None = None


def info() -> Call[LogInfo]:
    return Call(f"{NODE}.GetLogInfo", {}, field_as("info", LogInfo), adds_timeout=False)


def entry(index: int) -> Call[FullEntry]:
    return Call(f"{NODE}.GetLogEntry", {"index": index}, reply_as(FullEntry), adds_timeout=False)


def entries(first: int, last: int) -> Call[list[LogEntry]]:
    parameters = {"first": first, "count": last - first + 1}
    return Call(
        f"{NODE}.ReadLog", parameters, field_as("entries", list[LogEntry]), adds_timeout=False
    )


def follow(first: int) -> Call[list[LogEntry]]:
    """Build the stream of the entries from `first` on. It repeats an entry whose state changes."""
    parameters = {"follow": True, "first": first}
    return Call(
        f"{NODE}.ReadLog", parameters, field_as("entries", list[LogEntry]), adds_timeout=False
    )


def verify() -> Call[VerificationProgress]:
    """Build the stream that verifies the checksums of the log and the snapshot."""
    return Call(f"{NODE}.VerifyLog", {}, reply_as(VerificationProgress), adds_timeout=False)
