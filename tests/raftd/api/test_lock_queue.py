"""What a node tells its sessions about their places in the queue of a lock."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from raftd.api.kv.watches import RETRY_INTERVAL
from raftd.api.leases.lock_queue import FRONT, KEY_DELETED, LockQueue
from raftd.api.leases.sessions import LeaseValidity, Place, ServedSession
from raftd.errors import Busy
from raftd.state_machine.kv.queries import Queued


class Store:
    """Stands for the watches. Each session's token equals its lease."""

    def __init__(self, scheduler):
        self.queued = Queued((), 0)
        self.is_busy = False
        self.reads = 0
        self.queue = LockQueue(b"lock", self)
        self._sender, self._changes = trio.open_memory_channel(10)
        scheduler.in_task(self.queue.run)

    async def change(self, holders_by_lease, index):
        claims = tuple((lease, lease, holders) for lease, holders in holders_by_lease.items())
        self.queued = Queued(claims, index)
        await self.report(["event"])

    async def report(self, events):
        self._sender.send_nowait(SimpleNamespace(events=events))
        await trio.sleep(0.001)

    def add(self, lease, holders=1):
        session = ServedSession(LeaseValidity(lease, 15_000, 0))
        session.lose = Mock()
        session.move = Mock(wraps=session.move)
        self.queue.add(session, lease, holders)
        return session

    async def read(self, _query):
        self.reads += 1
        if self.is_busy:
            raise Busy("too many reads")
        return self.queued

    def watch(self, keys, *, prefix, after, caller):
        assert (keys, prefix, after) == (b"lock/", True, self.queued.applied_index)
        return nullcontext(SimpleNamespace(next=self._changes.receive))


@pytest.fixture
async def store(scheduler):
    return Store(scheduler)


async def test_a_missing_key_is_deleted_only_if_its_creation_has_been_applied(store):
    session = store.add(5)
    await store.change({}, 4)
    assert not session.lose.called
    await store.change({}, 5)
    session.lose.assert_called_once_with(KEY_DELETED)
    assert session.place is None


async def test_an_older_state_does_not_change_the_places(store):
    await store.change({5: 1}, 9)
    holder = store.add(5)
    assert holder.place == Place(0, 5)
    await store.change({4: 1, 5: 1}, 8)
    assert holder.place == Place(0, 5)


async def test_only_new_sessions_and_those_near_the_front_are_woken(store):
    await store.change(dict.fromkeys(range(1, 30), 1), 30)
    near, far = store.add(FRONT + 1), store.add(FRONT + 2)
    await store.change(dict.fromkeys(range(2, 30), 1), 31)
    assert (near.place.before, near.move.call_count) == (FRONT - 1, 2)
    assert (far.place.before, far.move.call_count) == (FRONT, 1)


async def test_a_session_must_agree_with_all_older_ones_on_the_number_of_holders(store):
    holders_by_lease = {1: 2, 2: 2, 3: 2, 4: 9, 5: 9, 6: 2, 7: 3}
    await store.change(holders_by_lease, 7)
    sessions = [store.add(lease, holders) for lease, holders in holders_by_lease.items()]
    assert [session.place.before for session in sessions[:3]] == [0, 0, 1]
    for session, allowed in zip(sessions[3:], (2, 2, 9, 2), strict=True):
        assert session.place is None
        assert f"other clients allow {allowed} holders" in session.lose.call_args.args[0]


async def test_a_later_disagreement_ends_a_wait_but_not_a_hold(store):
    await store.change({1: 1, 2: 1, 3: 1}, 3)
    holder, waiter = store.add(1), store.add(3)
    await store.change({1: 2, 2: 2, 3: 1}, 4)
    assert not holder.lose.called
    assert waiter.lose.called


async def test_the_queue_is_read_after_a_change_or_a_failure_until_it_is_stopped(store):
    session = store.add(1)
    await store.report([])
    assert store.reads == 1
    store.is_busy = True
    await store.change({1: 1}, 1)
    store.is_busy = False
    await trio.sleep(RETRY_INTERVAL)
    assert (store.reads, session.place) == (3, Place(0, 1))
    store.queue.stop()
    await store.change({}, 2)
    assert store.reads == 3
