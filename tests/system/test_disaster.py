"""A cluster that has lost its majority, or all nodes, continues with what is left."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from raftd.client import Client, Refused
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.commands import raftd
from tests.support.daemons.node import Node
from tests.support.daemons.restoring import (
    contents,
    digest,
    first_command,
    next_command,
    restore,
    restore_all,
)
from tests.support.waiting import wait_until


def filled(cluster: Cluster, count: int = 30) -> dict[str, str]:
    leader = cluster.wait_for_leader()
    written = {f"key{number}": f"value{number}" for number in range(count)}
    with leader.client() as client:
        for key, value in written.items():
            client.put(key, value)
    cluster.wait_until_converged()
    return written


def test_one_survivor_becomes_a_cluster_that_refuses_the_former_members() -> None:
    with Cluster(3).start() as cluster:
        written = filled(cluster)
        cluster.kill_all()
        survivor, dead, _ = cluster
        shown = raftd("recover", survivor.data, status=64)
        raftd("recover", survivor.data, "--yes", digest(shown))
        survivor.start()
        wait_until(lambda: (survivor.status() or {}).get("writable"), "it can write alone")
        assert contents(survivor) == written
        with survivor.client() as client:
            client.put("key-new", "x")
        with (
            Client(survivor.socket) as program,
            pytest.raises(Refused, match="older data about a minute ago, and grants no lease yet"),
        ):
            program.session()
        dead.start()  # its disk still works after all
        dead.wait_for_log("refuse")
        wait_until(
            lambda: "another cluster" in dead.log_of_this_life + survivor.log_of_this_life,
            "one of them says why",
        )
        assert contents(survivor) == written | {"key-new": "x"}
        status = survivor.status()
        assert status is not None
        assert [member["name"] for member in status["members"]] == [survivor.name]


def test_a_backup_of_the_last_disk_becomes_a_whole_cluster(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    with Cluster(3).start() as old:
        written = filled(old)
        old.kill_all()
        raftd("recover", old["node2"].data, "--to", file)
        raftd("inspect", old["node2"].data)
    with Cluster(3, label="restored") as new:
        restore_all(new, file)
        new.start()
        assert contents(new.wait_for_leader()) == written
        new.wait_until_writable(new["node1"], "key-new")
        new.wait_until_converged()
        new.kill_all()
        new.start()
        assert contents(new["node3"]).items() >= written.items()


def test_a_host_that_was_restored_with_another_first_index_is_refused(tmp_path: Path) -> None:
    """Two people restore hosts at the same time, and both begin without --first-index."""
    file = tmp_path / "backup"
    with Cluster(1).start() as old:
        written = filled(old)
        last = old["node1"].wait_until_up()["members"][0]["last_index"]
        old.kill_all()
        raftd("recover", old["node1"].data, "--to", file)
    with Cluster(3) as new:
        one, two, wrong = new
        command = next_command(restore(one, first_command(new, file)))
        restore(two, command)
        restore(wrong, first_command(new, file))
        for node in new:
            node.start()
        leader = new.wait_for_leader([one, two])
        reason = "were restored with different values of --first-index"
        wrong.wait_for_log(reason)
        wait_until(lambda: reason in problem(leader, wrong), "the leader reports it too")
        assert not wrong.wait_until_up()["writable"]
        with leader.client() as client:
            assert client.put("key-new", "x") >= last + 10**9

        wrong.kill()  # now do what the message says
        shutil.rmtree(wrong.data)
        restore(wrong, command)
        wrong.start()
        new.wait_until_converged()
        assert contents(wrong) == written | {"key-new": "x"}


def problem(asked: Node, about: Node) -> str:
    """What `raftctl status` shows as the problem of a member."""
    member = asked.member(about.name)
    return str(member.get("problem"))


def test_a_corrupt_last_disk_is_repaired_and_then_recovered() -> None:
    """pitfall 70: a log that a repair has shortened never returns as a member."""
    with Cluster(3).start() as cluster:
        written = filled(cluster)
        node = cluster["node2"]
        cluster.kill_all()
        segment = max((node.data / "wal").glob("*.seg"))
        data = bytearray(segment.read_bytes())
        data[len(data.rstrip(b"\0")) // 2] ^= 1
        segment.write_bytes(data)
        shown = raftd("repair", node.data, status=64)
        assert "THIS LOSES ENTRIES" in shown
        raftd("repair", node.data, "--yes", digest(shown))
        node.start()
        node.wait_for_exit(65)
        assert "cannot rejoin" in node.log_of_this_life
        raftd("recover", node.data, "--yes", digest(raftd("recover", node.data, status=64)))
        node.start()
        wait_until(lambda: (node.status() or {}).get("writable"), "it can write alone")
        left = contents(node)
        assert 0 < len(left) < len(written)
        assert left.items() <= written.items()
