"""Computes rates and latencies from two consecutive readings of the daemon's metrics."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import NamedTuple

from raftd.ha.cluster.node_calls import Measurement
from raftd.reports import Sample


class Unit(NamedTuple):
    name: str
    node: str | None
    running: bool
    standbys: int


class Rates(NamedTuple):
    """The rates in one interval. A field is None if it is unknown or there were no samples."""

    requests_per_second: float | None = None
    unavailable_per_second: float | None = None
    entries_per_second: float | None = None
    cpu_percent: float | None = None
    commit_p99_ms: float | None = None
    fsync_p99_ms: float | None = None
    event_loop_p99_ms: float | None = None


class Reading:
    def __init__(self, measurement: Measurement) -> None:
        self.status = measurement.status
        self._samples: dict[str, list[Sample]] = defaultdict(list)
        for metric in measurement.metrics:
            for sample in metric["samples"]:
                self._samples[sample["name"].removeprefix("raftd_")].append(sample)

    def has(self, name: str) -> bool:
        return bool(self._samples[name])

    def total(self, name: str, **labels: str) -> float:
        samples = self._samples[name]
        return sum(each["value"] for each in samples if labels.items() <= each["labels"].items())

    def by(self, name: str, label: str) -> dict[str, float]:
        return {each["labels"][label]: each["value"] for each in self._samples[name]}

    def units(self) -> list[Unit]:
        """Return the elected units, with stopped units and units without a standby first."""
        nodes = {s["labels"]["unit"]: s["labels"]["member"] for s in self._samples["unit_holder"]}
        standbys = self.by("unit_standbys", "unit")
        units = [
            Unit(name, nodes.get(name), bool(running), int(standbys[name]))
            for name, running in self.by("unit_running", "unit").items()
        ]
        return sorted(units, key=lambda unit: (unit.running, unit.standbys > 0, unit.name))


def between(old: Reading, new: Reading) -> Rates:
    """Return the rates between two readings.

    Both must come from the same connection, and therefore from the same daemon process."""
    seconds = new.total("uptime_seconds") - old.total("uptime_seconds")
    if seconds <= 0:
        return Rates()

    def rate(name: str, **labels: str) -> float:
        return (new.total(name, **labels) - old.total(name, **labels)) / seconds

    def p99_ms(name: str) -> float | None:
        before, after = (each.by(f"{name}_seconds_bucket", "le") for each in (old, new))
        return quantile(0.99, {1000 * float(le): after[le] - before[le] for le in after})

    return Rates(
        rate("requests_total"),
        rate("requests_total", result="unavailable"),
        rate("commit_index"),
        100 * rate("process_cpu_seconds_total"),
        p99_ms("commit_duration"),
        p99_ms("fsync_duration"),
        p99_ms("event_loop_delay"),
    )


def quantile(part: float, buckets: dict[float, float]) -> float | None:
    """Estimate a quantile like Prometheus' histogram_quantile.

    `buckets` maps each upper bound to the number of values up to that bound."""
    rank = part * buckets[math.inf]
    lower = below = 0.0
    for bound, count in sorted(buckets.items()):
        if count >= rank > 0:
            share = (rank - below) / (count - below)
            return lower if bound == math.inf else lower + (bound - lower) * share
        lower, below = bound, count
    return None
