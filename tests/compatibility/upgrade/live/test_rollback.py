"""While one member still runs the previous release, upgraded nodes can be rolled back to it."""

import json
from pathlib import Path

from tests.compatibility.upgrade import site
from tests.compatibility.upgrade.agents import Agents
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.checks import wait_until_equal
from tests.compatibility.upgrade.live.steps import lead_and_serve, restart
from tests.compatibility.upgrade.releases import (
    CURRENT,
    LEVELS,
    NOT_NOW,
    attempt,
    install,
    raftctl,
    run_python,
)
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.daemons.cluster import free_port
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until
from tests.system.joining import renewal
from tests.system.loopback import needs_namespaces

HERE = Path(__file__).parent
SENT_AT_LEAST = {
    *("AppendEntriesRequest", "AppendEntriesResponse", "RequestVoteRequest", "ForwardRequest"),
    *("KeepAliveRequest", "KeepAliveResponse", "ReadIndexRequest", "ReportRequest"),
    *("ReportResponse", "FetchResponse", "JoinResponse"),
}


def restart_with_tap(cluster, node):
    node.stop()
    install(CURRENT, node)
    node.environment["PYTHONPATH"] += f":{HERE / 'tap'}"
    cluster.start()


@needs_namespaces
def test_a_mixed_cluster_uses_no_new_format_and_can_be_rolled_back():
    with cluster_of(PREVIOUS, 3) as cluster:
        site.form(PREVIOUS, cluster)
        site.admit_client(PREVIOUS, cluster)
        first, second, third = cluster
        agents = cluster.belongings.enter_context(Agents(cluster))
        agents.start_all(PREVIOUS)
        for node in (first, second):
            restart_with_tap(cluster, node)
        lead_and_serve(PREVIOUS, cluster, third)
        lead_and_serve(PREVIOUS, cluster, first)
        raftctl(PREVIOUS, third, "reseed", repeat_on=NOT_NOW)  # from a newer leader's snapshot
        add_and_remove_an_old_host(cluster)
        with renewal(cluster):
            raftctl(CURRENT, second, "members renew", repeat_on=NOT_NOW)
        raftctl(CURRENT, second, "snapshot take")
        raftctl(CURRENT, first, "snapshot save backup")
        wait_until_equal(cluster, LEVELS[PREVIOUS])

        for node in (first, second):
            restart(cluster, node, PREVIOUS)
            assert "cannot use" not in node.log_of_this_life
        sent = " ".join(run_python(PREVIOUS, node, HERE / "reader.py") for node in (first, second))
        assert set(sent.split()) >= SENT_AT_LEAST
        raftctl(PREVIOUS, first, "snapshot inspect backup")
        lead_and_serve(PREVIOUS, cluster, second)
        wait_until_equal(cluster, LEVELS[PREVIOUS])
        agents.wait_for(PREVIOUS, node1="runs", node2="waits", node3="waits")
        assert agents.changes == ["start node1"]
        alarms = ("damaged", "corrupt", "differ", "diverged")
        assert not any(word in node.log for node in cluster for word in alarms)


def add_and_remove_an_old_host(cluster):
    first, address = cluster["node1"], f"127.0.0.1:{free_port()}"

    def get_token():
        """If an interrupted attempt has added the member, only `members token` succeeds."""
        for words in (f"members add --learner node4 {address}", "members token node4"):
            done = attempt(CURRENT, first, "-m", "raftctl", "-o", "json", *words.split())
            if done.returncode == 0:
                return json.loads(done.stdout).get("token")
        return None

    token = wait_until(get_token, "node4 is added")
    late = cluster.nodes["node4"] = Node(cluster.directory / "node4", {"name": "node4"})
    site.set_up(PREVIOUS, late, "join", text=token)
    install(PREVIOUS, late)
    cluster.start().wait_until_writable(late)
    raftctl(CURRENT, first, "members remove node4", repeat_on=NOT_NOW)
    cluster.nodes.pop("node4").kill()
