"""Passes a client's request to the node that can handle it: `at_leader` and `ask`.

Each request is a message (raftd.wire.client_messages), and the same method handles it whether it
comes from this node or from another. A remote failure is raised here as the same error. If there is
no response, the request may have had an effect only if it was sent.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import msgspec
import trio

from raftd.errors import Busy, CallFailed, Code, NoQuorum, OutcomeUnknown, Refused
from raftd.node.core import Core
from raftd.node.peers.peers import AnyMessage, PeerRefused, Peers
from raftd.raft.state import LEADER
from raftd.scheduler.future import Future
from raftd.state_machine.state_machine import StateLost
from raftd.storage.disk import DirectoryDamaged, StorageFailed
from raftd.transport.transport import Unreachable
from raftd.wire.client_messages import ClientRequest, FailedResponse, Failure

T = TypeVar("T")
Request = TypeVar("Request", bound=ClientRequest)

_ERRORS: dict[Failure, type[CallFailed]] = {
    "no-quorum": NoQuorum,
    "unknown": OutcomeUnknown,
    "busy": Busy,
    "refused": Refused,
}
_FATAL = (StorageFailed, DirectoryDamaged, StateLost)


def at_leader(
    core: Core,
    peers: Peers,
    request: Request,
    here: Callable[[Request], Future[T]],
    expected: type[T],
    timeout: float,
) -> Future[T]:
    """Return the leader's response. On the leader, `here` produces it. Fails with CallFailed.

    After its start or its leader's exit, a node waits for a leader for up to half of `timeout`.
    """
    if not core.expects_leader:
        return at_known_leader(core, peers, request, here, expected, timeout)

    async def wait_and_ask() -> T:
        deadline = trio.current_time() + timeout
        await core.wait_for_leader(timeout / 2)
        left, shortened = max(0.0, deadline - trio.current_time()), request
        if hasattr(request, "timeout_ms"):
            shortened = msgspec.structs.replace(request, timeout_ms=int(left * 1000))
        return await at_known_leader(core, peers, shortened, here, expected, left)

    return attempt(core, wait_and_ask)


def at_known_leader(
    core: Core,
    peers: Peers,
    request: Request,
    here: Callable[[Request], Future[T]],
    expected: type[T],
    timeout: float,
) -> Future[T]:
    """Work like `at_leader`, but never wait for a leader. This is for callers that retry anyway."""
    state = core.state
    if state.role is LEADER:
        return here(request)
    if state.leader is None:
        return Future.failed(NoQuorum(NO_LEADER))
    return ask(peers, state.leader, request, expected, timeout)


NO_LEADER = "there is no leader, or the leader cannot reach this node"


def ask(
    peers: Peers,
    node: str,
    request: ClientRequest,
    expected: type[T],
    timeout: float,
    *,
    bulk: bool = False,
    spare: bool = False,
) -> Future[T]:
    """Return the response of `node`. Fails with NoQuorum, OutcomeUnknown, Busy, Refused. A `bulk`
    request gets more time, in proportion to its size."""
    answer: Future[T] = Future()
    call = peers.call(node, request, timeout, bulk=bulk, spare=spare)
    call.when_done(partial(_pass_on, answer, node, expected))
    return answer


def _pass_on(answer: Future[T], node: str, expected: type[T], response: Future[AnyMessage]) -> None:
    try:
        message = response.result()
    except PeerRefused as error:
        answer.fail(Refused(str(error), code=Code.UNAVAILABLE))
    except Unreachable as error:
        answer.fail(OutcomeUnknown(str(error)) if error.sent else NoQuorum(str(error)))
    else:
        if isinstance(message, expected):
            answer.set(message)
        elif isinstance(message, FailedResponse):
            answer.fail(_ERRORS[message.failure](message.reason))
        else:
            answer.fail(OutcomeUnknown(f"{node} sent an unexpected response"))


def attempt(core: Core, function: Callable[..., Awaitable[T]], *args: object) -> Future[T]:
    """Run a task for a client, and pass any failure to it. Storage failures also stop the node."""

    async def run() -> T:
        try:
            return await function(*args)
        except _FATAL as error:
            core.scheduler.fail(error)
            raise

    return core.scheduler.in_task(run, failures=(Exception,))


def failed(error: CallFailed) -> FailedResponse:
    """Return the response to another node whose request has failed here."""
    for failure, kind in _ERRORS.items():
        if isinstance(error, kind):
            return FailedResponse(failure, str(error))
    return FailedResponse("refused", str(error))
