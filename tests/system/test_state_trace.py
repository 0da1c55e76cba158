"""A real cluster writes a state trace, which the specification accepts."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftd.state_trace.file import VARIABLE
from tests.raftd.state_trace.specification import judge
from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until


def test_the_specification_allows_the_trace_of_a_real_cluster(tmp_path: Path) -> None:
    traces = tmp_path / "traces"
    with Cluster(3, **STEADY, state_trace=str(traces)) as cluster:
        leader = cluster.start().wait_for_leader()
        _write(leader, 10)
        cluster.wait_until_converged()
        follower = cluster.others(leader)[0]
        _wait_until_known(leader, follower)
        follower.stop()
        _write(leader, 3)
        follower.start()
        follower.wait_until_up()
        cluster.wait_until_converged()
        leader.stop()
        _write(cluster.wait_for_leader(), 3)
        cluster.kill_all()
    paths = sorted(traces.glob("*.ndjson"))
    assert [path.stem for path in paths] == ["node1", "node2", "node3"]
    lines = [line for path in paths for line in path.read_bytes().splitlines(keepends=True)]
    counts = judge(sorted(lines, key=lambda line: line.split(b":", 2)[2]))
    assert counts["Replicate"] >= 16
    assert counts["BecomeLeader"] >= 2
    assert counts["InitState"] == 4


def test_no_trace_is_written_by_default(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node writes a trace only if the setting or the environment variable asks for one."""
    with Cluster(1) as cluster:
        cluster.start()
        assert not list(cluster.directory.rglob("*.ndjson"))
        node = cluster["node1"]
        node.stop()
        monkeypatch.setenv(VARIABLE, str(tmp_path))
        cluster.start()
        assert (tmp_path / "node1.ndjson").stat().st_size


def test_a_node_exits_if_it_cannot_write_its_trace(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with Cluster(1, state_trace=str(tmp_path / "file")) as cluster:
        node = cluster["node1"]
        node.start()
        node.wait_for_exit(78)
        assert "state_trace: cannot write" in node.log


def _wait_until_known(leader: Node, follower: Node) -> None:
    """Wait until the leader knows all that the follower has. Then it sends nothing twice, which the
    specification does not allow (raftd/state_trace)."""

    def known() -> bool:
        members = leader.wait_until_up()["members"]
        of = {each["name"]: each for each in members}
        return bool(of[follower.name]["match_index"] == of[leader.name]["last_index"])

    wait_until(known, f"{leader.name} knows what {follower.name} has")


def _write(node: Node, count: int) -> None:
    with node.client() as client:
        for number in range(count):
            client.put(f"key{number}", "value")
