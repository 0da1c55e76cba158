"""Nodes that must not take part: without their data, of another cluster, a second daemon."""

from __future__ import annotations

from tests.support.daemons.cluster import Cluster, free_port
from tests.support.daemons.load import read_back
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.support.waiting import wait_until


def test_a_wiped_node_under_its_old_name_is_refused_and_both_sides_report_it() -> None:
    """pitfall 7, 9: the node is refused even without client traffic.

    It neither votes nor acknowledges entries. With its old disk, it works again.
    """
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        wiped, other = cluster.others(leader)
        cluster.wait_until_writable(leader, "a", "1")
        cluster.wait_until_converged()
        wiped.kill()
        kept = wiped.directory / "kept"
        wiped.data.rename(kept)
        wiped.start()
        leader.wait_for_log(f"{wiped.name} returned with a different node ID")
        wiped.wait_for_log("refuses this node")
        status = wiped.wait_until_up()
        assert "wiped" in str(_problem(status, wiped)), "it says so itself"
        wait_until(
            lambda: "wiped" in str(_problem(leader.wait_until_up(), wiped)),
            "the leader says so too",
        )
        assert wiped.log_of_this_life.count("refuses this node") <= 2, "once for each peer"

        leader.kill()
        wait_until(
            lambda: (other.status() or {}).get("role") == "pre-candidate",
            f"{other.name} asks for votes",
        )
        term = other.wait_until_up()["term"]
        waited = other.wait_for_pre_votes(3)
        assert waited["leader"] is None, "a wiped node's vote must not count"
        assert waited["term"] == term

        leader.start()
        leader.wait_until_up()
        assert cluster.wait_for_leader([leader, other]) in {leader, other}
        wiped.kill()
        wiped.data.rename(wiped.directory / "thrown away")
        kept.rename(wiped.data)
        wiped.start()
        cluster.wait_for_leader()
        cluster.wait_until_converged()
        assert _problem(cluster.wait_for_leader().wait_until_up(), wiped) is None
        assert read_back(wiped, ["a"], Recorder()) == {"a": "1"}


def test_two_clusters_on_swapped_addresses_refuse_each_other() -> None:
    """pitfall 10, 11: they ignore messages of the other cluster, report why, and mix no data."""
    addresses = {f"node{number}": f"tcp://127.0.0.1:{free_port()}" for number in range(1, 4)}
    with (
        Cluster(3, addresses=addresses, label="red").start() as red,
        Cluster(3, label="blue").start() as blue,
    ):
        red.wait_until_writable(red["node1"], "colour", "red")
        blue.wait_until_writable(blue["node1"], "colour", "blue")
        red["node3"].kill()
        blue["node3"].kill()
        red_address, blue_address = (each["node3"].settings["listen"] for each in (red, blue))
        red["node3"].settings["listen"] = blue_address
        blue["node3"].settings["listen"] = red_address
        for cluster in (red, blue):
            cluster.wait_for_leader()
        red["node3"].start()
        blue["node3"].start()
        for cluster in (red, blue):
            cluster.wait_for_leader([cluster["node1"], cluster["node2"]]).wait_for_log(
                "belongs to another cluster"
            )
        for stranger in (red["node3"], blue["node3"]):
            stranger.wait_for_log("belongs to another cluster")
            assert " follows " not in stranger.log_of_this_life
        for cluster, address in ((red, red_address), (blue, blue_address)):
            cluster["node3"].kill()
            cluster["node3"].settings["listen"] = address
        for cluster, colour in ((red, "red"), (blue, "blue")):
            cluster.start()
            assert read_back(cluster["node3"], ["colour"], Recorder()) == {"colour": colour}


def test_a_second_daemon_on_a_data_directory_exits_and_reports_the_first() -> None:
    """pitfall 76: exit status 75, with the process id of the first daemon, which continues."""
    with Cluster(1).start() as cluster:
        first = cluster["node1"]
        address = f"tcp://127.0.0.1:{free_port()}"
        second = Node(
            cluster.directory / "second",
            {
                **first.settings,
                "listen": address,
                "advertise": address,
                "members": {"node1": address},
            },
        )
        second.settings["data_dir"] = str(first.data)
        cluster.nodes["second"] = second
        second.start()
        second.wait_for_exit(75)
        assert f"PID {first.pid}" in second.log
        assert str(first.data) in second.log
        cluster.wait_until_writable(first)


def test_data_directory_of_another_node_is_refused() -> None:
    """pitfall 8: the directory was copied to the wrong node. Status 65, with both names."""
    with Cluster(3).start() as cluster:
        follower, other = cluster.others(cluster.wait_for_leader())
        follower.kill()
        other.kill()
        follower.data.rename(follower.directory / "own")
        other.data.rename(follower.data)
        follower.start()
        follower.wait_for_exit(65)
        assert other.name in follower.log_of_this_life
        assert follower.name in follower.log_of_this_life


def test_a_node_whose_address_is_in_use_exits_and_reports_the_address() -> None:
    with Cluster(1).start() as cluster:
        first = cluster["node1"]
        second = Node(cluster.directory / "second", first.settings)
        cluster.nodes["second"] = second
        second.start()
        second.wait_for_exit(75)
        assert first.settings["listen"] in second.log


def _problem(status: dict[str, object], node: Node) -> object:
    members = status["members"]
    assert isinstance(members, list)
    return next(each["problem"] for each in members if each["name"] == node.name)
