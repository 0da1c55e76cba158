"""When the only voter of a cluster campaigns, and when it reports readiness."""

import random
from errno import ENOSPC

import msgspec
import pytest
import trio

from raftd.daemon import readiness
from raftd.raft.changes import AddMember
from raftd.raft.configuration import Configuration
from raftd.raft.raft import Raft
from raftd.raft.state import HardState, Recovered, Role, Settings, SnapshotMetadata
from raftd.state_machine import features
from raftd.storage.disk import DiskFull
from tests.raftd.node.cluster import running
from tests.raftd.node.faults import failing

SHORTEST_S, LONGEST_S = Settings().election_timeout


async def seconds_until_ready(host):
    began, reported = trio.current_time(), []
    await readiness.report(host.node, lambda: reported.append(trio.current_time()))
    (time,) = reported
    return time - began


@pytest.mark.parametrize(
    ("members", "role"),
    [
        (Configuration(("n1",)), Role.CANDIDATE),
        (Configuration(("n1",), learners=("n2",)), Role.CANDIDATE),
        (Configuration(("n2",), learners=("n1",)), Role.FOLLOWER),
        (Configuration(("n1", "n2")), Role.FOLLOWER),
        (Configuration(("n1",), ("n1", "n2")), Role.FOLLOWER),
        (Configuration(("n1", "n2"), ("n1",)), Role.FOLLOWER),
    ],
)
def test_no_other_server_skips_the_election_timeout(members, role):
    recovered = Recovered(HardState(1), SnapshotMetadata(5, 1, members), 5)
    raft = Raft("n1", recovered, Settings(), random.Random(0), lambda *_: b"", now=0)
    raft.campaign_if_only_voter(0)
    raft.timed_out(0)
    assert raft.state.role is role


@pytest.mark.parametrize("priority", [0, 1])
async def test_the_only_voter_can_write_when_it_is_ready(autojump_clock, tmp_path, priority):
    async with running(tmp_path, 1, priorities={"n1": priority}) as cluster:
        cluster.settings = msgspec.structs.replace(cluster.settings, listens=False)
        for _ in range(2):  # a new node with a peer port, then a restart without one
            host = cluster["n1"]
            assert await seconds_until_ready(host) < SHORTEST_S / 10
            assert host.node.feature_level == features.SUPPORTED
            assert (await host.node.status(timeout=1)).writable
            await cluster.crash("n1")
            await cluster.start()


async def test_a_node_of_a_larger_cluster_is_ready_without_a_quorum(autojump_clock, tmp_path):
    async with running(tmp_path, started=("n1",)) as cluster:
        assert await seconds_until_ready(cluster["n1"]) == 0


async def test_the_only_voter_gives_its_learners_time_for_the_clone_check(autojump_clock, tmp_path):
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        learner = AddMember("n2", "tcp://127.0.0.1:2", voter=False)
        await host.node.change_members(learner, dry_run=False, force=False, timeout=5)
        await cluster.crash("n1")
        await cluster.start()
        assert SHORTEST_S <= await seconds_until_ready(host) < LONGEST_S + 0.1
        assert host.role is Role.LEADER


@pytest.mark.parametrize("fault", ["disk full", "disk stalled", "has diverged"])
async def test_the_only_voter_starts_and_reports_why_it_cannot_write(
    autojump_clock, tmp_path, caplog, fault
):
    async with running(tmp_path, 1) as cluster:
        host = cluster["n1"]
        if fault == "disk full":
            mend = failing(host, DiskFull("write", tmp_path, ENOSPC))
        elif fault == "disk stalled":
            host.stalled = trio.Event()
            mend = host.stalled.set
        else:
            host.node.core.health.distrust_state(fault)
            mend = host.node.core.health.trust_state
        assert await seconds_until_ready(host) < 2 * LONGEST_S
        assert f"n1 has started but cannot write: {fault}" in caplog.text
        assert fault in (await host.node.status(timeout=1)).reason
        mend()
        await (await cluster.leader()).put("a", "1")


async def test_the_wait_ends_without_a_known_problem(autojump_clock, tmp_path, caplog):
    async with running(tmp_path, 1) as cluster:
        cluster["n1"].node.core.raft.abstain(3600)
        assert await seconds_until_ready(cluster["n1"]) < readiness.TIMEOUT_S + 1
        assert "cannot write: it has not become the leader yet" in caplog.text
