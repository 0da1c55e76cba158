"""Nodes with different limits replicate the same entries."""

from tests.support.daemons.cluster import Cluster


def test_an_entry_of_two_mebibytes_reaches_a_node_with_the_lowest_limits():
    with Cluster(2) as cluster:
        generous, frugal = cluster
        generous.settings["limits"]["entry_bytes"] = 2 << 20
        frugal.settings["election_timeout_ms"] = [50_000, 60_000]
        frugal.settings["limits"] = {
            "entry_bytes": 1 << 10,
            "append_bytes": 16 << 10,
            "segment_bytes": 256 << 10,
            "uncommitted_bytes": 64 << 10,
        }
        cluster.start()
        value = "x" * ((2 << 20) - 100)
        cluster.wait_until_writable(generous, "large", value)
        frugal.kill()
        frugal.start()
        cluster.wait_until_converged()
        with frugal.client() as client:
            assert client.items("large", stale=True)["large"][0] == value
