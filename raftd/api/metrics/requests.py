"""How calls end. Each protocol translates its errors into these results, and counts them."""

from __future__ import annotations

OK = "ok"
REJECTED = "rejected"
"""The answer is no: the call is invalid, the key is missing, a comparison has failed."""
DENIED = "denied"
UNAVAILABLE = "unavailable"
"""The fault is the node's or the cluster's: no quorum, overload, a timeout, a bug."""
PROTOCOLS = ("varlink", "grpc", "json")

Results = dict[str, int]


def no_results() -> Results:
    """All begin at 0, because Prometheus' rate() misses the first value of a new series."""
    return dict.fromkeys((OK, REJECTED, DENIED, UNAVAILABLE), 0)
