"""`undisturbed`: checks that real traffic or a real clock does not cause an election.

Tests assert the absence of elections in virtual time (tests/raftd/node/test_undisturbed.py). This
check is only for causes that do not exist there: TCP, nng, the system's clock, and a flood's CPU
time.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.stalls.meter import METER


@contextmanager
def undisturbed(cluster: Cluster) -> Iterator[Node]:
    """Yield the leader. Unless the machine stalls, the block must not change its term, and no node
    may time out and ask for pre-votes."""

    def timeouts() -> int:
        return sum(node.log.count("asks for pre-votes") for node in cluster)

    began = METER.now()
    leader = cluster.wait_for_leader()
    before = leader.wait_until_up()["term"], timeouts()
    yield leader
    after = leader.wait_until_up()["term"], timeouts()
    assert after == before or METER.stalls(since=began), f"terms and pre-votes: {before}, {after}"
