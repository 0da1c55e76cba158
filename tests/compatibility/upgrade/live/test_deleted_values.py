"""An upgraded cluster frees the deleted values that 0.5.0 has kept."""

import sqlite3
from contextlib import closing

import pytest

from raftd.state_machine.content_hash import content_hash
from raftd.state_machine.kv.schema import TABLES
from tests.compatibility.upgrade.live.steps import upgrade_offline
from tests.compatibility.upgrade.releases import CURRENT, V0_5_0, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until
from tests.system.filling import fill


def measure(node):
    """Return the size of the node's stored values, and the hash of its tables."""
    with closing(sqlite3.connect(f"file:{node.data}/state/kv.db?mode=ro", uri=True)) as state:
        (size,) = state.execute("SELECT total(length(value)) FROM events").fetchone()
        return size, content_hash(state, TABLES)


@pytest.mark.long
def test_all_nodes_free_the_same_values():
    with cluster_of(V0_5_0, 3, limits={"history_bytes": 1 << 20}).start() as cluster:
        node = cluster.wait_for_leader()
        fill(node, 5)
        fill(node, 24, 500_000, "big/")
        raftctl(V0_5_0, node, "kv delete --prefix big/")
        wait_until(lambda: "trim" in raftctl(V0_5_0, node, "log tail"), "0.5.0 has trimmed")
        assert measure(node)[0] > 12e6
        upgrade_offline(cluster)
        wait_until(lambda: all(measure(each)[0] < 1e6 for each in cluster), "the values are gone")
        assert len({measure(each) for each in cluster}) == 1
        for each in cluster:
            raftctl(CURRENT, each, "kv put after 1")
        assert "diverged" not in cluster.logs()
