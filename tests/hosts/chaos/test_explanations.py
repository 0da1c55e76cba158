"""The chaos test rejects an explanation with a wrong host, cause or duration."""

import pytest

from tests.hosts.chaos.explanations import POWER_CUT, Truth, mismatches
from tests.hosts.chaos.shapes import SHAPES

TRUTH = Truth(POWER_CUT, "node1", "node2", injected=(100, 100.5), gap=(99.7, 118))
HOSTS = {"previous": "node1", "node": "node2"}
OUTAGE = HOSTS | {"earliest_ms": None, "start_ms": 101_000, "duration_ms": 16_000}
RIGHT = HOSTS | {"cause": "it stopped responding, and its lease expired", "outage": OUTAGE}


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ({"previous": "node3"}, "moved from node1"),
        ({"cause": "it lost the lock without recording why"}, "the cause"),
        ({"outage": None}, "lacks its outage"),
        ({"outage": OUTAGE | {"start_ms": 116_000}}, "starts +16.0 s"),
        ({"outage": OUTAGE | {"duration_ms": 500}}, "lasted 18.3 s"),
        ({"outage": OUTAGE | {"duration_ms": 25_000}}, "lasted 18.3 s"),
    ],
)
def test_each_wrong_fact_is_a_mismatch(change, complaint):
    assert not list(mismatches(SHAPES["plain"], TRUTH, RIGHT))
    (found,) = mismatches(SHAPES["plain"], TRUTH, RIGHT | change)
    assert complaint in found
