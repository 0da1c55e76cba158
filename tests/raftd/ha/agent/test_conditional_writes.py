"""An agent that acts on an outdated read never overwrites or deletes what others have written."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftd.errors import NoQuorum
from raftd.ha.agent.failback import Failback
from raftd.ha.agent.stop_request import StopRequest
from raftd.ha.agent.switchover import Switchover
from raftd.workloads import preferences, stops
from raftd.workloads.keys import HOLDERS, MOVES, PREFERENCES, SERVICES, STOPS, place_of
from raftd.workloads.preferences import Preference
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.memory_queue import UNIT, MemoryQueue

MOVE_REQUEST = f"{MOVES}{UNIT}"
LAST_HOLDER = f"{HOLDERS}{UNIT}"
LAST_MOVE = f"{SERVICES}{UNIT}"
STOP_REQUEST = f"{STOPS}{UNIT}"
PREFERENCE = f"{PREFERENCES}{UNIT}"


@pytest.fixture
def queue():
    return MemoryQueue()


# ---- statuses and records


def test_publishing_a_status_does_not_recreate_a_deleted_key(queue):
    queue.enqueue("node2", QueueStatus.RUNS)
    place = queue.enqueue("node1")
    queue.races.append(lambda: queue.put(place_of(UNIT, place.lease), None))
    queue.publish_status(place, QueueStatus.UNFIT)
    assert queue.nodes() == ["node2"]


def test_deleting_a_move_request_keeps_a_newer_request(queue):
    queue.put(MOVE_REQUEST, "node1")
    handled_request = queue.get(MOVE_REQUEST)
    queue.put(MOVE_REQUEST, "node2")
    queue.delete_request(handled_request)
    assert queue.text(MOVE_REQUEST) == "node2"
    queue.delete_request(queue.get(MOVE_REQUEST))
    assert queue.text(MOVE_REQUEST) is None


@pytest.mark.parametrize(
    ("key", "record"),
    [
        pytest.param(LAST_MOVE, lambda queue, place: queue.record_start(place), id="start"),
        pytest.param(LAST_MOVE, lambda queue, place: queue.record_stop(place, "why"), id="stop"),
    ],
)
def test_a_host_whose_lease_has_expired_keeps_the_record_of_the_next_holder(queue, key, record):
    place = queue.enqueue("node1")

    def fail_over():
        queue.revoke(place.lease)
        queue.put(key, "the record of node2")

    queue.races.append(fail_over)
    record(queue, place)
    assert queue.text(key) == "the record of node2"


def test_the_records_of_a_unit_are_deleted_only_if_its_queue_is_empty(queue):
    holder = queue.enqueue("node2", QueueStatus.RUNS)
    queue.put(LAST_HOLDER, "node2")
    queue.drop_record()
    assert queue.text(LAST_HOLDER) == "node2"
    queue.revoke(holder.lease)
    queue.drop_record()
    assert queue.text(LAST_HOLDER) is None


def test_the_records_of_a_unit_stay_if_an_agent_joins_before_their_deletion(queue):
    queue.put(LAST_HOLDER, "node2")
    queue.races.append(lambda: queue.enqueue("node2"))
    queue.drop_record()
    assert queue.text(LAST_HOLDER) == "node2"


# ---- failback


def poll_when_failback_is_due(queue):
    queue.put(PREFERENCE, preferences.encode(Preference(("node1",), return_after_ms=1000)))
    queue.enqueue("node2", QueueStatus.RUNS)
    place = queue.enqueue("node1")
    host = SimpleNamespace(now=lambda: 0.0, debug=lambda _: None)
    failback = Failback(queue, host)
    host.now = lambda: 5.0
    failback.poll(place, is_broken=False)


def test_a_preferred_standby_requests_failback(queue):
    poll_when_failback_is_due(queue)
    assert queue.text(MOVE_REQUEST) == "node1"


def test_failback_does_not_replace_the_move_request_of_an_administrator(queue):
    queue.races.append(lambda: queue.put(MOVE_REQUEST, "node3"))
    poll_when_failback_is_due(queue)
    assert queue.text(MOVE_REQUEST) == "node3"


def test_failback_is_not_requested_if_it_has_just_been_suspended(queue):
    suspended = Preference(("node1",), return_after_ms=1000, suspended=True)
    queue.races.append(lambda: queue.put(PREFERENCE, preferences.encode(suspended)))
    poll_when_failback_is_due(queue)
    assert queue.text(MOVE_REQUEST) is None


# ---- unreachable standbys


def dequeue_unreachable(queue, place):
    """Let node1 remove the unreachable standbys, while no other node responds."""
    queue.ready_nodes = lambda **_: {"node1"}
    tenure = SimpleNamespace(lease=place.lease, must_stop=False)
    host = SimpleNamespace(now=lambda: 0.0)
    agent = SimpleNamespace(queue=queue, tenure=tenure, host=host)
    Switchover(agent, health=None, own_status=None).dequeue_unready()


def test_a_holder_dequeues_unreachable_standbys_but_not_the_keys_of_holds_or_other_sets(queue):
    place = queue.enqueue("node1", QueueStatus.RUNS)
    queue.enqueue("node2")
    queue.enqueue("node3", QueueStatus.HELD_SILENT)
    queue.enqueue("node4", f"{QueueStatus.PART}other.service")
    dequeue_unreachable(queue, place)
    assert queue.nodes() == ["node1", "node3", "node4"]


def test_a_host_that_is_no_longer_first_in_the_queue_dequeues_nobody(queue):
    queue.enqueue("node2", QueueStatus.RUNS)
    place = queue.enqueue("node1")
    queue.enqueue("node3")
    dequeue_unreachable(queue, place)
    assert queue.nodes() == ["node2", "node1", "node3"]


# ---- requests to stop a set


def test_a_confirmation_does_not_bring_back_a_deleted_stop_request(queue):
    place = queue.enqueue("node1")
    queue.put(STOP_REQUEST, stops.encode(stops.Stop()))
    queue.races.append(lambda: queue.put(STOP_REQUEST, None))
    StopRequest(queue).forbids_start(place.lease)
    assert queue.text(STOP_REQUEST) is None


def test_a_host_that_has_lost_the_lock_confirms_no_stop(queue):
    place = queue.enqueue("node1")
    queue.put(STOP_REQUEST, stops.encode(stops.Stop()))
    queue.races.append(lambda: queue.revoke(place.lease))
    StopRequest(queue).forbids_start(place.lease)
    assert not stops.decode(queue.text(STOP_REQUEST)).confirmed


def test_a_set_does_not_start_while_it_is_unknown_whether_it_is_stopped(queue):
    place = queue.enqueue("node1")
    assert not StopRequest(queue).forbids_start(place.lease)

    def time_out(key):
        raise NoQuorum("timed out")

    queue.get = time_out
    assert StopRequest(queue).forbids_start(place.lease)
