"""The names and help texts of all metrics, without the prefix raftd_. `Samples` collects values.

A released metric keeps its name, labels and meaning. No label contains a key or value of the store.
"""

from __future__ import annotations

from itertools import accumulate

from raftd.node.timings import BOUNDS, Histogram
from raftd.reports import Metric, Sample

HELP = {
    "info": "Always 1. The version label has the raftd version.",
    "time_seconds": "Unix time at which these metrics were collected.",
    "uptime_seconds": "Time since the node started.",
    "role": "1 for the role of this node, 0 for the others.",
    "term": "The current term.",
    "ready": "Whether this node can serve a linearizable read.",
    "drained": "Whether this node is drained.",
    "feature_level": "The feature level that the cluster uses.",
    "elections_total": "Number of leader changes that this node has seen, by reason.",
    "writable": "Whether this node can reach a leader that has a quorum.",
    "voters": "Number of voting members.",
    "failures_tolerated": "Number of additional voter failures that the cluster can tolerate.",
    "member_up": "Whether the member responds to this node.",
    "member_lag_entries": "Number of the leader's log entries that the member has not saved.",
    "commit_index": "Index of the last entry that this node knows to be committed.",
    "applied_index": "Index of the last entry that this node has applied.",
    "snapshot_index": "Index of the last entry in the newest snapshot.",
    "commit_duration_seconds": "Time from the arrival of a write at this node to its result.",
    "fsync_duration_seconds": "Time to write and sync one batch of the log.",
    "event_loop_delay_seconds": "How late the heartbeat and election timers fire.",
    "requests_total": "Number of completed client requests, by protocol and result.",
    "watchers": "Number of watches that this node serves.",
    "leases": "Number of leases in the cluster, including sessions.",
    "data_bytes": "Size of the log, the snapshots and the state on disk.",
    "disk_free_bytes": "Available space in the file system of the data directory.",
    "process_cpu_seconds_total": "User and system CPU time.",
    "process_resident_memory_bytes": "Resident memory.",
    "units": "Number of elected services.",
    "unit_running": "Whether the service is running on any host.",
    "unit_stopped": "Whether an administrator has stopped the service on all hosts.",
    "unit_holder": "1 for the member that holds the lock of the service.",
    "unit_standbys": "Number of standby hosts on which the service has not failed.",
    "unit_failover_timestamp_seconds": "Unix time of the last move, or 0 if it was planned.",
    "replica_current": "Whether the member's copy of the replicated disk is known to be current.",
    "replica_resync_ratio": "Progress of the running resync to the member's copy, from 0 to 1.",
    "jobs": "Number of jobs that have run at least once.",
    "job_last_start_timestamp_seconds": "Unix time at which the last run of the job started.",
    "job_period_seconds": "How often the job should run.",
    "job_overdue_after_seconds": "How long after its last start the job is overdue.",
    "job_failed": "Whether the last run of the job failed.",
    "findings": "Number of findings, by severity.",
    "finding": "1 for each finding. raftctl doctor shows its cause and remedy.",
    "finding_muted": "1 for each finding that is muted.",
}
_BOUNDS = [*map(repr, BOUNDS), "+Inf"]


class Samples:
    """Each sample gets the labels in `common`."""

    def __init__(self, **common: str) -> None:
        self._common = common
        self._metrics: dict[str, Metric] = {}

    def add(self, name: str, value: float, /, **labels: str) -> None:
        kind = "counter" if name.endswith("_total") else "gauge"
        self._family(name, kind).append(self._sample(name, value, labels))

    def add_histogram(self, name: str, histogram: Histogram) -> None:
        samples = self._family(name, "histogram")
        for bound, count in zip(_BOUNDS, accumulate(histogram.counts), strict=True):
            samples.append(self._sample(f"{name}_bucket", count, {"le": bound}))
        samples.append(self._sample(f"{name}_count", sum(histogram.counts), {}))
        samples.append(self._sample(f"{name}_sum", histogram.sum, {}))

    def metrics(self) -> list[Metric]:
        return [self._metrics[name] for name in HELP if name in self._metrics]

    def _family(self, name: str, kind: str) -> list[Sample]:
        new: Metric = {"name": f"raftd_{name}", "kind": kind, "help": HELP[name], "samples": []}
        return self._metrics.setdefault(name, new)["samples"]

    def _sample(self, name: str, value: float, labels: dict[str, str]) -> Sample:
        shown = {key: _printable(text) for key, text in labels.items()}
        return {"name": f"raftd_{name}", "labels": self._common | shown, "value": float(value)}


def _printable(text: str) -> str:
    """The text format would pass control characters on to a terminal."""
    return text if text.isprintable() else ascii(text)
