"""A node with a full disk reports it, gives up leadership, and recovers when space is freed."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Generator
from random import Random

import pytest

from raftd.daemon import reserve
from raftd.exit_status import ExitStatus
from raftd.state_machine.kv.commands import Put
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.store import run
from tests.support.daemons.client import CallError, NoAnswer
from tests.support.daemons.cluster import Cluster, free_port
from tests.support.daemons.load import Load, assert_linearizable, read_back
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.support.waiting import wait_until
from tests.system.small_disk import KIND, LIMITS, PAGE_BYTES, fill, mounted, use_up_inodes

KEYS = [f"key{number}" for number in range(4)]


@contextlib.contextmanager
def small_cluster(kind: str) -> Generator[Cluster, None, None]:
    """Three nodes, each with its own disk that is soon full."""
    with Cluster(3, limits=LIMITS) as cluster:
        for node in cluster:
            cluster.belongings.enter_context(mounted(kind, node.data, 24))
        yield cluster.start()


@pytest.mark.parametrize("kind", sorted({KIND, "ext4"}))
def test_a_leader_with_a_full_disk_steps_down_and_recovers_when_space_is_freed(kind: str) -> None:
    """pitfall 66, 67, 37: under load. Nothing acknowledged is lost, and the log has no gap."""
    recorder = Recorder()
    with small_cluster(kind) as cluster:
        leader = cluster.wait_for_leader()
        others = cluster.others(leader)
        with Load(others, recorder=recorder, clients=4) as load:
            load.wait_for_acknowledged(50)
            fill(leader.data / "filler")
            with contextlib.suppress(CallError, NoAnswer), leader.client() as client:
                for _ in range(100):
                    client.put("big", "x" * 40_000, 1000)
            wait_until(
                lambda: "disk full" in _problem(leader), f"{leader.name} says its disk is full"
            )
            successor = cluster.wait_for_leader(others)
            assert successor is not leader
            load.wait_for_acknowledged(50)
            assert "disk full" in _problem(leader)
            (leader.data / "filler").unlink()
            wait_until(lambda: not _problem(leader), f"{leader.name} works again")
            load.wait_for_acknowledged(20)
        cluster.wait_until_converged()
        leader.kill()
        cluster.start()
        cluster.wait_until_converged()
        for node in cluster:
            read_back(node, KEYS, recorder)
    assert_linearizable(recorder.operations())


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_the_only_voter_starts_although_its_disk_filled_up_while_it_was_stopped(kind: str) -> None:
    with Cluster(1, limits=LIMITS) as cluster:
        (node,) = cluster
        cluster.belongings.enter_context(mounted(kind, node.data, 24))
        cluster.start().wait_until_writable(node, "a", "1")
        for _ in range(3):
            node.stop()
            _start_on_a_full_disk(node)
        (node.data / "filler").unlink()
        cluster.wait_until_writable(node, "b", "2")
        with node.client() as client:
            assert client.get("a") == "1"


@pytest.mark.parametrize(("kind", "seed"), [(KIND, 0), ("xfs", 1), ("ext4", 2), ("ext4", 3)])
def test_a_node_restarts_although_its_disk_filled_up_while_it_ran(
    kind, seed, tmp_path, monkeypatch
):
    """The state's write-ahead log has more pages than the database file can take, and each start
    issues a certificate for the etcd port."""
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(tmp_path))
    etcd = {"listen": f"https://127.0.0.1:{free_port()}"}
    random = Random(seed)
    acknowledged = {}
    with Cluster(1, limits=LIMITS, etcd=etcd) as cluster:
        (node,) = cluster
        cluster.belongings.enter_context(mounted(kind, node.data, 24))
        cluster.start().wait_until_writable(node, "a", "1")
        fill_at = random.randint(15, 40)
        with pytest.raises((CallError, NoAnswer)), node.client() as client:
            for number in range(1000):
                if number == fill_at:
                    fill(node.data / "filler")
                value = random.randbytes(10_000).hex()
                client.put(f"key{number}", value, 4000)
                acknowledged[f"key{number}"] = value
        assert len(acknowledged) >= fill_at
        for _ in range(3):
            random.choice([node.stop, node.kill])()
            _start_on_a_full_disk(node)
            _assert_reserve_is_left(node)
        (node.data / "filler").unlink()
        cluster.wait_until_writable(node, "b", "2")
        with node.client() as client:
            assert {key: client.get(key) for key in acknowledged} == acknowledged
        assert "corrupt" not in node.log


@pytest.mark.parametrize("free_kib", [0, 12, 24])
def test_a_node_starts_although_the_free_space_is_too_small_for_sqlites_index(free_kib):
    """This small file system has blocks of 1 KiB, so SQLite maps an index with holes."""
    with Cluster(1, limits=LIMITS) as cluster:
        (node,) = cluster
        cluster.belongings.enter_context(mounted("ext4", node.data, 24))
        cluster.start().wait_until_writable(node, "a", "1")
        node.kill()
        (node.data / "state/kv.db-shm").unlink()
        spare = node.data / "spare"
        spare.write_bytes(bytes(free_kib << 10))
        fill(node.data / "filler")
        spare.unlink()
        _start_without_space(node)
        (node.data / "filler").unlink()
        cluster.wait_until_writable(node, "b", "2")
        with node.client() as client:
            assert client.get("a") == "1"


def test_a_node_on_a_full_btrfs_exits_for_a_retry_and_starts_when_space_is_free():
    """The free space is enough for the PID, but not for a change of SQLite's mapped index."""
    with Cluster(1, limits=LIMITS) as cluster:
        (node,) = cluster
        cluster.belongings.enter_context(mounted("btrfs", node.data, 24))
        cluster.start().wait_until_writable(node, "a", "1")
        node.kill()
        spare = node.data / "spare"
        spare.write_bytes(bytes(12 << 10))
        fill(node.data / "filler")
        spare.unlink()
        subprocess.run(["sync", "--file-system", node.data], check=True)
        _exits_for_a_retry(node, "free some space")
        (node.data / "filler").unlink()
        subprocess.run(["sync", "--file-system", node.data], check=True)
        cluster.start().wait_until_writable(node, "b", "2")
        assert read_back(node, ["a"], Recorder()) == {"a": "1"}


