"""Wall clocks that jump. Only times that are shown to people may depend on them."""

from __future__ import annotations

import time

from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.load import Load, assert_linearizable, read_back
from tests.support.daemons.node import Node
from tests.support.daemons.undisturbed import undisturbed
from tests.support.history import Recorder
from tests.support.waiting import wait_until
from tests.system.clock import WallClock, require_library

DAY = 86_400


def test_jumps_of_wall_clocks_change_nothing() -> None:
    """pitfall 83: no lease, timeout or election is measured with the wall clock."""
    library = require_library()
    recorder = Recorder()
    with Cluster(3, **STEADY) as cluster:
        clocks = {node.name: WallClock(node, library) for node in cluster}
        with (
            undisturbed(cluster.start()) as leader,
            Load(list(cluster), recorder=recorder, clients=3) as load,
        ):
            for offset in (DAY, -DAY, 400 * DAY, 0):
                for name, clock in clocks.items():
                    clock.set(offset if name == leader.name else -offset)
                _wait_for_jump(cluster, leader, -offset)  # the majority decides
                load.wait_for_acknowledged(30)
        for node in cluster:
            read_back(node, ["key0", "key1"], recorder)
    assert_linearizable(recorder.operations())


def test_libfaketime_changes_the_wall_clock_of_the_node() -> None:
    """libfaketime works: an entry after a jump has the new time."""
    library = require_library()
    with Cluster(1) as cluster:
        node = cluster["node1"]
        clock = WallClock(node, library)
        cluster.start()
        cluster.wait_until_writable(node)
        clock.set(10 * DAY)
        _wait_for_jump(cluster, node, 10 * DAY)


def _wait_for_jump(cluster: Cluster, leader: Node, offset_s: int) -> None:
    """Wait until a new entry has the new time."""

    def jumped() -> bool:
        cluster.wait_until_writable(leader)
        with leader.client() as client:
            entries = client.call("Node.ReadLog", count=1)["entries"]
        ahead_s = int(entries[-1]["time_ms"]) / 1000 - time.time()
        return abs(ahead_s - offset_s) < DAY / 2

    wait_until(jumped, "new entries carry the new time")
