"""The checks of a sender's identity: other clusters, wiped nodes, old copies and non-members."""

from __future__ import annotations

import shutil
from pathlib import Path

import msgspec
import pytest
import trio
from trio.testing import MockClock

from raftd.node.peers.peers import FOREIGN_CALL_S, PeerRefused
from raftd.raft.messages import RequestVoteRequest, RequestVoteResponse
from raftd.scheduler.future import Future
from raftd.transport.transport import Unreachable
from raftd.transport.trust import VerifiedPeer
from raftd.wire import codec
from raftd.wire.client_messages import RefusedResponse, ReportRequest, ReportResponse
from raftd.wire.codec import Envelope
from tests.raftd.node.cluster import Cluster, running, until


async def ask(cluster: Cluster, envelope: Envelope, certified: str | None = None) -> object:
    sender = None if certified is None else VerifiedPeer(certified)
    answer = await cluster.network.handlers["n1"](codec.encode(envelope), sender)
    return None if answer is None else codec.decode(answer).message


def genuine(cluster: Cluster) -> Envelope:
    """A message as n2 would send it to n1."""
    identity = cluster["n2"].disk.identity
    return Envelope(
        identity.cluster_id,
        "n2",
        identity.node_id,
        identity.incarnation,
        "n1",
        ReportRequest(),
        cluster["n1"].disk.identity.node_id,
    )


@pytest.mark.parametrize(
    ("field", "value", "reason"),
    [
        ("cluster_id", bytes(16), "another cluster"),
        ("recipient", "n3", "expects n3 at this address, not n1"),
        ("sender", "n1", "another node is also named n1"),
        ("node_id", bytes(16), "a different node ID"),
        ("recipient_id", bytes(16), "by a different node ID"),
        ("incarnation", 0, "old copy"),
    ],
)
async def test_a_message_with_a_wrong_identity_is_refused_with_the_reason(
    autojump_clock: MockClock, tmp_path: Path, field: str, value: object, reason: str
) -> None:
    """pitfall 10, 11, 12: the sender is told the reason, and the known peers do not change."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        await cluster["n1"].put("a", "1")
        message = genuine(cluster)
        assert not isinstance(await ask(cluster, message), RefusedResponse)
        known = cluster["n1"].disk.known_peers
        answer = await ask(cluster, msgspec.structs.replace(message, **{field: value}))
        assert isinstance(answer, RefusedResponse)
        assert reason in answer.reason
        assert cluster["n1"].disk.known_peers == known


async def test_a_node_warns_while_its_former_cluster_calls_it(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        node = (await cluster.leader()).node

        async def warnings() -> list[str]:
            found = (await node.status(timeout=1)).findings
            return [each.cause for each in found if each.code == "member-warning"]

        await ask(cluster, Envelope(b"c" * 16, "n2", bytes(16), 1, "n1", ReportRequest()))
        (cause,) = await warnings()
        assert cause.startswith("n2 belongs to another cluster")
        await trio.sleep(FOREIGN_CALL_S + 1)
        assert not await warnings()


async def test_nodes_that_were_restored_differently_report_what_differs(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The message says what differs. A later answer that shows no id does not replace it."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        message = genuine(cluster)
        own = message.cluster_id
        index = int.from_bytes(own[8:], "big")
        other_index = own[:8] + (index ^ 5).to_bytes(8, "big")
        for other, reason in (
            (other_index, f"different values of --first-index, {index} and {index ^ 5}"),
            (bytes(8) + own[8:], "from different backups, or with different members"),
        ):
            answer = await ask(cluster, msgspec.structs.replace(message, cluster_id=other))
            assert isinstance(answer, RefusedResponse)
            assert reason in answer.reason
        refusal = RefusedResponse("you are not in this cluster")
        data = codec.encode(msgspec.structs.replace(message, cluster_id=bytes(16), message=refusal))
        cluster.network.handlers["n2"] = lambda *_: Future.done(data)
        with pytest.raises(Unreachable):
            await cluster["n1"].node.peers.call("n2", ReportRequest(), 1)
        assert reason in cluster["n1"].node.peers.refused["n2"]


async def test_a_certificate_does_not_authenticate_another_member(
    autojump_clock: MockClock, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        await cluster["n1"].put("a", "1")
        message = genuine(cluster)
        assert isinstance(await ask(cluster, message, "n2"), ReportResponse)
        assert await ask(cluster, message, "n3") is None
        assert "refused a message: a node with the certificate of n3 claims to be n2" in caplog.text
        assert cluster["n1"].node.peers.refused == {}, "n2 itself has done nothing wrong"


@pytest.mark.parametrize("term", [2**32 + 100, 2**63 - 1])
async def test_an_implausibly_high_term_is_refused(
    autojump_clock: MockClock, tmp_path: Path, term: int
) -> None:
    """pitfall 13: after the highest possible term, no leader could be elected."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        state = cluster["n1"].node.core.state
        before = state.current_term
        request = RequestVoteRequest(term, 10**6, before, 10**6)
        answer = await ask(cluster, msgspec.structs.replace(genuine(cluster), message=request))
        assert isinstance(answer, RefusedResponse)
        assert f"term {term}" in answer.reason
        assert state.current_term == before
        assert cluster["n1"].disk.recovered.hard_state.current_term <= before
        await leader.put("a", "1")


