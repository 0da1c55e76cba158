"""What another node was asked to do, and what came of it: never "nothing" where nobody knows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import cast

import pytest
from trio.testing import MockClock

from raftd.errors import Busy, CallFailed, NoQuorum, OutcomeUnknown, Refused
from raftd.node.peers.peers import AnyMessage, PeerRefused, Peers
from raftd.node.requests.peer_calls import ask
from raftd.scheduler.future import Future
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import DrainRequest, DrainResponse, FailedResponse, ReportRequest
from tests.raftd.node.cluster import Host, running


class Answering:
    """Peers that all say the same."""

    def __init__(self, answer: AnyMessage | Exception) -> None:
        self._answer = answer

    def call(self, peer: str, message: AnyMessage, timeout: float, **options) -> Future[AnyMessage]:
        del peer, message, timeout, options
        if isinstance(self._answer, Exception):
            return Future.failed(self._answer)
        return Future.done(self._answer)


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (Unreachable("why"), OutcomeUnknown),
        (Unreachable("why", sent=False), NoQuorum),
        (PeerRefused("why"), Refused),
        (FailedResponse("no-quorum", "why"), NoQuorum),
        (FailedResponse("unknown", "why"), OutcomeUnknown),
        (FailedResponse("busy", "why"), Busy),
        (FailedResponse("refused", "why"), Refused),
        (ReportRequest(), OutcomeUnknown),
    ],
)
async def test_each_failure_of_a_call_raises_the_matching_error(
    answer: AnyMessage | Exception, error: type[CallFailed]
) -> None:
    peers = cast("Peers", Answering(answer))
    with pytest.raises(CallFailed) as caught:
        await ask(peers, "n1", DrainRequest(True, False, 1), DrainResponse, 1)
    assert type(caught.value) is error


@pytest.mark.parametrize(
    "call",
    [
        lambda asked, _: asked.node.transfer_leadership(None, timeout=1),
        lambda asked, leader: asked.node.drain(leader, drained=True, force=False, timeout=1),
    ],
    ids=["transfer", "drain"],
)
async def test_a_lost_answer_does_not_mean_that_nothing_was_done(
    autojump_clock: MockClock, tmp_path: Path, call: Callable[[Host, str], Awaitable[str]]
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        asked, _ = await cluster.followers()
        cluster.network.cut.add((leader.name, asked.name))
        with pytest.raises(OutcomeUnknown):
            await call(asked, leader.name)
