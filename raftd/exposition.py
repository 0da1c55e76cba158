"""Converts metrics from the socket's format (`Metric`) to the Prometheus text format (`as_text`).

Only the metrics port and `raftctl metrics` load this module.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import prometheus_client

from raftd.reports import Metric

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"


class _Collector:
    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = metrics

    def collect(self) -> Iterator[prometheus_client.Metric]:
        for metric in self._metrics:
            name = metric["name"].removesuffix("_total")
            family = prometheus_client.Metric(name, metric["help"], metric["kind"])
            for sample in metric["samples"]:
                family.add_sample(sample["name"], sample["labels"], sample["value"])
            yield family


def as_text(metrics: Iterable[Metric]) -> bytes:
    return prometheus_client.generate_latest(_Collector(metrics))
