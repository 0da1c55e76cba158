"""`Queue`, `FormerLocks` and `Switchover` read and change the queues of a set's locks."""

import fcntl
import os
import signal
import socket
from types import SimpleNamespace

import pytest

from raftd.client.blocking import BlockingNetwork
from raftd.errors import NoQuorum
from raftd.ha.agent.former_locks import FormerLocks
from raftd.ha.agent.lock import SignallingNetwork
from raftd.ha.agent.switchover import DEQUEUE_INTERVAL_S, Switchover
from raftd.workloads import keys, services
from raftd.workloads.services import Move
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.memory_queue import UNIT, MemoryQueue
from tests.support import canned

LAST_MOVE = f"{keys.SERVICES}{UNIT}"


@pytest.fixture
def queue():
    return MemoryQueue()


def enqueue_other_set(queue, lock):
    lease = queue.store.grant("node2")
    queue.put(keys.place_of(lock, lease), f"{QueueStatus.PART}other.service", lease)


def test_all_locks_are_requested_in_one_transaction_and_only_once(queue):
    lease = queue.enqueue("node1").lease
    enqueue_other_set(queue, "b.service")
    queue.claim(lease, ["a.service"])
    revision = queue.store.revision
    for _ in range(2):
        ahead = queue.claim(lease, ["a.service", "b.service", "c.service"])
        assert {lock: len(hosts) for lock, hosts in ahead.items()} == {
            "a.service": 0,
            "b.service": 1,
            "c.service": 0,
        }
    assert queue.store.revision == revision + 1


def test_a_node_that_lacks_the_own_keys_confirms_nothing(queue):
    queue.store.fall_behind()
    place = queue.enqueue("node1")
    with pytest.raises(NoQuorum):
        queue.own(place)
    with pytest.raises(NoQuorum):
        queue.claim(place.lease, ["a.service"])
    assert [needs_quorum for _, needs_quorum, error in queue.calls if error] == [False, False]


def test_the_locks_of_a_lease_are_found_on_all_pages(queue):
    lease = queue.enqueue("node1").lease
    enqueue_other_set(queue, "b.service")
    queue.claim(lease, ["a.service", "z.service"])
    read_range = queue.store.answers["Range"]
    queue.store.answers["Range"] = lambda asked: read_range(asked | {"limit": 1})
    assert queue.locks_of(lease) == {UNIT, "a.service", "z.service"}


def test_a_move_request_is_read_before_the_queue_that_must_contain_its_target(queue):
    place = queue.enqueue("node1", QueueStatus.RUNS)
    queue.put(f"{keys.DRAINED}node3", "")
    read_key = queue.store.answers["Get"]

    def join_and_request(asked):
        queue.enqueue("node2")
        queue.put(f"{keys.MOVES}{UNIT}", "node2")
        return read_key(asked)

    queue.store.answers["Get"] = join_and_request
    placement = queue.placement(place, uses_preferences=False)
    assert placement.requested_node in [candidate.node for candidate in placement.candidates]


@pytest.mark.parametrize(
    ("last", "expected"),
    [
        (None, ("node1", "", services.FIRST_START)),
        (Move("", "node2", "why"), ("node1", "node2", "why")),
        (Move("node2", "node3", "why"), ("node1", "node2", services.UNRECORDED)),
        (Move("node1", "node2", "why"), ("node1", "node2", "why")),
    ],
)
def test_a_start_completes_the_record_of_the_last_move(queue, last, expected):
    place = queue.enqueue("node1")
    queue.put(LAST_MOVE, last and services.encode(last))
    assert queue.record_start(place) == (last is None or last.node != "node1")
    assert services.decode(Move(), queue.text(LAST_MOVE))[:3] == expected


@pytest.mark.parametrize(("reason", "target"), [(services.WAS_MOVED, "node2"), ("a crash", "")])
def test_only_a_requested_stop_is_recorded_with_its_target(queue, reason, target):
    queue.put(f"{keys.MOVES}{UNIT}", "node2")
    assert queue.record_stop(queue.enqueue("node1"), reason)
    assert services.decode(Move(), queue.text(LAST_MOVE)).target == target


def test_dropping_a_unit_deletes_its_flaps_but_not_those_of_other_units(queue):
    for unit in (UNIT, "other.service"):
        queue.put(f"{keys.flaps_of(unit)}1.node", "node1")
    queue.drop_record()
    assert queue.keys(keys.FLAPS) == [f"{keys.flaps_of('other.service')}1.node"]


def test_a_failed_write_is_remembered_until_the_next_one_succeeds(queue):
    def fail():
        raise NoQuorum("timed out")

    queue.races.append(fail)
    with pytest.raises(NoQuorum):
        queue.write()
    assert queue.has_failed_write
    queue.write()
    assert not queue.has_failed_write


