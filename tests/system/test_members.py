"""Members of real clusters are added, removed, moved and added again, under load."""

from __future__ import annotations

import shutil

import pytest

from tests.support.daemons.client import CallError
from tests.support.daemons.cluster import STEADY, Cluster, free_port
from tests.support.daemons.load import Load
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.support.waiting import wait_until
from tests.system.members import (
    add,
    change,
    finish,
    forget,
    is_removed,
    join,
    members,
    wait_until_removed,
    wait_until_voter,
)
from tests.system.partitions import partitionable_cluster


def test_a_name_is_used_again_after_a_wipe_under_load() -> None:
    """pitfalls 7 and 8: the disk of node3 is lost. Its name is used for another member, and the old
    data is refused if it returns."""
    recorder = Recorder()
    with Cluster(3).start() as cluster:
        live: list[Node] = [cluster["node1"], cluster["node2"]]
        lost = cluster["node3"]
        with Load(live, recorder=recorder, clients=6) as load:
            load.wait_for_acknowledged(30)
            lost.kill()
            kept = cluster.directory / "kept"
            shutil.move(lost.data, kept)
            change(cluster, "remove", "node3")
            load.wait_for_acknowledged(20)
            fresh = add(cluster, "node3")
            live.append(fresh)
            load.wait_for_acknowledged(20)
        finish(cluster, recorder)
        fresh.kill()
        shutil.rmtree(fresh.data)
        shutil.move(kept, fresh.data)
        fresh.start()
        wait_until(lambda: is_removed(fresh), "the old node3 knows that it is nobody any more")
        cluster.wait_for_leader([cluster["node1"], cluster["node2"]])
        with fresh.client() as client, pytest.raises(CallError, match="was removed from the clus"):
            client.put("a", "b")


def test_the_leader_is_removed_again_and_again_under_load() -> None:
    """pitfall 47: no entry is lost, and the remaining members always elect a new leader."""
    recorder = Recorder()
    with Cluster(5).start() as cluster:
        live = list(cluster)
        with Load(live, recorder=recorder, clients=6) as load:
            for _ in range(3):
                load.wait_for_acknowledged(30)
                leader = cluster.wait_for_leader()
                change(cluster, "remove", leader.name)
                live.remove(leader)
                wait_until_removed(leader)
                load.wait_for_acknowledged(30)
                forget(cluster, leader.name)
        assert len(members(cluster)) == 2
        finish(cluster, recorder)


