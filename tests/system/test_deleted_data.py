"""Nodes whose data files were deleted keep running, so that the keys can be rescued."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from tests.support.daemons.client import CallError
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.commands import raftctl
from tests.support.daemons.restoring import contents, restore_all
from tests.support.waiting import wait_until


def status_with_losses(asked, names):
    def reported():
        status = asked.status() or {"findings": [], "writable": False}
        lost = [each["subject"] for each in status["findings"] if each["code"] == "data-deleted"]
        return status if lost == names and status["writable"] else None

    return wait_until(reported, f"{names} have lost data")


def test_a_leader_without_its_files_does_not_count_until_they_are_back():
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        aside = leader.data.rename(leader.directory / "aside")
        for node in cluster:
            status = status_with_losses(node, [leader.name])
            assert (status["failures_tolerated"], status["must_not_stop"]) == (0, [*cluster.nodes])
        wait_until(lambda: cluster.wait_for_leader() is not leader, "another node leads")
        aside.rename(leader.data)
        wait_until(lambda: status_with_losses(leader, [])["failures_tolerated"], "it counts again")


def test_a_backup_rescues_every_acknowledged_write():
    with Cluster(3).start() as cluster:
        for node in cluster:
            shutil.rmtree(node.data)
        assert status_with_losses(node, [*cluster.nodes])["must_not_stop"] == [*cluster.nodes]
        cluster.wait_until_writable(node, "key")
        written = {"key": "x"}
        with ThreadPoolExecutor() as pool:
            assert [*pool.map(contents, [node] * 30)] == [written] * 30
        with node.client() as client, suppress(CallError):  # until the open segment is full
            for number in range(100):
                client.put(f"key{number}", value := "x" * 100_000, 2000)
                written[f"key{number}"] = value
        assert len(written) < 100
        raftctl(
            node,
            "--timeout",
            "10",
            "snapshot",
            "save",
            "--stale",
            file := cluster.directory / "rescue",
        )
        cluster.check_health()
        cluster.kill_all()
        restore_all(cluster, file)
        cluster.start()
        assert contents(node).items() >= written.items()
