"""A node repairs an incomplete write after a crash, and corrupt files while it runs. It refuses
to start with other corruption."""

from __future__ import annotations

import json
import signal
from pathlib import Path

from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.load import read_back
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.system.large_verification import start_verification
from tests.system.tracing import Trace, require_strace

WRITES = "pwrite64,pwritev,pwritev2,fdatasync"


def test_an_incomplete_last_write_is_removed_and_fetched_again() -> None:
    """pitfall 69, 72: a follower is killed before its fdatasync, and half of its write is
    missing."""
    require_strace()
    with Cluster(3, **STEADY).start() as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        cluster.wait_until_writable(leader, "a", "1")
        cluster.wait_until_converged()
        segment, data = _killed_before_its_sync(cluster, leader, follower)
        end = len(data.rstrip(b"\0"))
        segment.write_bytes(data[: end - 700] + bytes(len(data) - end + 700))
        cluster.start()
        assert "removed an incomplete write" in follower.log_of_this_life
        assert segment.name in follower.log_of_this_life
        cluster.wait_until_converged()
        assert read_back(follower, ["key"], Recorder()) == {"key": "x" * 2000}


def test_a_node_refuses_to_start_if_its_log_has_lost_an_applied_entry() -> None:
    """pitfall 70: the same gap in an entry that was acknowledged and applied is not a torn
    write."""
    with Cluster(3, **STEADY).start() as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        cluster.wait_until_writable(leader, "key", "x" * 2000)
        cluster.wait_until_converged()
        with follower.client() as client:
            client.items()  # a list flushes the state
        follower.kill()
        segment = _newest_segment(follower)
        data = segment.read_bytes()
        end = len(data.rstrip(b"\0"))
        damaged = data[: end - 700] + bytes(len(data) - end + 700)
        segment.write_bytes(damaged)
        follower.start()
        follower.wait_for_exit(65)
        assert "were applied" in follower.log_of_this_life
        assert segment.read_bytes() == damaged, "nothing was changed, it says"
        segment.write_bytes(data)
        cluster.start()
        cluster.wait_until_converged()


def test_a_node_refuses_to_start_with_a_corrupt_log_and_leaves_it_unchanged() -> None:
    """pitfall 70: status 65, with file, offset, indexes and what to do. The old file still
    works."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        for number in range(5):
            cluster.wait_until_writable(leader, f"key{number}", "x" * 500)
        cluster.wait_until_converged()
        follower.kill()
        segment = _newest_segment(follower)
        data = segment.read_bytes()
        place = data.index(b"x" * 500) + 100
        damaged = data[:place] + b"y" + data[place + 1 :]
        segment.write_bytes(damaged)
        for _ in range(2):
            follower.start()
            follower.wait_for_exit(65)
            assert segment.name in follower.log_of_this_life
            assert "byte" in follower.log_of_this_life
            assert "may be corrupt or missing" in follower.log_of_this_life
            assert "Traceback" not in follower.log_of_this_life
            assert segment.read_bytes() == damaged
        segment.write_bytes(data)
        cluster.start()
        cluster.wait_until_converged()


def test_a_node_refuses_to_start_with_a_corrupt_term_and_vote() -> None:
    """pitfall 1, 70: the node must never start with term 0 and no vote."""
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        node.kill()
        file = node.data / "hard-state"
        data = file.read_bytes()
        file.write_bytes(bytes(len(data)))
        node.start()
        node.wait_for_exit(65)
        assert "hard-state" in node.log_of_this_life
        file.write_bytes(data)
        cluster.start()


def test_a_running_node_repairs_a_corrupt_log_and_starts_again() -> None:
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        cluster.wait_until_writable(node, "key", "x" * 500)
        segment = _newest_segment(node)
        with segment.open("r+b") as file:
            file.seek(file.read().index(b"x" * 500))
            file.write(b"y")
        with start_verification(node) as command:
            result = json.loads(command.communicate()[0])
        assert (command.returncode, result["repaired"]) == (1, True)
        assert [damage["file"] for damage in result["damage"]] == [str(segment)]
        assert "repaired corrupt data" in node.log_of_this_life
        node.stop()
        cluster.start()
        assert read_back(node, ["key"], Recorder()) == {"key": "x" * 500}


def test_a_deleted_state_is_rebuilt_from_the_log() -> None:
    """pitfall 53, 61: the database can be deleted, because the log contains everything in it."""
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        cluster.wait_until_writable(node, "a", "1")
        node.kill()
        for file in (node.data / "state").iterdir():
            file.unlink()
        cluster.start()
        assert read_back(node, ["a"], Recorder()) == {"a": "1"}


def _killed_before_its_sync(cluster: Cluster, leader: Node, follower: Node) -> tuple[Path, bytes]:
    """The segment with an entry that `follower` has written but not acknowledged, and its
    content."""
    with Trace(follower, WRITES, "fdatasync:signal=SIGKILL:when=1"):
        cluster.wait_until_writable(leader, "key", "x" * 2000)
        follower.wait_for_exit(-signal.SIGKILL)
    segment = _newest_segment(follower)
    data = segment.read_bytes()
    assert b"x" * 2000 in data
    return segment, data


def _newest_segment(node: Node) -> Path:
    """The last file of the log that has entries. There may be an empty one after it."""
    used = [
        path for path in sorted((node.data / "wal").glob("*.seg")) if any(path.read_bytes()[512:])
    ]
    return used[-1]