def test_a_member_that_was_frozen_during_its_removal_learns_of_it() -> None:
    """pitfalls 18, 44 and 49: two other members are also added while the follower is frozen."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        away = cluster.others(leader)[0]
        away.pause()
        for name in ("node4", "node5"):
            report = change(cluster, "add", name, address=_address())
            join(cluster, name, report["configuration_file"])
            _wait_until_votes(leader, name)
        change(cluster, "remove", away.name)
        assert away.name not in members(cluster)
        away.resume()
        wait_until(lambda: is_removed(away), f"{away.name} knows that it was removed")
        away.stop()
        away.start()
        assert _is_removed_at_once(away)
        forget(cluster, away.name)
        cluster.wait_until_converged()


def test_a_partitioned_leader_is_removed_by_the_others() -> None:
    """pitfalls 18, 47 and 48: the old leader continues for a moment, but cannot commit anything.

    It learns of its removal when the partition heals.
    """
    recorder = Recorder()
    with partitionable_cluster() as (cluster, network):
        live = list(cluster)
        with Load(live, recorder=recorder, clients=6) as load:
            load.wait_for_acknowledged(30)
            old = cluster.wait_for_leader()
            network.isolate(old.name)
            rest = cluster.others(old)
            cluster.wait_for_leader(rest)
            change(cluster, "remove", old.name)
            assert old.name not in members(cluster)
            load.wait_for_acknowledged(30)
            network.heal()
            live.remove(old)
            wait_until_removed(old)
            load.wait_for_acknowledged(30)
        forget(cluster, old.name)
        finish(cluster, recorder)


def _address() -> str:
    return f"tcp://127.0.0.1:{free_port()}"


def _wait_until_votes(leader: Node, name: str) -> None:
    """Wait until the leader reports `name` as a voter."""

    def votes() -> bool:
        status = leader.status() or {"members": []}
        return any(
            each["name"] == name and each["membership"] == "voter" for each in status["members"]
        )

    wait_until(votes, f"{name} is a voter")


def _is_removed_at_once(node: Node) -> bool:
    """True if it knows this right after a restart, before anybody could tell it again."""
    return bool(node.wait_until_up()["removed"])


def test_a_change_that_would_lose_the_quorum_is_refused() -> None:
    """A change that would lose the quorum is refused, also in a dry run, and nothing is changed."""
    with Cluster(3, **STEADY).start() as cluster:
        leader = cluster.wait_for_leader()
        dead, other = cluster.others(leader)
        cluster.wait_until_converged()
        dry = change(cluster, "remove", other.name, dry_run=True)
        assert (dry["before"]["tolerates"], dry["after"]["tolerates"]) == (1, 0)
        assert dry["refused"] is None
        dead.kill()
        wait_until(
            lambda: change(cluster, "remove", other.name, dry_run=True)["refused"] is not None,
            f"the leader notices that {dead.name} is dead",
        )
        report = change(cluster, "remove", other.name, may_refuse=True)
        assert report["forcible"]
        assert f"only {leader.name} responds, and 2 are needed" in report["refused"]
        assert sorted(members(cluster)) == ["node1", "node2", "node3"]
        assert change(cluster, "remove", dead.name)["refused"] is None
        assert sorted(members(cluster)) == sorted([leader.name, other.name])


def test_a_member_moves_to_another_address() -> None:
    """All nodes use the new address at once, and also after a restart with their old files."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        moved, other = cluster.others(leader)
        address = _address()
        report = change(cluster, "set_address", moved.name, address=address)
        assert report["refused"] is None
        moved.stop()
        moved.settings["listen"] = address
        del moved.settings["advertise"]
        moved.settings["members"] = {**moved.settings["members"], moved.name: address}
        moved.start()
        cluster.wait_for_leader()
        cluster.wait_until_writable(leader)
        other.stop()
        other.start()
        cluster.wait_for_leader()
        cluster.wait_until_converged()
        for node in (leader, other):
            assert _address_of(node, moved.name) == address


def _address_of(node: Node, name: str) -> str:
    return str(node.member(name)["address"])


def test_a_drained_node_does_not_lead_after_a_restart() -> None:
    with Cluster(3, **STEADY).start() as cluster:
        leader = cluster.wait_for_leader()
        with leader.client() as client:
            assert client.call("Node.Drain") == {"name": leader.name}
        wait_until(lambda: cluster.wait_for_leader() is not leader, "another one leads")
        leader.stop()
        leader.start()
        others = cluster.others(leader)
        for _ in range(3):
            old = cluster.wait_for_leader()
            assert old is not leader
            with old.client() as client:
                new = client.call("Node.TransferLeadership", timeout_ms=20_000)["leader"]
            assert new in {each.name for each in others}
        assert wait_until(lambda: _drained(others[0]), "a member is drained") == [leader.name]
        with others[0].client() as client:
            assert client.call("Node.Undrain", name=leader.name) == {"name": leader.name}
            wait_until(lambda: _can_lead(cluster, leader), f"{leader.name} leads again")


def _drained(asked: Node) -> list[str]:
    """Only those that answer in time."""
    return [each["name"] for each in asked.wait_until_up()["members"] if each["drained"]]


def _can_lead(cluster: Cluster, node: Node) -> bool:
    try:
        with cluster.wait_for_leader().client() as client:
            client.call("Node.TransferLeadership", name=node.name, timeout_ms=3000)
    except CallError:
        return False
    return cluster.wait_for_leader() is node


def test_a_learner_receives_all_data_and_stays_a_learner_until_it_is_promoted() -> None:
    """pitfall 45: it stays a learner when all nodes are restarted."""
    with Cluster(3).start() as cluster:
        report = change(cluster, "add", "node4", address=_address(), learner=True)
        join(cluster, "node4", report["configuration_file"])
        cluster.wait_until_writable(cluster["node1"], "a", "1")
        wait_until(lambda: (cluster["node4"].status() or {}).get("role") == "learner", "it learns")
        cluster.kill_all()
        cluster.start()
        cluster.wait_until_converged()
        assert members(cluster)["node4"] == "learner"
        with cluster["node4"].client() as client:
            assert client.get("a") == "1"
        change(cluster, "promote", "node4")
        wait_until_voter(cluster, "node4")
