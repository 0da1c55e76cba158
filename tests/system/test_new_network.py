"""Real nodes move to other loopback addresses while they are off."""

from tests.compatibility.upgrade import site
from tests.compatibility.upgrade.releases import CURRENT, run
from tests.support.daemons.cluster import Cluster
from tests.support.waiting import wait_until

FAST = {"election_timeout_ms": [500, 1000]}


def raftctl(node, *words):
    return run(CURRENT, node, "raftctl", "--timeout", "60", *words)


def outdated(node):
    findings = node.wait_until_up()["findings"]
    return {found["subject"]: found for found in findings if found["code"] == "address-outdated"}


def test_a_cluster_moves_and_the_suggested_commands_store_its_addresses():
    with Cluster(3, **FAST) as cluster:
        site.form(CURRENT, cluster)
        first, second, third = cluster
        old = {member["name"]: member["address"] for member in first.wait_until_up()["members"]}
        new = {name: url.replace("127.0.0.1", "127.0.0.2") for name, url in old.items()}
        for node in cluster:
            node.stop()
            node.settings |= {"members": new, "listen": new[node.name], "advertise": new[node.name]}
        first.start()
        second.start()
        cluster.wait_for_leader()
        wait_until(lambda: len(outdated(first)) == 2, "both running members are reported")
        for finding in outdated(first).values():
            assert "restart" not in raftctl(first, *finding["command"].split()[1:])
        third.start()
        wait_until(lambda: outdated(first).keys() == {"node3"}, "the late member is reported")
        raftctl(first, "members", "set-address", "node3", "127.0.0.2")
        wait_until(lambda: not outdated(third), "the findings have cleared")
        cluster.wait_until_writable(third)
        members = first.wait_until_up()["members"]
        assert {member["name"]: member["address"] for member in members} == new