async def test_a_refusal_does_not_reveal_the_cluster_id_or_the_node_id(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        message = msgspec.structs.replace(genuine(cluster), cluster_id=bytes(16))
        answer = await cluster.network.handlers["n1"](codec.encode(message), None)
        identity = cluster["n1"].disk.identity
        for secret in (identity.cluster_id, identity.node_id):
            assert secret not in (answer or b"")
            assert secret.hex().encode() not in (answer or b"")


async def test_garbage_gets_no_answer(autojump_clock: MockClock, tmp_path: Path) -> None:
    """pitfall 77"""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        handler = cluster.network.handlers["n1"]
        for data in (b"", b"RAFT", b"\xff" * 100, codec.encode(genuine(cluster))[:-3]):
            assert await handler(data, None) is None
        await cluster["n1"].put("a", "1")


async def test_a_request_may_be_done_though_its_answer_is_for_another_node_id(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        answer = msgspec.structs.replace(genuine(cluster), recipient_id=bytes(16))
        replies = [ReportResponse(b""), RefusedResponse("no")]
        for reply, error in zip(replies, (Unreachable, PeerRefused), strict=True):
            data = codec.encode(msgspec.structs.replace(answer, message=reply))
            cluster.network.handlers["n2"] = lambda *_, data=data: Future.done(data)
            with pytest.raises(error):
                await cluster["n1"].node.peers.call("n2", ReportRequest(), 1)


async def test_a_wiped_node_is_refused_on_both_sides_and_its_old_directory_is_welcome(
    autojump_clock: MockClock,
    tmp_path: Path,
) -> None:
    """pitfall 7, 9: without any traffic it neither votes nor counts."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        wiped = next(name for name in cluster.names if name != leader.name)
        await until(lambda: len(leader.disk.known_peers) == 2)
        await cluster.crash(wiped)
        shutil.move(cluster[wiped].directory, tmp_path / "kept")
        await cluster.start(wiped)
        await until(lambda: wiped in leader.node.peers.refused)
        await until(lambda: leader.name in cluster[wiped].node.peers.refused_by)
        await trio.sleep(10)
        assert cluster[wiped].node.core.state.log.last_index == 0
        status = await leader.node.status(timeout=1)
        assert status.failures_tolerated == 0
        member = next(each for each in status.members if each.name == wiped)
        assert not member.reachable
        assert "a different node ID" in (member.problem or "")
        assert "refused by" in (cluster[wiped].node.report().problem or "")

        await cluster.crash(wiped)
        shutil.rmtree(cluster[wiped].directory)
        shutil.move(tmp_path / "kept", cluster[wiped].directory)
        await cluster.start(wiped)
        await until(lambda: wiped not in leader.node.peers.refused)
        assert await cluster[wiped].get("a", timeout=30) == "1"


async def test_a_wiped_node_cannot_make_a_majority(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 7: with one more down, the wiped node's vote would elect a leader without data."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        others = [name for name in cluster.names if name != leader.name]
        for name in cluster.names:
            await until(lambda name=name: len(cluster[name].disk.known_peers) == 2)  # type: ignore[misc]
        for name in [leader.name, others[0]]:
            await cluster.crash(name)
        shutil.rmtree(cluster[others[0]].directory)
        await cluster.start(others[0])
        await trio.sleep(30)
        assert cluster.leaders() == []


async def test_a_peer_at_the_wrong_address_is_rejected(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 11: the right cluster answers, but it is another node."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        cluster.network.addresses = {"n2": "n3", "n3": "n2"}
        await trio.sleep(5)
        assert sum(cluster[name].node.peers.rejections for name in cluster.names) > 0
        cluster.network.addresses = {}
        await cluster["n1"].put("a", "1", timeout=30)


async def test_the_answer_of_another_membership_counts_for_nothing(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """A new n2, of whose admission n1 has not heard, may ask, and is answered (pitfalls 20, 44);
    but where n1 counts votes, n2 is the one that was there before (pitfall 7)."""
    async with running(tmp_path) as cluster:
        await cluster.leader()
        newer = (99).to_bytes(8, "big") + bytes(8)
        cluster.network.isolate("n2", cluster.names)
        await trio.sleep(1)

        def another_n2(data: bytes, certified: str | None) -> Future[bytes | None]:
            del certified
            request = codec.decode(data)
            assert isinstance(request.message, RequestVoteRequest)
            vote = RequestVoteResponse(1, vote_granted=True, request_id=request.message.request_id)
            answer = msgspec.structs.replace(genuine(cluster), node_id=newer, message=vote)
            return Future.done(codec.encode(answer))

        cluster.network.heal()
        cluster.network.handlers["n2"] = another_n2
        ask_vote = RequestVoteRequest(1, 0, 0, request_id=1)
        with pytest.raises(Unreachable, match="was added in entry 99, and is not the member"):
            await cluster["n1"].node.peers.call("n2", ask_vote, 5)
        request = msgspec.structs.replace(genuine(cluster), node_id=newer, message=ask_vote)
        assert isinstance(await ask(cluster, request), RequestVoteResponse)
        old = await ask(cluster, genuine(cluster))
        assert not isinstance(old, RefusedResponse), "n1 has not heard that it is none any more"
