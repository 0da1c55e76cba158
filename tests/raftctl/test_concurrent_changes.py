"""No command overwrites a change that another client makes between the command's read and write."""

import json
import time

import pytest

from raftctl.commands.cluster import members_units
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import agents, preferences, services
from raftd.workloads.keys import HOLDS, MOVES, MUTES, PREFERENCES, SERVICES, place_of, report_of
from raftd.workloads.preferences import Preference
from raftd.workloads.services import ASKED, RESUMING, SAVED, Hold, Move
from raftd.workloads.status import QueueStatus
from tests.raftctl.ha.units_cluster import poll_in_virtual_time
from tests.support import canned
from tests.support.key_store import KeyStore

UNIT = "app.service"
HOLD, MOVE, RECORD = HOLDS + UNIT, MOVES + UNIT, SERVICES + UNIT
HOLDER, STANDBY = place_of(UNIT, 1), place_of(UNIT, 2)


@pytest.fixture
def store(fake_node, monkeypatch):
    """app.service runs on node1, and node2 is its standby."""
    poll_in_virtual_time(monkeypatch)
    store = KeyStore(fake_node)
    store.set(HOLDER, QueueStatus.RUNS)
    store.set(STANDBY, QueueStatus.WAITS)
    return store


def set_hold(store, hold):
    store.set(HOLD, services.encode(hold), lease=hold.lease)


def stored_hold(store):
    return services.decode(Hold(), store.get(HOLD) or "")


def node1_partitioned():
    status = canned.healthy()
    status["members"][0] = canned.unknown("node1", last_contact_ms=5000)
    status["findings"] = [canned.finding("link-down", "node1", "firewall")]
    return status


def test_hold_keeps_a_hold_that_another_administrator_has_just_created(raftctl, store):
    theirs = Hold("node1", SAVED, lease=7)
    store.before_transaction(lambda: set_hold(store, theirs))
    result = raftctl("units", "hold", "app")
    assert stored_hold(store) == theirs
    assert result.code == 0


def test_hold_withdraws_a_request_that_the_holder_does_not_confirm(raftctl, store):
    assert raftctl("units", "hold", "app").code == ExitCode.REFUSED
    assert store.get(HOLD) is None


def test_hold_does_not_withdraw_a_request_that_is_confirmed_at_the_last_moment(raftctl, store):
    def confirm():
        set_hold(store, stored_hold(store)._replace(step=SAVED))

    store.before_transaction(confirm, number=2)
    result = raftctl("units", "hold", "app")
    assert stored_hold(store).step == SAVED
    assert result.code == ExitCode.OUTCOME_UNKNOWN


def test_resume_needs_the_holders_confirmation_if_the_hold_has_just_been_saved(raftctl, store):
    set_hold(store, Hold("node1", ASKED, lease=7))
    store.before_transaction(lambda: set_hold(store, Hold("node1", SAVED, lease=8)))
    result = raftctl("units", "resume", "app")
    assert stored_hold(store) == Hold("node1", RESUMING, lease=8)
    assert result.code == ExitCode.OUTCOME_UNKNOWN


def test_resume_does_not_recreate_a_hold_that_has_just_ended(raftctl, store):
    set_hold(store, Hold("node1", SAVED, lease=7))
    store.before_transaction(lambda: store.set(HOLD, None))
    result = raftctl("units", "resume", "app")
    assert store.get(HOLD) is None
    assert result.code == 0


def test_a_forced_resume_keeps_a_status_that_the_agent_has_just_published(raftctl, store):
    set_hold(store, Hold("node1", SAVED, lease=7))
    store.set(HOLDER, QueueStatus.HELD)
    store.before_transaction(lambda: store.set(HOLDER, QueueStatus.RUNS), number=2)
    assert raftctl("units", "resume", "--force", "app").code == 0
    assert store.get(HOLDER) == QueueStatus.RUNS


def test_reset_failed_keeps_a_status_that_the_agent_has_just_published(raftctl, store):
    store.set(STANDBY, "is broken: has failed")
    store.before_transaction(lambda: store.set(STANDBY, QueueStatus.RUNS))
    result = raftctl("units", "reset-failed", "app")
    assert store.get(STANDBY) == QueueStatus.RUNS
    assert result.text == "no failure of app.service was reset\n"


def test_a_move_does_not_suspend_a_preference_that_has_just_been_set(raftctl, store):
    key = PREFERENCES + UNIT
    store.set(key, preferences.encode(Preference(("node2",), 60_000)))
    theirs = preferences.encode(Preference(("node3",), 60_000))
    store.before_transaction(lambda: store.set(key, theirs))
    assert raftctl("units", "move", "app", "node1").code == 0
    assert store.get(key) == theirs


