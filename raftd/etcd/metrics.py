"""Serves /metrics with those etcd series that mean the same in raftd, so existing alerts work.

It contacts no other node and reads no file, so it still responds when the node is unhealthy.
raftd's own series are on the metrics port.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import accumulate

from raftd.etcd.call import Call
from raftd.etcd.messages import Message
from raftd.http.exchange import Headers

_TEXT: Headers = ((b"content-type", b"text/plain; version=0.0.4; charset=utf-8"),)
_FSYNC = "etcd_disk_wal_fsync_duration_seconds"
_MIN_BOUND, _MAX_BOUND = 0.001, 8.192
"""The range of etcd's buckets. Aggregating over etcd and raftd servers requires equal buckets."""


def page(call: Call, _: Message) -> None:
    lines = [*_values(call), *_fsyncs(call)]
    call.exchange.respond(200, _TEXT, "".join(f"{line}\n" for line in lines).encode())


def _head(name: str, kind: str, meaning: str) -> tuple[str, str]:
    return f"# HELP {name} {meaning}", f"# TYPE {name} {kind}"


def _values(call: Call) -> Iterator[str]:
    endpoints = call.api.endpoints
    report = endpoints.report(caller=call.caller)
    has_leader = endpoints.leader is not None and report.role != "removed"
    size = report.disk_used_bytes
    changes = "server_leader_changes_seen_total"
    for series, value, meaning in (
        ("server_has_leader", has_leader, "Whether this node is in contact with a leader."),
        ("server_is_leader", report.role == "leader", "Whether this node is the leader."),
        ("server_is_learner", report.role == "learner", "Whether this node is a learner."),
        (changes, endpoints.leader_changes, "Number of leader changes seen by this node."),
        ("server_proposals_committed_total", report.commit_index, "Last committed log index."),
        ("server_proposals_applied_total", report.applied_index, "Last applied log index."),
        (f'server_id{{server_id="{endpoints.id:x}"}}', 1, "The member's ID."),
        (f'server_version{{server_version="{call.port.version}"}}', 1, "Reported etcd version."),
        ("mvcc_db_total_size_in_bytes", size, "Disk space used by this node, as in Status."),
        (
            "mvcc_db_total_size_in_use_in_bytes",
            size,
            "Equals the total size; Defragment is a no-op.",
        ),
    ):
        name = f"etcd_{series.partition('{')[0]}"
        yield from _head(name, "counter" if series == changes else "gauge", meaning)
        yield f"etcd_{series} {int(value)}"


def _fsyncs(call: Call) -> Iterator[str]:
    bounds, counts, seconds = call.api.endpoints.fsyncs
    yield from _head(_FSYNC, "histogram", "Time to write and sync one batch of the log.")
    for bound, count in zip(bounds, accumulate(counts), strict=False):
        if _MIN_BOUND <= bound <= _MAX_BOUND:
            yield f'{_FSYNC}_bucket{{le="{bound}"}} {count}'
    yield f'{_FSYNC}_bucket{{le="+Inf"}} {sum(counts)}'
    yield f"{_FSYNC}_sum {seconds}"
    yield f"{_FSYNC}_count {sum(counts)}"
