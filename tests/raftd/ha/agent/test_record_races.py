"""An agent changes a set's record only if its decision is still valid when the write commits."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from raftd.errors import NoQuorum
from raftd.ha.agent.recorded_set import RecordedSet
from raftd.workloads import keys
from raftd.workloads.disk_users import AT_START
from raftd.workloads.set_records import DataClaim, Setup
from tests.raftd.ha.agent.memory_queue import UNIT, MemoryQueue

CLAIM = keys.claim_of(UNIT)
NEEDS = keys.needs_of(UNIT)
LAST_HOLDER = f"{keys.HOLDERS}{UNIT}"
STOP = f"{keys.STOPS}{UNIT}"
WITH_DISK = Setup(mounts={"srv.mount": "uuid"}, hazards=("srv.mount",))
KEYS = pytest.mark.parametrize("key", [CLAIM, NEEDS, LAST_HOLDER], ids=["claim", "needs", "holder"])


@pytest.fixture
def queue():
    queue = MemoryQueue()
    queue.identity = lambda: ("node1", "cluster")
    return queue


def recorded_set(queue, setup=WITH_DISK):
    """Return the record as node1 has read it after acquiring the lock, and node1's lease."""
    lease = queue.enqueue("node1").lease
    own = SimpleNamespace(replicated_disks={}, starts_fenced=False)
    own.for_start = own.for_claim = own.while_running = lambda **_: setup
    tenure = SimpleNamespace(lease=lease, hold=None, has_lock=True)
    tenure.is_fenced = tenure.may_be_running = False
    host = SimpleNamespace(now=float, debug=lambda *_: None)
    recorded = RecordedSet(own, tenure, queue, host, "machine", None)
    recorded.read()
    return recorded, lease


def in_use(queue):
    return json.loads(queue.text(CLAIM))["in_use"]


@pytest.mark.parametrize("method", ["confirm", "update"])
def test_a_host_whose_lease_has_expired_claims_nothing(queue, method):
    recorded, lease = recorded_set(queue)
    queue.races.append(lambda: queue.revoke(lease))
    assert not getattr(recorded, method)()
    assert (queue.races, queue.text(CLAIM), queue.text(LAST_HOLDER)) == ([], None, None)


@KEYS
def test_a_claim_fails_if_the_record_has_changed_since_it_was_read(queue, key):
    recorded, _ = recorded_set(queue)
    queue.races.append(lambda: queue.put(key, "{}"))
    assert not recorded.confirm()
    assert queue.text(key) == "{}"
    recorded.read()
    assert recorded.confirm()


def test_a_release_keeps_the_claim_of_the_next_holder(queue):
    recorded, _ = recorded_set(queue)
    assert recorded.confirm()
    queue.races.append(lambda: queue.put(CLAIM, "the claim of node2"))
    recorded.release()
    assert queue.text(CLAIM) == "the claim of node2"


def test_a_release_that_has_timed_out_does_not_follow_the_next_claim(queue):
    recorded, _ = recorded_set(queue)
    assert recorded.confirm()
    write = queue.write
    delayed = []

    def time_out(*operations, only_if):
        delayed.append(lambda: write(*operations, only_if=only_if))
        raise NoQuorum("timed out")

    queue.write = time_out
    with pytest.raises(NoQuorum):
        recorded.release()
    queue.write = write
    assert recorded.confirm()
    delayed[0]()
    assert in_use(queue) == ["srv.mount"]
    recorded.read()
    assert not recorded.record.is_claim_unknown


@pytest.mark.parametrize(
    ("setup", "has_candidate", "is_kept"),
    [(Setup(), False, False), (Setup(), True, True), (WITH_DISK, False, True)],
    ids=["unused", "candidate", "disk"],
)
def test_only_an_unused_record_without_data_is_deleted(queue, setup, has_candidate, is_kept):
    recorded, lease = recorded_set(queue, setup)
    assert recorded.confirm()
    queue.revoke(lease)
    if has_candidate:
        queue.enqueue("node2")
    queue.put("raftd/other", "")
    recorded.drop()
    stored = queue.store.values()
    assert (CLAIM in stored, NEEDS in stored) == (is_kept, is_kept)


