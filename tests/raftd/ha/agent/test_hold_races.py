"""The steps of maintenance mode on node1, while administrators and other hosts change the store."""

from __future__ import annotations

from functools import partial

import pytest

from raftd.errors import OutcomeUnknown
from raftd.ha.agent.maintenance_mode import MaintenanceMode
from raftd.workloads import services
from raftd.workloads.keys import HOLDS, place_of
from raftd.workloads.services import ASKED, RESUMING, SAVED, TAKEN, Hold
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.memory_queue import UNIT, MemoryQueue

HOLD = f"{HOLDS}{UNIT}"


class FakeTenure:
    def __init__(self):
        self.has_lock = True
        self.may_be_running = True
        self.hold = None

    def save_hold(self, lease):
        self.hold = lease

    def abandon_hold(self):
        self.hold = None

    def inherit(self):
        self.hold = None

    def open_guard(self):
        pass

    def renew(self):
        pass


class Holder:
    """node1 has the lock, and node2 waits for it."""

    def __init__(self):
        self.queue = MemoryQueue()
        self.tenure = FakeTenure()
        self.place = self.queue.enqueue("node1", QueueStatus.RUNS)
        self.standby = self.queue.enqueue("node2")
        self.other_locks = ()
        self._mode = MaintenanceMode(self.queue, self.tenure)

    def advance(self):
        self._mode.advance(self.place, self.other_locks)

    @property
    def hold(self):
        return services.decode(Hold(), self.queue.text(HOLD) or "")

    def store(self, hold):
        self.queue.put(HOLD, services.encode(hold), hold.lease)

    def request(self, node):
        """Do what `raftctl units hold` does."""
        self.store(Hold(node, ASKED, self.queue.grant(60)))

    def take(self):
        """Store a hold whose key is queued behind the standby, and return its lease."""
        lease = self.queue.enqueue("node1", QueueStatus.HELD_SILENT).lease
        self.store(Hold("node1", TAKEN, lease))
        return lease


@pytest.fixture
def holder():
    return Holder()


def test_a_requested_hold_moves_up_past_the_standby_and_is_saved(holder):
    holder.request("node1")
    holder.advance()
    assert holder.queue.nodes() == ["node1", "node1"]
    assert (holder.hold.step, holder.hold.lease) == (SAVED, holder.tenure.hold)


def test_a_host_without_the_lock_does_not_take_a_request(holder):
    holder.tenure.has_lock = False
    holder.request("node1")
    holder.advance()
    assert holder.hold.step == ASKED


def test_deleting_a_request_for_the_previous_holder_keeps_a_newer_request(holder):
    holder.request("node2")
    holder.queue.races.append(lambda: holder.request("node1"))
    holder.advance()
    assert (holder.hold.node, holder.hold.step) == ("node1", ASKED)


def test_a_request_that_has_just_been_withdrawn_is_not_taken(holder):
    holder.request("node1")
    holder.queue.races.append(partial(holder.queue.revoke, holder.hold.lease))
    holder.advance()
    assert (holder.hold, holder.tenure.hold) == (Hold(), None)
    assert holder.queue.store.leases().keys() == {holder.place.lease, holder.standby.lease}


def test_a_hold_is_kept_if_a_write_that_has_timed_out_arrives_during_the_retry(holder):
    queue = holder.queue

    def time_out(*operations, only_if):
        del queue.write
        queue.races.append(lambda: queue.write(*operations, only_if=only_if))
        raise OutcomeUnknown("timed out")

    holder.request("node1")
    queue.store.fall_behind()
    queue.write = time_out
    with pytest.raises(OutcomeUnknown):
        holder.advance()
    holder.advance()
    assert holder.hold.step == SAVED


def test_saving_a_hold_does_not_overwrite_a_request_to_resume(holder):
    lease = holder.take()
    holder.queue.races.append(lambda: holder.store(Hold("node1", RESUMING, lease)))
    holder.advance()
    assert holder.hold.step == RESUMING


def test_a_hold_does_not_delete_a_standby_that_has_just_become_the_holder(holder):
    holder.take()
    holder.queue.races.append(partial(holder.queue.revoke, holder.place.lease))
    holder.advance()
    assert holder.queue.nodes() == ["node2"]
    assert (holder.hold, holder.tenure.hold) == (Hold(), None)


def test_a_hold_is_not_saved_while_another_host_is_first_in_the_queue(holder):
    holder.queue.revoke(holder.place.lease)
    holder.queue.enqueue("node3")
    holder.place = holder.queue.enqueue("node1")
    holder.take()
    holder.advance()
    assert holder.queue.nodes() == ["node2", "node3", "node1"]
    assert (holder.hold, holder.tenure.hold) == (Hold(), None)


def test_a_saved_hold_is_not_revoked_if_another_set_has_the_lock_of_a_new_unit(holder):
    lease = holder.take()
    holder.advance()
    other_set = holder.queue.store.grant("node2")
    holder.queue.put(place_of("new.service", other_set), QueueStatus.RUNS, other_set)
    holder.other_locks = ("new.service",)
    holder.advance()
    assert holder.hold == Hold("node1", SAVED, lease)


@pytest.mark.parametrize("step", [TAKEN, RESUMING])
def test_the_hold_of_another_host_is_left_alone(holder, step):
    lease = holder.queue.enqueue("node3", QueueStatus.HELD_SILENT).lease
    holder.store(Hold("node3", step, lease))
    holder.advance()
    assert holder.queue.nodes() == ["node1", "node2", "node3"]
    assert (holder.hold, holder.tenure.hold) == (Hold("node3", step, lease), None)


# ---- a node that lags behind


def test_a_hold_that_was_ended_by_force_is_not_saved_from_a_lagging_node(holder):
    lease = holder.take()
    holder.advance()
    holder.queue.store.fall_behind()
    holder.queue.revoke(lease)
    holder.advance()
    assert holder.tenure.hold is None


def test_a_hold_is_not_saved_if_only_a_lagging_node_shows_this_host_first(holder):
    holder.queue.revoke(holder.standby.lease)
    lease = holder.take()
    holder.queue.store.fall_behind()
    holder.queue.put(place_of(UNIT, holder.place.lease), None)
    holder.queue.put(place_of(UNIT, lease), None)
    holder.queue.enqueue("node3", QueueStatus.RUNS)
    holder.advance()
    assert holder.tenure.hold is None