def test_exhausted_inodes_are_reported_while_the_node_runs_and_when_it_starts():
    with Cluster(1, limits=LIMITS) as cluster:
        (node,) = cluster
        cluster.belongings.enter_context(mounted("ext4", node.data, 24, inodes=128))
        cluster.start().wait_until_writable(node, "a", "1")
        use_up_inodes(node.data / "other")
        wait_until(lambda: _about_inodes(node) == ["disk-low"], "it warns")
        with pytest.raises((CallError, NoAnswer)), node.client() as client:
            for _ in range(100):
                client.put("big", "x" * 40_000, 1000)
        wait_until(lambda: _about_inodes(node) == ["disk-full"], "it reports the cause")
        node.stop()
        (node.data / "state/reserve").unlink()
        use_up_inodes(node.data / "other/more")
        _exits_for_a_retry(node, "no free inodes (see `df -i`)")
        shutil.rmtree(node.data / "other")
        cluster.start().wait_until_writable(node, "b", "2")
        assert _about_inodes(node) == []


def _about_inodes(node: Node) -> list[str]:
    return [
        finding["code"]
        for finding in node.wait_until_up()["findings"]
        if "inodes" in finding["cause"] and finding["command"] == f"df -i {node.data}"
    ]


def _exits_for_a_retry(node: Node, message: str) -> None:
    node.start()
    wait_until(lambda: not node.running or node.status(), "it starts, or does not")
    assert node.returncode == ExitStatus.TRY_AGAIN, node.log_of_this_life
    assert message in node.log_of_this_life


def _assert_reserve_is_left(node: Node) -> None:
    """The file system may have taken a few blocks for its own records."""
    size_bytes = (node.data / "state/reserve").stat().st_size
    assert size_bytes >= reserve.RUNNING_BYTES - 8 * PAGE_BYTES


def _start_on_a_full_disk(node: Node) -> None:
    fill(node.data / "filler")
    _start_without_space(node)


def _start_without_space(node: Node) -> None:
    node.start()
    wait_until(lambda: not node.running or node.status(), "it starts, or does not")
    assert node.running, node.log_of_this_life
    wait_until(lambda: _has_disk_finding(node), "it reports the lack of space")


def _has_disk_finding(node: Node) -> bool:
    codes = {each["code"] for each in node.wait_until_up()["findings"]}
    return not codes.isdisjoint({"disk-low", "disk-full"})


def test_a_snapshot_that_fails_for_lack_of_space_leaves_no_file(tmp_path):
    (disk := tmp_path / "disk").mkdir()
    with mounted("tmpfs", disk, 1), contextlib.closing(SqliteState(tmp_path)) as store:
        run(store, *(Put(b"%d" % number, bytes(100_000)) for number in range(40)))
        with pytest.raises(OSError, match="disk full"):
            store.snapshot(disk / "1.tmp")
        assert not list(disk.iterdir())


def test_a_follower_that_starts_on_a_full_disk_reports_it_and_recovers() -> None:
    """pitfall 67: the node has crashed, so it could reserve no space when it stopped."""
    with small_cluster(KIND) as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        cluster.wait_until_writable(leader, "a", "1")
        cluster.wait_until_converged()
        follower.kill()
        fill(follower.data / "filler")
        follower.start()
        wait_until(lambda: not follower.running or follower.status(), "it starts, or does not")
        assert follower.running, follower.log_of_this_life
        for number in range(30):
            cluster.wait_until_writable(leader, "b", f"{number}" + "x" * 20_000)
        wait_until(lambda: "disk full" in _problem(follower), "it says so")
        cluster.wait_until_writable(leader, "a", "2")
        (follower.data / "filler").unlink()
        cluster.start()
        cluster.wait_until_converged()
        assert read_back(follower, ["a"], Recorder()) == {"a": "2"}


def _problem(node: Node) -> str:
    assert node.running, f"{node.name} ended with status {node.returncode}"
    status = node.status()
    if status is None:
        return ""
    own = next(each for each in status["members"] if each["name"] == node.name)
    return own["problem"] or ""
