"""Runs the fixtures of clusters that have joined with tokens. Their nodes need real TLS."""

import shutil

import pytest

from raftd.workloads.keys import ETCD_EXPORTED
from tests.compatibility.upgrade.agents import Agents
from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.live.checks import wait_until_equal
from tests.compatibility.upgrade.releases import (
    CURRENT,
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
    marked_long,
    raftctl,
    run_python,
)
from tests.compatibility.upgrade.scenarios import cluster_of, keys_of
from tests.compatibility.upgrade.stored import unpack
from tests.raftd.etcd.clients import url_of
from tests.support.waiting import wait_until
from tests.system.loopback import needs_namespaces, own_loopback


def end_sessions(node):
    """Those of the agents that have lost power would last another minute."""
    with node.client() as client:
        for key, (state, _) in client.items("raftd/units/").items():
            if not state.endswith("its agent is silent"):
                client.call("Leases.Revoke", lease=int(key.rpartition("/")[2], 16))


@needs_namespaces
@pytest.mark.parametrize("release", [V0_2_0, V0_3_0, *marked_long(V0_4_0, V0_5_0, V0_6_0), V0_7_0])
def test_upgraded_nodes_use_the_stored_keys_rights_leases_and_holds(tmp_path, release):
    expected = unpack(f"{release}-joined", tmp_path)
    with own_loopback() as wrapper, cluster_of(CURRENT, 3) as cluster:
        first, second, _ = cluster
        for node in cluster:
            shutil.move(tmp_path / node.name, node.data)
            paths = {name: node.settings[name] for name in ("data_dir", "socket")}
            node.settings, node.wrapper = expected["settings"][node.name] | paths, wrapper
        wait_until_equal(cluster.start())
        own = b"raftd/".hex()  # nodes and agents change these
        for node in cluster:
            kept = [row for row in keys_of(node) if not row[0].startswith(own)]
            assert kept == [row for row in expected["keys"] if not row[0].startswith(own)]
        check = (
            "import sys, tests.compatibility.upgrade.site as site; site.check_client(*sys.argv[1:])"
        )
        run_python(CURRENT, second, "-c", check, tmp_path, url_of(second))
        if release in {V0_6_0, V0_7_0}:  # Their record of the export must still count as current.
            exported = raftctl(CURRENT, second, f"kv get {ETCD_EXPORTED}")
            assert exported.split() == raftctl(CURRENT, second, "clients ca").split()

        despite_elections(end_sessions, first)
        shutil.unpack_archive(tmp_path / "etc.tar", first.directory / "etc")
        agents = cluster.belongings.enter_context(Agents(cluster))
        for node in (second, first):
            node.wrapper = ()
            agents.start(CURRENT, node)
        agents.wait_for(CURRENT, node1="is held, and stopped", node2="waits")
        assert agents.changes == []
        raftctl(CURRENT, second, "units resume app")
        assert wait_until(lambda: agents.changes, "the service starts") == ["start node1"]