def test_only_a_patient_query_trusts_the_members_without_a_leader(queue):
    status = canned.healthy()
    status["members"][2]["problem"] = "disk full"
    queue.store.answers["GetStatus"] = lambda _: {"status": status}
    assert queue.ready_nodes(is_patient=False) == {"node1", "node2"}
    assert queue.member_hosts() == {f"10.0.0.{number}": f"node{number}" for number in (1, 2, 3)}
    status["members"][1]["role"] = "follower"
    assert queue.ready_nodes(is_patient=False) == set()
    assert queue.ready_nodes(is_patient=True) == {"node1", "node2"}


# ---- former locks


def test_a_former_lock_is_kept_until_its_unit_has_stopped_unless_it_is_only_awaited(queue):
    lease = queue.enqueue("node1").lease
    hold = queue.enqueue("node1", QueueStatus.HELD_SILENT).lease
    enqueue_other_set(queue, "awaited.service")
    queue.claim(hold, ["running.service"])
    queue.claim(lease, ["awaited.service", "needed.service", "running.service", "stopped.service"])
    running = {"awaited.service", "running.service"}
    stopper = SimpleNamespace(unused_locks=lambda locks, _: locks - running)
    former = FormerLocks(queue, stopper)

    former.release_unused(lease, ("needed.service",), None)
    assert queue.locks_of(lease) == {UNIT, "needed.service", "running.service"}
    running.clear()
    former.release_unused(lease, ("needed.service",), None)
    assert queue.locks_of(lease) == {UNIT, "needed.service"}
    queue.calls.clear()
    former.release_unused(lease, ("needed.service",), None)
    assert queue.calls == []
    former.release_unused(lease, (), None)
    assert queue.locks_of(lease) == {UNIT}


def test_a_lock_that_is_needed_again_after_a_failed_write_is_kept(queue):
    lease = queue.enqueue("node1").lease
    enqueue_other_set(queue, "awaited.service")
    queue.claim(lease, ["awaited.service", "stopped.service"])
    needed = ("awaited.service", "stopped.service")
    former = FormerLocks(queue, SimpleNamespace(unused_locks=lambda locks, _: set(locks)))
    former.release_unused(lease, needed, None)

    def lose_quorum():
        raise NoQuorum("no leader")

    queue.races.append(lose_quorum)
    with pytest.raises(NoQuorum):
        former.release_unused(lease, (), None)
    former.release_unused(lease, needed, None)
    assert queue.locks_of(lease) == {UNIT, *needed}


# ---- standbys that are not ready


@pytest.fixture
def holder(queue):
    """Return an agent whose standby on node2 misses the quick query, and on node3 both."""
    tenure = SimpleNamespace(lease=queue.enqueue("node1").lease, must_stop=False)
    queue.enqueue("node2")
    queue.enqueue("node3")
    agent = SimpleNamespace(queue=queue, tenure=tenure, host=SimpleNamespace(now=float), queries=[])

    def ready_nodes(*, is_patient):
        agent.queries.append(is_patient)
        return {"node2"} if is_patient else set()

    queue.ready_nodes = ready_nodes
    agent.switchover = Switchover(agent, None, None)
    return agent


def test_a_slow_standby_stays_and_one_that_queues_again_is_trusted_for_a_while(queue, holder):
    assert holder.switchover.dequeue_unready()
    assert (queue.nodes(), holder.queries) == (["node1", "node2"], [False, True])
    queue.enqueue("node3")
    assert not holder.switchover.dequeue_unready()
    holder.host.now = lambda: DEQUEUE_INTERVAL_S + 1
    assert holder.switchover.dequeue_unready()


@pytest.mark.parametrize("queries", range(3))
def test_no_call_for_the_standbys_delays_a_stop_that_is_due(queue, holder, queries):
    ready_nodes = queue.ready_nodes

    def query_slowly(**options):
        holder.tenure.must_stop = len(holder.queries) + 1 >= queries
        return ready_nodes(**options)

    queue.ready_nodes = query_slowly
    holder.tenure.must_stop = not queries
    assert not holder.switchover.dequeue_unready()
    assert (len(holder.queries), len(queue.calls)) == (queries, min(queries, 1))


# ---- the sockets


def test_a_reply_signals_the_agent(monkeypatch):
    with socket.socket(socket.AF_UNIX) as unconnected:
        monkeypatch.setattr(BlockingNetwork, "_open", lambda *_: unconnected)
        SignallingNetwork()._open("", None)
        assert fcntl.fcntl(unconnected, fcntl.F_GETOWN) == os.getpid()
        assert fcntl.fcntl(unconnected, fcntl.F_GETSIG) == signal.SIGURG
        assert fcntl.fcntl(unconnected, fcntl.F_GETFL) & os.O_ASYNC
