"""Messages from nodes that are not members, but claim to have been admitted recently."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.node.peers import admission
from raftd.node.peers.peers import MAX_WARNINGS, AnyMessage
from raftd.raft.changes import AddMember, RemoveMember
from raftd.raft.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    RequestVoteRequest,
    RequestVoteResponse,
)
from raftd.transport.trust import VerifiedPeer
from raftd.wire import codec
from raftd.wire.client_messages import (
    DrainRequest,
    FailedResponse,
    RefusedResponse,
    ReportRequest,
    ReportResponse,
)
from raftd.wire.codec import Envelope
from tests.raftd.node.cluster import Host, running, until
from tests.raftd.node.stranger_requests import LATER, questions


async def ask(
    host: Host, name: str, message: AnyMessage, node_id: bytes = LATER
) -> AnyMessage | None:
    """What `node` says to `name`, whose certificate is in order."""
    answer = await send(host, name, message, node_id)
    return None if answer is None else codec.decode(answer).message


async def send(host: Host, name: str, message: AnyMessage, node_id: bytes) -> bytes | None:
    envelope = Envelope(host.cluster.cluster_id, name, node_id, 1 << 32 | 5, host.name, message)
    return await host.cluster.network.handlers[host.name](
        codec.encode(envelope), VerifiedPeer(name)
    )


async def is_refused(host: Host, name: str, node_id: bytes = LATER) -> bool:
    answers = [await ask(host, name, message, node_id) for message in questions()]
    return all(isinstance(answer, RefusedResponse | FailedResponse) for answer in answers)


async def test_the_only_node_answers_nobody(autojump_clock: MockClock, tmp_path: Path) -> None:
    """Not even before it leads."""
    async with running(tmp_path, 1) as cluster:
        assert cluster.leaders() == []
        assert await is_refused(cluster["n1"], "x")
        leader = await cluster.leader()
        term = leader.node.core.state.current_term
        assert term < 100
        assert await is_refused(leader, "x")
        assert leader.node.core.state.current_term == term
        assert await leader.get("greeting") is None
        assert cluster["n1"].disk.known_peers == {}


@pytest.mark.parametrize("node_id", [LATER, bytes(16)])
async def test_the_only_node_does_not_tell_strangers_its_id(
    autojump_clock: MockClock, tmp_path: Path, node_id: bytes
) -> None:
    """A caller that knows the ID is treated as a member that an old copy of the data directory has
    forgotten."""
    async with running(tmp_path, 1) as cluster:
        leader = await cluster.leader()
        for message in questions():
            answer = await send(leader, "x", message, node_id)
            assert answer is not None
            assert leader.disk.identity.node_id not in answer


async def test_a_removed_member_is_refused_by_all_nodes(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """This holds for as long as there is a leader, whatever the removed member claims."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        gone, other = await cluster.followers()
        own_id = gone.disk.identity.node_id
        await leader.node.change_members(
            RemoveMember(gone.name), dry_run=False, force=False, timeout=5
        )
        await until(lambda: gone.node.core.state.is_removed)
        await cluster.crash(gone.name)
        term = leader.node.core.state.current_term
        for host in (leader, other):
            assert await is_refused(host, gone.name)
            assert await is_refused(host, gone.name, own_id)
        await other.put("a", "1")
        assert (cluster.leaders(), leader.node.core.state.current_term) == ([leader], term)


async def test_a_node_without_a_leader_accepts_a_member_that_was_admitted_later(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """If it leads then, it is followed, and no other stranger takes its place."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        vote = RequestVoteRequest(100, 10**6, 99, 1, pre_vote=True)
        assert isinstance(await ask(cluster["n1"], "n4", vote), FailedResponse)
        cluster.network.isolate("n1", cluster.names)
        await trio.sleep(10)
        assert isinstance(await ask(cluster["n1"], "n4", vote), RequestVoteResponse)
        for request_id in range(2, 5):
            heartbeat = AppendEntriesRequest(100, 0, 0, 0, request_id)
            assert isinstance(await ask(cluster["n1"], "n4", heartbeat), AppendEntriesResponse)
            for name in ("n4", "n5"):
                other_id = LATER[:8] + b"somebody"
                answer = await ask(cluster["n1"], name, heartbeat, other_id)
                assert isinstance(answer, FailedResponse | RefusedResponse)
        assert cluster["n1"].node.core.state.leader == "n4"


async def test_a_voter_that_lags_behind_elects_a_member_it_has_not_heard_of(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfalls 20 and 44: without its vote nobody could lead."""
    async with running(tmp_path, priorities={"n2": 0, "n3": 0}) as cluster:
        leader = await cluster.leader()
        cluster.network.isolate("n3", cluster.names)
        report = await leader.node.change_members(
            AddMember("n4", "tcp://n4.test:1"), dry_run=False, force=False, timeout=5
        )
        assert report.index is not None
        cluster.network.isolate("n3", ["n4"])
        await cluster.join("n4", report.index)
        await until(lambda: "n4" in cluster["n2"].node.core.state.committed_configuration.voters)
        await cluster.crash("n1")
        assert not cluster["n3"].node.core.state.has("n4")
        cluster.network.heal()
        await until(lambda: [host.name for host in cluster.leaders()] == ["n4"])
        await cluster["n3"].put("a", "1")


async def test_a_new_node_sends_its_report_but_refuses_a_drain(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """It knows no members yet, and the others have to learn who it is."""
    async with running(tmp_path, 1) as cluster:
        await cluster.join("n9", 99)
        assert isinstance(await ask(cluster["n9"], "n1", ReportRequest()), ReportResponse)
        assert isinstance(
            await ask(cluster["n9"], "n1", DrainRequest(True, True, 1000)), FailedResponse
        )


@pytest.mark.long
async def test_invented_names_use_no_memory(
    autojump_clock: MockClock, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """And what members do is logged all the same."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        host = cluster["n1"]
        await until(lambda: len(host.disk.known_peers) == 2)
        known, said = host.disk.known_peers, len(caplog.messages)
        for number in range(1500):
            await ask(host, f"x{number}", ReportRequest())
            await ask(host, f"x{number}", ReportRequest(), bytes(16))
        assert host.node.peers.refused == {}
        assert host.node.peers.heard.keys() == {"n2", "n3"}
        assert host.disk.known_peers == known
        assert len(caplog.messages) - said == MAX_WARNINGS
        await ask(host, "n2", ReportRequest(), bytes(16))
        assert "n2 returned with a different node ID" in caplog.messages[-1]
        await trio.sleep(60)
        await ask(host, "one-more", ReportRequest())
        assert caplog.messages[-1] == ("refused a message: n1 does not know one-more as a member")


async def test_the_number_of_remembered_unknown_members_is_limited(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        monkeypatch.setattr(admission, "MAX_PEERS", 5)
        cluster.network.isolate("n1", cluster.names)
        await trio.sleep(10)
        vote = RequestVoteRequest(1, 0, 0, 1, pre_vote=True)
        answers = [await ask(cluster["n1"], f"x{number}", vote) for number in range(10)]
        assert len(cluster["n1"].disk.known_peers) == 5
        assert sum(isinstance(answer, RequestVoteResponse) for answer in answers) == 3
        cluster.network.heal()
        await cluster["n1"].put("a", "1", timeout=30)
