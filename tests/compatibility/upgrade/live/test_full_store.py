"""The reserve of disk space in a cluster with a member of the previous release."""

import pytest

from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.releases import CURRENT, install, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.system.full_store import put_until_refused, use_small_disks


@pytest.mark.parametrize("old_node_leads", [False, True])
def test_puts_are_refused_and_deletes_work_in_a_mixed_cluster(old_node_leads):
    with cluster_of(CURRENT, 3) as cluster:
        new, old, _ = cluster
        install(PREVIOUS, old)
        use_small_disks(cluster)
        leader, follower = (old, new) if old_node_leads else (new, old)
        if cluster.start().wait_for_leader() is not leader:
            raftctl(CURRENT, new, f"leader transfer {leader.name}")
        cluster.wait_until_writable(follower)
        error = put_until_refused(follower)
        assert error.name == "Refused"
        assert "database space exceeded" in error.parameters["reason"]
        assert "store-full" in {finding["code"] for finding in old.status()["findings"]}
        raftctl(PREVIOUS, old, "kv delete --prefix junk/")
        with follower.client() as client:
            assert not client.items("junk/")
