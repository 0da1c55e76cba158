"""Keep-alives that must wait are merged, and each caller gets its own part of the response."""

from types import SimpleNamespace

import pytest
import trio

from raftd.errors import NoQuorum
from raftd.node.requests.keep_alives import MAX_IN_FLIGHT, MAX_MERGED, KeepAlives
from raftd.scheduler.future import Future
from raftd.wire.client_messages import KeepAliveResponse

ALIVE = KeepAliveResponse((), ())


class Sender:
    def __init__(self, scheduler):
        self.keep_alives = KeepAlives(scheduler)
        self.requests = []

    def add(self, *ids, key="group", timeout=5):
        return self.keep_alives.add(key, self._send, ids, timeout)

    def _send(self, ids, timeout):
        request = SimpleNamespace(ids=ids, timeout=timeout, response=Future())
        self.requests.append(request)
        return request.response


@pytest.fixture
async def busy(scheduler):
    """A sender whose group has as many requests for lease 1 in flight as it may."""
    sender = Sender(scheduler)
    for _ in range(MAX_IN_FLIGHT):
        sender.add(1)
    return sender


async def test_waiting_keep_alives_share_a_new_request_with_the_longest_timeout(busy):
    first, second = busy.add(1, 2, 3, timeout=2), busy.add(3, 4, 5, timeout=9)
    await trio.sleep(1)
    assert len(busy.requests) == MAX_IN_FLIGHT
    busy.requests[0].response.set(ALIVE)
    (merged,) = busy.requests[MAX_IN_FLIGHT:]
    assert (merged.ids, merged.timeout) == ((1, 2, 3, 4, 5), 8)
    assert not first.is_done, "the earlier request for its lease was sent too early to count"
    merged.response.set(KeepAliveResponse((1, 3), ((4, "why"),), ((2, 7000), (5, 9000))))
    assert first.result() == KeepAliveResponse((1, 3), (), ((2, 7000),))
    assert second.result() == KeepAliveResponse((3,), ((4, "why"),), ((5, 9000),))


async def test_a_merged_request_has_a_limited_size(busy):
    for ids in (range(MAX_MERGED - 1), [5000], [5001]):
        busy.add(*ids)
    for request in busy.requests[:2]:
        request.response.set(ALIVE)
    assert [len(request.ids) for request in busy.requests[MAX_IN_FLIGHT:]] == [MAX_MERGED, 1]


async def test_a_failure_reaches_its_callers_and_frees_its_place(busy):
    waiting = [busy.add(2), busy.add(3)]
    other = busy.add(4, key="other group")
    assert busy.requests[-1].ids == (4,)
    for request in busy.requests:
        request.response.fail(NoQuorum("no leader"))
    assert all(isinstance(result.error, NoQuorum) for result in (*waiting, other))
    assert not busy.keep_alives._groups