def test_a_record_that_has_just_changed_is_not_deleted(queue):
    recorded, lease = recorded_set(queue, Setup())
    assert recorded.confirm()
    queue.revoke(lease)
    queue.races.append(lambda: queue.put(CLAIM, "the claim of node2"))
    recorded.drop()
    assert queue.text(CLAIM) == "the claim of node2"


def test_the_last_agent_keeps_the_evidence_that_a_claim_is_unknown(queue):
    recorded, lease = recorded_set(queue)
    assert recorded.confirm()
    queue.revoke(lease)
    queue.put(LAST_HOLDER, "node2")
    recorded.drop()
    recorded.read()
    assert (queue.text(LAST_HOLDER), recorded.record.is_claim_unknown) == ("node2", True)


def test_an_agent_that_has_left_the_queue_does_not_register_its_host(queue):
    recorded, lease = recorded_set(queue)
    queue.races.append(lambda: queue.revoke(lease))
    recorded.register()
    assert queue.keys(keys.hosts_of(UNIT)) == []
    recorded_set(queue)[0].register()
    assert queue.keys(keys.hosts_of(UNIT)) == [f"{keys.hosts_of(UNIT)}node1"]


def retired(queue):
    """Return the record of node1, whose disabled agent has just left the queue."""
    recorded, lease = recorded_set(queue, Setup())
    queue.revoke(lease)
    return recorded


def test_a_stopped_set_stays_stopped_for_a_host_whose_agent_is_absent(queue):
    queue.put(STOP, "{}")
    for node in ("node1", "node2"):
        queue.put(keys.hosts_of(UNIT) + node, "")
    retired(queue).drop()
    assert queue.keys("raftd/") == [f"{keys.hosts_of(UNIT)}node2", STOP]
    queue.put(f"{keys.hosts_of(UNIT)}node2", None)
    retired(queue).drop()
    assert queue.keys("raftd/") == []


def test_a_stop_request_stays_if_an_agent_joins_before_its_deletion(queue):
    queue.put(STOP, "{}")
    recorded = retired(queue)
    queue.races.append(lambda: queue.enqueue("node2"))
    recorded.drop()
    assert queue.text(STOP) == "{}"


def test_the_hosts_of_a_set_stay_if_an_agent_joins_before_their_deletion(queue):
    host_key = f"{keys.hosts_of(UNIT)}node2"
    queue.put(host_key, "")
    recorded = retired(queue)
    deletions_of_record_and_history = [lambda: None] * 2
    queue.races += [*deletions_of_record_and_history, lambda: queue.enqueue("node2")]
    recorded.drop()
    assert (queue.races, queue.text(host_key)) == ([], "")


# ---- reading and updating


def claim_of_node2(queue, *, has_lock):
    lease = queue.enqueue("node2").lease if has_lock else 99
    claim = DataClaim("node2", "machine2", "cluster", lease, ("srv.mount",))
    queue.put(CLAIM, json.dumps(claim._asdict()))
    return claim


@pytest.mark.parametrize("has_lock", [False, True])
def test_an_unreleased_claim_vetoes_a_standby_only_if_its_host_has_lost_the_lock(queue, has_lock):
    claim_of_node2(queue, has_lock=has_lock)
    recorded, _ = recorded_set(queue)
    recorded._tenure.has_lock = False
    assert bool(recorded.vetoes) != has_lock
    queue.put(LAST_HOLDER, "node3")
    recorded.read()
    assert "unknown" in recorded.vetoes[0]


def test_a_claim_that_is_released_between_two_reads_is_no_veto(queue):
    claim = claim_of_node2(queue, has_lock=False)
    list_locks = queue.store.answers["Locks"]

    def release(asked):
        queue.put(CLAIM, json.dumps(claim._replace(in_use=())._asdict()))
        return list_locks(asked)

    queue.store.answers["Locks"] = release
    assert recorded_set(queue)[0].vetoes == []


