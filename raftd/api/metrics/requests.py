"""Request results for the metrics. Each protocol maps its errors to these, and counts them."""

from __future__ import annotations

OK = "ok"
REJECTED = "rejected"
"""A negative response: the call is invalid, the key is missing, or a comparison has failed."""
DENIED = "denied"
UNAVAILABLE = "unavailable"
"""The fault is the node's or the cluster's: no quorum, overload, a timeout, a bug."""
PROTOCOLS = ("varlink", "grpc", "json")

Results = dict[str, int]


def no_results() -> Results:
    """Return zeroed counters, because Prometheus' rate() misses the first value of a new series."""
    return dict.fromkeys((OK, REJECTED, DENIED, UNAVAILABLE), 0)
