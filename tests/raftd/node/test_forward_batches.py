"""A follower repeats each batch until its outcome is certain, and keeps the batches in order."""

from types import SimpleNamespace

import pytest
import trio

from raftd.errors import Busy, NoSpace
from raftd.node.requests import batches
from raftd.raft.overlap import MAX_ROUNDS
from raftd.scheduler.future import Future
from raftd.wire.client_messages import FailedResponse, ForwardRequest, ForwardResponse
from tests.raftd.node.core import core
from tests.raftd.node.steps import Steps
from tests.raftd.scheduler.virtual import VirtualScheduler

RETRY_S = 1.1 * batches.RETRY_INTERVAL
POLL_S = 1.1 * batches.POLL_INTERVAL


class Follower(Steps):
    """The owner of the batches, and the connection to the leader."""

    def __init__(self, scheduler):
        super().__init__()
        disk = SimpleNamespace(identity=SimpleNamespace(incarnation=77))
        self.core = core(scheduler, state=SimpleNamespace(current_term=2), disk=disk)
        self.core.raft.promised = self.function("promised")
        self.batches = batches.ForwardBatches(self.core, self, self)
        self.waiting = set()
        self.requests = []
        self._responses = {}

    def send(self, *payloads):
        """Send writes whose ids are their payloads."""
        self.waiting.update(payloads)
        self.batches.send("n1", {payload: SimpleNamespace(payload=payload) for payload in payloads})
        return self.requests[-1]

    def respond(self, number, response):
        self._responses[number].set(response)

    def refuse(self, number, failure):
        self.respond(number, FailedResponse(failure, "reason"))

    @property
    def numbers(self):
        return [request.number for request in self.requests]

    def call(self, peer, request, timeout, *, bulk, spare):
        assert (peer, bulk) == ("n1", True)
        self.requests.append(request)
        self._responses[request.number] = Future()
        return self._responses[request.number]

    def waits_for(self, writes):
        return not self.waiting.isdisjoint(writes)

    def done(self, writes, results):
        self._end("done", writes, results)

    def failed(self, writes, error):
        self._end("failed", writes, type(error))

    def requeue(self, writes):
        self._end("requeue", writes)

    def _end(self, name, writes, *outcome):
        self.waiting -= writes.keys()
        self.calls.append((name, b"".join(writes), *outcome))


@pytest.fixture
async def follower():
    async with VirtualScheduler().open() as scheduler:
        yield Follower(scheduler)


async def test_each_attempt_identifies_the_last_earlier_batch_that_is_still_awaited(follower):
    assert follower.send(b"a", b"b") == ForwardRequest(2, 77, 1, (b"a", b"b"), 0, True)
    assert [follower.send(payload).after for payload in (b"c", b"d")] == [1, 2]
    follower.waiting.remove(b"c")
    follower.refuse(3, "unknown")
    await trio.sleep(RETRY_S)
    assert follower.requests[3:] == [ForwardRequest(2, 77, 3, (b"d",), 1, False)]


async def test_a_batch_that_has_certainly_failed_is_not_repeated(follower):
    follower.send(b"a")
    follower.refuse(1, "busy")
    await trio.sleep(RETRY_S)
    assert (follower.calls, follower.numbers) == ([("failed", b"a", Busy)], [1])


@pytest.mark.parametrize("first", [FailedResponse("unknown", ""), ForwardResponse((), 9)])
async def test_a_refusal_proves_nothing_after_an_attempt_that_may_have_succeeded(follower, first):
    follower.send(b"a")
    follower.respond(1, first)
    for failure in ("no-quorum", "busy", "refused"):
        await trio.sleep(RETRY_S)
        follower.refuse(1, failure)
    await trio.sleep(RETRY_S)
    assert set(follower.names) <= {"promised"}
    follower.respond(1, ForwardResponse((b"result",)))
    assert (follower.calls[-1], follower.numbers) == (("done", b"a", (b"result",)), [1] * 5)


async def test_a_refused_batch_is_requeued_only_if_all_later_ones_are_refused(follower):
    for payload in (b"a", b"b", b"c"):
        follower.send(payload)
    follower.refuse(1, "no-quorum")
    await trio.sleep(RETRY_S)
    follower.refuse(2, "no-quorum")
    assert (follower.calls, follower.numbers) == ([], [1, 2, 3, 1])
    follower.refuse(3, "no-quorum")
    assert follower.calls == [("requeue", b"c"), ("requeue", b"b")], "batch 1 is in flight again"


@pytest.mark.parametrize("change", ["term", "applied", "forgotten"])
async def test_a_batch_is_repeated_only_in_its_term_and_while_it_is_awaited(follower, change):
    follower.send(b"a")
    follower.refuse(1, "unknown")
    if change == "term":
        follower.core.state.current_term += 1
    elif change == "applied":
        follower.waiting.clear()
    else:
        follower.batches.forget()
    await trio.sleep(RETRY_S)
    assert follower.numbers == [1]


async def test_a_late_refusal_does_not_fail_writes_that_are_now_in_another_batch(follower):
    follower.send(b"a")
    follower.batches.forget()
    follower.send(b"a")
    follower.refuse(1, "busy")
    assert not follower.calls


async def test_puts_without_space_fail_before_their_empty_results_are_passed_on(follower):
    follower.send(b"a", b"b")
    follower.respond(1, ForwardResponse((b"result", b""), no_space=(1,)))
    assert follower.calls == [("failed", b"b", NoSpace), ("done", b"ab", (b"result", b""))]


async def test_a_slow_follower_asks_for_the_results_and_then_for_no_promises(follower):
    follower.send(b"a")
    follower.respond(1, ForwardResponse((), 9))
    assert follower.calls == [("promised", 2, 9)]
    await trio.sleep(POLL_S)
    assert follower.numbers == [1]
    await trio.sleep(4 * POLL_S)
    assert [request.wants_promise for request in follower.requests] == [True, False]
    follower.respond(1, ForwardResponse((b"result",)))
    assert not follower.send(b"b").wants_promise
    await trio.sleep(1.1 * batches.SLOW_TIME)
    follower.respond(2, ForwardResponse((b"result",)))
    assert follower.send(b"c").wants_promise


async def test_no_promise_is_requested_for_a_large_batch_or_with_a_full_disk(follower):
    assert not follower.send(bytes(batches.MAX_PROMISED_BYTES), b"a").wants_promise
    follower.core.health.set_log_problem("disk full")
    assert not follower.send(b"b").wants_promise


async def test_no_more_batches_are_in_flight_than_the_leader_remembers(follower):
    assert follower.batches.has_room(1000)
    for number in range(MAX_ROUNDS):
        assert follower.batches.has_room(1)
        follower.send(b"%d" % number)
        assert not follower.batches.has_room(1000)
    follower.waiting.remove(b"1")
    assert not follower.batches.has_room(1)
    follower.waiting.remove(b"0")
    assert follower.batches.has_room(1)