def test_a_change_during_a_read_is_found_by_the_next_read(queue):
    recorded, _ = recorded_set(queue, Setup())
    get = queue.get

    def get_and_change(key):
        if key == CLAIM:
            del queue.get
            queue.put(NEEDS, json.dumps({"safeguards": ["fence"]}))
        return get(key)

    queue.get = get_and_change
    queue.put("raftd/other", "")
    recorded.read()
    recorded.read()
    assert recorded.record.needs.safeguards == ("fence",)


def test_the_record_is_read_when_that_is_due_or_this_host_has_just_got_the_lock(queue):
    recorded, _ = recorded_set(queue)
    recorded._tenure.has_lock = False

    def reads(now, **options):
        recorded._host.now = lambda: now
        return recorded.poll(**options)

    assert [reads(1), reads(3), reads(3, is_urgent=True), reads(3.5, is_urgent=True)] == [
        1,
        0,
        1,
        0,
    ]
    recorded._tenure.has_lock = True
    assert [reads(3.5), reads(3.5, is_urgent=True), reads(3.5, is_urgent=True)] == [0, 1, 0]
    assert recorded.confirm()
    assert [reads(3.5), reads(3.5), reads(9)] == [1, 0, 1]


def test_a_new_lease_reads_the_record_again_because_the_cluster_may_have_been_restored(queue):
    recorded, _ = recorded_set(queue)
    assert recorded.confirm()
    recorded.read()
    assert recorded.has_unreleased_claim
    queue.identity = lambda: ("node1", "restored")
    recorded._tenure.lease += 1
    recorded.read()
    assert (recorded.record.is_claim_unknown, recorded.has_unreleased_claim) == (True, False)
    revision = queue.store.revision
    recorded.release()
    assert queue.store.revision == revision


def test_a_claim_writes_the_entries_of_the_replicated_disks(queue):
    recorded, _ = recorded_set(queue, Setup())
    assert not recorded.needs_claim
    recorded._own.replicated_disks = {"shop": AT_START}
    assert recorded.needs_claim
    assert recorded.confirm()
    recorded._own.replicated_disks = {}
    recorded.read()
    assert "shop" in recorded.vetoes[0]


@pytest.mark.parametrize("setup", [Setup(mounts={"srv.mount": ""}), Setup(hazards=("containers",))])
def test_a_mount_or_a_hazard_needs_a_claim_even_on_a_host_that_lacks_it(queue, setup):
    recorded, _ = recorded_set(queue, setup)
    assert recorded.needs_claim
    assert recorded.confirm()
    assert recorded_set(queue, Setup())[0].needs_claim


def test_an_update_uses_the_lease_of_a_hold_and_is_retried_after_a_delay(queue):
    recorded, lease = recorded_set(queue)
    recorded._tenure.hold = queue.enqueue("node1").lease
    queue.revoke(lease)
    queue.races.append(lambda: queue.put(NEEDS, "{}"))
    recorded.update()
    recorded.update()
    assert queue.text(CLAIM) is None
    queue.put(NEEDS, "{}")
    recorded._host.now = lambda: 1.5
    recorded.update()
    assert in_use(queue) == ["srv.mount"]


def test_an_accepted_risk_outlasts_the_last_agent_but_the_history_and_the_hosts_do_not(queue):
    queue.put(NEEDS, json.dumps({"accepted": ["local-data"]}))
    for key in (LAST_HOLDER, f"{keys.hosts_of(UNIT)}node1", f"{keys.hosts_of(UNIT)}node2"):
        queue.put(key, "")
    retired(queue).drop()
    assert queue.keys("raftd/") == [NEEDS]


@pytest.mark.parametrize(
    ("needs", "is_unrecorded"),
    [({}, True), ({"accepted": ["local-data"]}, False), ({"local_data": ["/var/lib/app"]}, False)],
)
def test_local_data_delays_a_move_only_until_it_is_recorded_or_accepted(
    queue, needs, is_unrecorded
):
    queue.put(NEEDS, json.dumps(needs))
    recorded, _ = recorded_set(queue, Setup())
    recorded._own.sees_data = True
    assert recorded.confirm()
    assert recorded.has_unrecorded_data == is_unrecorded
