"""The agent confirms with a quorum what a lagging node could get wrong, and nothing else."""

from types import SimpleNamespace

import pytest

from raftd.errors import NoQuorum
from raftd.ha.agent.agent import Agent
from raftd.ha.agent.eligibility import Eligibility
from raftd.ha.agent.isolation import Isolation
from raftd.ha.agent.remote_hold import RemoteHold
from raftd.ha.agent.states import State
from raftd.workloads import keys, services
from raftd.workloads.services import SAVED, Hold
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.memory_queue import UNIT, MemoryQueue
from tests.support import canned

BROKEN = f"{QueueStatus.BROKEN}it has failed"


@pytest.fixture
def queue():
    return MemoryQueue()


def lose_quorum(queue):
    """Make all reads fail that need a quorum."""

    def only_stale(answer):
        def read(asked):
            if not asked.get("stale"):
                raise NoQuorum("no leader")
            return answer(asked)

        return read

    answers = queue.store.answers
    answers |= {method: only_stale(answers[method]) for method in ("Get", "Range", "Locks")}


def test_routine_reads_need_no_quorum_and_do_not_count_as_proof_of_one(queue):
    queue.enqueue("node1")
    queue.store.answers["GetVersion"] = lambda _: canned.version()
    queue.store.answers["GetStatus"] = lambda _: {"status": canned.healthy()}
    queue.put(keys.OLD_VOTERS, "")
    lose_quorum(queue)
    assert queue.candidates() == queue.all_candidates()[UNIT]
    assert queue.keys(keys.OLD_VOTERS) == [queue.get(keys.OLD_VOTERS).key]
    assert queue.identity() and queue.member_hosts() and not queue.old_cluster()
    assert queue.ready_nodes(is_patient=True)
    assert not any(needs_quorum for _, needs_quorum, _ in queue.calls)
    queue.calls.clear()
    for read in (queue.candidates, queue.get):
        with pytest.raises(NoQuorum):
            read(UNIT, stale=False)
    assert [bool(needs_quorum and error) for _, needs_quorum, error in queue.calls] == [True, True]


def test_a_node_without_a_quorum_is_isolated_although_its_local_reads_work(queue):
    isolation = Isolation(SimpleNamespace(queue=queue, tenure=None))
    assert not isolation.is_isolated()
    lose_quorum(queue)
    assert isolation.is_isolated()


def test_a_standby_remembers_a_hold_that_its_node_has_not_applied_yet(queue):
    place = queue.enqueue("node1")
    queue.identity = lambda: ("node1", "cluster")
    queue.store.fall_behind()
    queue.put(f"{keys.HOLDS}{UNIT}", services.encode(Hold("node2", SAVED, 2)))
    saved = []
    host = SimpleNamespace(etc=SimpleNamespace(start=lambda work: work()))
    files = SimpleNamespace(remote_hold=str, save_remote_hold=saved.append)
    RemoteHold(queue, host, files).poll(place, is_requested=True)
    assert saved == ["node2 cluster"]


# ---- `raftctl units reset-failed`


@pytest.fixture
def broken(queue):
    """Return an agent that has published its failure, while its node shows the earlier status."""
    queue.enqueue("node2")
    place = queue.enqueue("node1")
    queue.store.fall_behind()
    queue.publish_status(place, BROKEN)
    place.state = BROKEN
    place.set_state = lambda state: setattr(place, "state", state)
    agent = Agent.__new__(Agent)
    agent.queue = queue
    agent.tenure = SimpleNamespace(place=place, may_be_running=False)
    agent.host = SimpleNamespace(log=print)
    agent.eligibility = Eligibility("it has failed", is_broken=True)
    return agent


def reset(queue, agent):
    lease = agent.tenure.place.lease
    queue.put(keys.place_of(UNIT, lease), QueueStatus.WAITS, lease)


def test_a_node_that_lags_behind_the_agents_own_write_is_no_reset(queue, broken):
    assert (broken.follow_reset(), broken.eligibility.is_broken) == (False, True)
    reset(queue, broken)
    assert (broken.follow_reset(), broken.eligibility) == (True, Eligibility())
    assert broken.tenure.place.state == QueueStatus.WAITS


def test_a_new_status_does_not_overwrite_a_reset(queue, broken):
    broken.host.debug = print
    broken.host.now = float
    broken.state = State.WAITING
    broken.standby_check = None
    broken.blockers = SimpleNamespace(veto="", found=())
    reset(queue, broken)
    broken.publish_status(f"{BROKEN} again")
    queue.store.local_copy = None
    assert queue.candidates()[1].status is QueueStatus.WAITS


def test_a_broken_host_needs_a_quorum_only_to_confirm_a_reset(queue, broken):
    lose_quorum(queue)
    assert not broken.follow_reset()
    queue.store.local_copy = None
    queue.calls.clear()
    assert not broken.follow_reset()
    assert [error for _, _, error in queue.calls] == [None]


@pytest.mark.parametrize("reason", ["in doubt", "running", "not published", "dequeued"])
def test_an_eligible_status_is_no_reset_if_the_agent_may_have_written_it(queue, broken, reason):
    place = broken.tenure.place
    reset(queue, broken)
    place.is_state_in_doubt = reason == "in doubt"
    broken.tenure.may_be_running = reason == "running"
    if reason == "not published":
        place.state = QueueStatus.WAITS
    if reason == "dequeued":
        queue.revoke(place.lease)
    assert (broken.follow_reset(), broken.eligibility.is_broken) == (False, True)