@pytest.mark.parametrize("other_target", [None, "node3"])
def test_a_refused_move_withdraws_only_its_own_request(raftctl, fake_node, store, other_target):
    """The holder is partitioned after the request, and has not reported whether it has mounts."""
    fake_node.answers["GetStatus"] = lambda _: {
        "status": node1_partitioned() if store.get(MOVE) else canned.healthy()
    }
    if other_target:
        store.before_transaction(lambda: store.set(MOVE, other_target))
    assert raftctl("units", "move", "app", "node2").code == ExitCode.REFUSED
    assert store.get(MOVE) == other_target


def test_an_eviction_keeps_the_record_of_a_standby_that_has_just_started(raftctl, fake_node, store):
    fake_node.answers["GetStatus"] = {"status": node1_partitioned()}
    store.set(report_of(UNIT, 1), agents.encode(agents.Report(agents.RUNNING, units=(UNIT,))))
    store.set(RECORD, services.encode(Move("node1")))
    started = services.encode(Move("node2", "node1"))

    def take_over():
        store.set(HOLDER, None)
        store.set(STANDBY, QueueStatus.RUNS)
        store.set(RECORD, started)
        store.set(MOVE, None)

    store.before_transaction(take_over)
    assert raftctl("units", "move", "app", "node2").code == 0
    assert store.get(RECORD) == started


def test_the_standby_of_a_removed_member_leaves_the_queue(store):
    members_units.dequeue(NodeConnection(), "node2")
    assert (store.get(HOLDER), store.get(STANDBY)) == (QueueStatus.RUNS, None)


def test_a_removed_member_keeps_a_lock_that_it_has_just_acquired(store):
    store.before_transaction(lambda: store.set(HOLDER, None))
    members_units.dequeue(NodeConnection(), "node2")
    assert store.get(STANDBY) == QueueStatus.WAITS


def test_a_removed_member_stays_in_the_queue_of_a_service_in_maintenance_mode(store):
    store.set(HOLDER, QueueStatus.HELD_SILENT)
    members_units.dequeue(NodeConnection(), "node2")
    assert store.get(STANDBY) == QueueStatus.WAITS


def test_an_expired_mute_is_not_deleted_if_it_has_just_been_renewed(raftctl, store, monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: canned.NOW_MS * 1_000_000)
    key = f"{MUTES}disk-low"
    store.set(key, '{"until_ms": 1}')
    store.before_transaction(lambda: store.set(key, '{"until_ms": 0}'))
    assert raftctl("mute", "disk-slow").code == 0
    assert store.get(key) == '{"until_ms": 0}'


_TXN_FILE = {"compare": [{"key": "k", "value": "old"}], "then": [{"put": "k", "value": "mine"}]}
_CONDITIONAL_WRITES = {
    "cas-value": "cas k mine --expect old",
    "cas-revision": "cas k mine --expect-revision {old}",
    "put-held": "put k mine --held lock {token}",
    "revert": "revert k --to {mine}",
    "txn-value": "txn --if-value k old --put k mine",
    "txn-revision": "txn --if-revision k {old} --put k mine",
    "txn-held": "txn --if-held lock {token} --put k mine",
    "txn-file": "txn -",
}


@pytest.mark.parametrize("name", _CONDITIONAL_WRITES)
def test_a_conditional_write_keeps_a_value_that_has_just_been_written(raftctl, store, name):
    def take_the_lock_and_write():
        store.revoke(5)
        store.set("lock/6", "", lease=6)
        store.set("k", "theirs")

    store.set("k", "mine")
    mine = store.revision
    store.set("k", "old")
    old = store.revision
    store.set("lock/5", "", lease=5)
    token = store.revision
    store.before_transaction(take_the_lock_and_write)
    words = _CONDITIONAL_WRITES[name].format(mine=mine, old=old, token=token).split()
    result = raftctl("kv", *words, stdin=json.dumps(_TXN_FILE).encode())
    assert (store.get("k"), result.code) == ("theirs", ExitCode.COMPARE_FAILED)


@pytest.mark.parametrize(
    "command", ["cas k mine --absent", "txn --if-absent k --put k mine"], ids=["cas", "txn"]
)
def test_a_write_of_a_new_key_keeps_a_key_that_has_just_been_created(raftctl, store, command):
    store.before_transaction(lambda: store.set("k", "theirs"))
    result = raftctl("kv", *command.split())
    assert (store.get("k"), result.code) == ("theirs", ExitCode.COMPARE_FAILED)


def test_breaking_a_lock_with_an_old_token_spares_the_new_holder(raftctl, fake_node, store):
    store.set("backup/5", "", lease=5, node="node2")
    result = raftctl("locks", "break", "backup", "--reason", "it hangs", "--token", "42")
    assert (fake_node.asked("Close"), result.code) == ([], ExitCode.COMPARE_FAILED)
