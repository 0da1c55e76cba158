"""From 0.2.0, with what it introduced: tokens, clients with rights, etcd's leases and holds."""

import json
import shutil
from pathlib import Path
from random import Random

from tests.etcd.clients import url_of
from tests.system.cluster import free_port
from tests.system.joining import renewal
from tests.system.loopback import needs_namespaces, own_loopback
from tests.system.node import Node
from tests.system.waiting import wait_until
from tests.upgrade import site
from tests.upgrade.agents import Agents
from tests.upgrade.live.checks import wait_until_equal
from tests.upgrade.live.test_rolling import restart
from tests.upgrade.releases import CURRENT, LEVELS, THIRD, install, run, run_python
from tests.upgrade.scenarios import cluster_of, keys_of, write
from tests.upgrade.stored import unpack

HERE = Path(__file__).parent
SENT_AT_LEAST = {
    *("AppendEntriesRequest", "AppendEntriesResponse", "RequestVoteRequest", "ForwardRequest"),
    *("KeepAliveRequest", "KeepAliveResponse", "ReadIndexRequest", "ReportRequest"),
    *("ReportResponse", "FetchResponse", "JoinResponse"),
}


def raftctl(release, node, words):
    return run(release, node, "raftctl", "--timeout", "60", *words.split())


def restart_with_tap(cluster, node):
    node.stop()
    install(CURRENT, node)
    node.environment["PYTHONPATH"] += f":{HERE / 'tap'}"
    cluster.start()


def lead_and_serve(cluster, leader):
    """With this leader, each node serves the client and both versions of raftctl."""
    raftctl(THIRD, leader, f"leader transfer {leader.name}")
    cluster.wait_for_leader()
    for node in cluster:
        site.check_client(cluster.directory, url_of(node))
        write(THIRD, node, Random(node.name), rounds=2)
        wait_for_all_reports(node)


def wait_for_all_reports(node):
    """After a restart or a new key, a connection may still be missing."""

    def has_all():
        with node.client() as client:
            members = client.status(8000)["members"]
            records = client.call("Node.GetEvents", timeout_ms=8000)["records"]
        is_missing = any(each.get("missing") for each in records)
        return all(each["reachable"] for each in members) and not is_missing

    wait_until(has_all, f"{node.name} gets the status and the events of all members")


@needs_namespaces
def test_a_mixed_cluster_uses_nothing_new_and_can_go_back():
    with cluster_of(THIRD, 3) as cluster:
        site.form(THIRD, cluster)
        site.admit_client(THIRD, cluster)
        first, second, third = cluster
        agents = cluster.belongings.enter_context(Agents(cluster))
        agents.start_all(THIRD)
        for node in (first, second):
            restart_with_tap(cluster, node)
        lead_and_serve(cluster, third)
        lead_and_serve(cluster, first)
        raftctl(THIRD, third, "reseed")  # from a newer leader's snapshot
        add_and_remove_an_old_host(cluster)
        with renewal(cluster):
            raftctl(CURRENT, second, "members renew")
        raftctl(CURRENT, second, "snapshot take")
        raftctl(CURRENT, first, "snapshot save backup")
        wait_until_equal(cluster, LEVELS[THIRD])

        for node in (first, second):
            restart(cluster, node, THIRD)
            assert "cannot use" not in node.log_of_this_life
        sent = " ".join(run_python(THIRD, node, HERE / "reader.py") for node in (first, second))
        assert set(sent.split()) >= SENT_AT_LEAST
        raftctl(THIRD, first, "snapshot inspect backup")
        lead_and_serve(cluster, second)
        wait_until_equal(cluster, LEVELS[THIRD])
        agents.wait_for(THIRD, node1="runs", node2="waits", node3="waits")
        assert agents.changes == ["start node1"]
        assert not any("damaged" in node.log or "differ" in node.log for node in cluster)


def add_and_remove_an_old_host(cluster):
    first = cluster["node1"]
    added = raftctl(CURRENT, first, f"-o json members add --learner node4 127.0.0.1:{free_port()}")
    late = cluster.nodes["node4"] = Node(cluster.directory / "node4", {"name": "node4"})
    site.set_up(THIRD, late, "join", text=json.loads(added)["token"])
    install(THIRD, late)
    cluster.start().wait_until_writable(late)
    raftctl(CURRENT, first, "members remove node4")
    cluster.nodes.pop("node4").kill()


@needs_namespaces
def test_old_agents_and_a_hold_outlive_the_upgrade():
    with cluster_of(THIRD, 3) as cluster:
        site.form(THIRD, cluster)
        site.admit_client(THIRD, cluster)
        first, second, third = cluster
        agents = cluster.belongings.enter_context(Agents(cluster))
        agents.start_all(THIRD)
        raftctl(THIRD, second, "units hold app")
        for node in cluster:
            restart(cluster, node, CURRENT)
        wait_until_equal(cluster)
        lead_and_serve(cluster, third)

        agents.start(CURRENT, first)  # it takes the hold over
        raftctl(CURRENT, second, "units resume app")
        agents.wait_for(THIRD, node1="runs", node2="waits", node3="waits")
        assert agents.changes == ["start node1"]

        raftctl(CURRENT, first, "units move app node2")  # from a new agent to an old one
        agents.wait_for(CURRENT, node1="waits", node2="runs", node3="waits")
        raftctl(CURRENT, first, "units hold app")
        raftctl(CURRENT, first, "units resume app")
        agents.wait_for(THIRD, node1="waits", node2="runs", node3="waits")
        raftctl(THIRD, third, "units move app node1")
        agents.wait_for(CURRENT, node1="runs", node2="waits", node3="waits")
        raftctl(CURRENT, third, "units move app node3")
        agents.wait_for(CURRENT, node1="waits", node2="waits", node3="runs")
        agents.start(CURRENT, third)  # it takes the running service over
        raftctl(THIRD, first, "units hold app")
        agents.wait_for(THIRD, node3="is held")
        assert agents.changes == [
            *("start node1", "stop node1", "start node2", "stop node2"),
            *("start node1", "stop node1", "start node3"),
        ]


def end_sessions(node):
    """Those of the agents that have lost power would last another minute."""
    with node.client() as client:
        for key, (state, _) in client.items("raftd/units/").items():
            if not state.endswith("its agent is silent"):
                client.call("Leases.Revoke", lease=int(key.rpartition("/")[2], 16))


@needs_namespaces
def test_stored_keys_rights_leases_and_holds_are_used(tmp_path):
    expected = unpack(f"{THIRD}-joined", tmp_path)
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
        check = "import sys, tests.upgrade.site as site; site.check_client(*sys.argv[1:])"
        run_python(CURRENT, second, "-c", check, tmp_path, url_of(second))

        end_sessions(first)
        shutil.unpack_archive(tmp_path / "etc.tar", first.directory / "etc")
        agents = cluster.belongings.enter_context(Agents(cluster))
        for node in (second, first):
            node.wrapper = ()
            agents.start(CURRENT, node)
        agents.wait_for(CURRENT, node1="is held, and stopped", node2="waits")
        assert agents.changes == []
        raftctl(CURRENT, second, "units resume app")
        assert wait_until(lambda: agents.changes, "the service starts") == ["start node1"]
