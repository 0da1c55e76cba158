"""`units forget` and `units remove` respect what changes between their reads and their writes."""

import json

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.provision import removing
from raftd.workloads.keys import (
    DRAINED,
    HOLDS,
    MOVES,
    PREFERENCES,
    SERVICES,
    STOPS,
    claim_of,
    hosts_of,
    needs_of,
    place_of,
)
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.provision.conftest import own
from tests.raftd.ha.unit_graph import APP, IP, graph
from tests.support import canned
from tests.support.key_store import KeyStore

__all__ = ["own"]
RECORD, PREFERENCE = SERVICES + APP, PREFERENCES + APP
PART = f"{QueueStatus.PART}web.target"
CHANGES = {
    "move": (MOVES + IP, "node3"),
    "hold": (HOLDS + IP, "{}"),
    "drain": (f"{DRAINED}node2", ""),
    "holder": (place_of(IP, 1), None),
    "successor": (place_of(IP, 2), None),
}
"""The writes after which the holder must not request a move to node2."""


@pytest.fixture
def store(own, fake_node, monkeypatch):
    """Return a store with two records of app, on a host without systemd."""
    own.pending.parent.mkdir(parents=True)
    monkeypatch.setattr(removing, "systemctl", lambda *words: None)
    monkeypatch.setattr(removing, "stop", lambda units: None)
    monkeypatch.setattr(removing, "polls", lambda: range(2))
    store = KeyStore(fake_node)
    store.set(RECORD, "{}")
    store.set(PREFERENCE, "{}")
    return store


def remove(unit):
    removing.Removal(NodeConnection(), canned.decoded(canned.healthy()), unit, graph()).apply()


def elect(store):
    store.set(place_of(APP, 2), QueueStatus.WAITS)


def test_forget_keeps_the_records_of_a_unit_whose_agent_has_just_started(raftctl, store):
    store.before_transaction(lambda: elect(store))
    assert raftctl("units", "forget", "app").code == ExitCode.COMPARE_FAILED
    assert (store.get(RECORD), store.get(PREFERENCE)) == ("{}", "{}")


def test_forget_keeps_a_record_that_has_just_been_written(raftctl, store):
    store.before_transaction(lambda: store.set(PREFERENCE, "theirs"))
    assert raftctl("units", "forget", "app").code == ExitCode.COMPARE_FAILED
    assert (store.get(RECORD), store.get(PREFERENCE)) == ("{}", "theirs")


def test_a_unit_that_has_become_a_part_of_another_set_can_be_forgotten(raftctl, store):
    store.set(place_of(APP, 1), PART)
    assert raftctl("units", "forget", "app").code == 0
    assert (store.get(RECORD), store.get(PREFERENCE)) == (None, None)


def test_forget_keeps_the_records_if_an_agent_has_just_replaced_the_other_set(raftctl, store):
    def take_over():
        store.set(place_of(APP, 1), None)
        elect(store)

    store.set(place_of(APP, 1), PART)
    store.before_transaction(take_over)
    assert raftctl("units", "forget", "app").code == ExitCode.COMPARE_FAILED
    assert store.get(RECORD) == "{}"


def test_the_last_removal_keeps_the_records_if_another_host_has_just_added_the_set(store):
    store.before_transaction(lambda: elect(store))
    remove(APP)
    assert store.get(RECORD) == "{}"


def test_the_last_removal_deletes_the_rest_if_an_agent_has_just_deleted_a_record(store):
    store.before_transaction(lambda: store.set(RECORD, None))
    remove(APP)
    assert store.get(PREFERENCE) is None


@pytest.mark.parametrize("change", [None, *CHANGES])
def test_the_holder_requests_no_move_after_a_concurrent_change(store, monkeypatch, change):
    monkeypatch.setattr(removing, "polls", lambda: range(1))
    store.set(place_of(IP, 1), QueueStatus.RUNS)
    store.set(place_of(IP, 2), QueueStatus.WAITS)
    if change:
        store.before_transaction(lambda: store.set(*CHANGES[change]))
    with pytest.raises(Failure, match="no standby has taken"):
        remove(IP)
    assert store.get(MOVES + IP) == {None: "node2", "move": "node3"}.get(change)


@pytest.mark.parametrize(("accepted", "is_kept"), [([], True), (["local-data"], False)])
def test_the_last_removal_keeps_only_the_location_of_local_data(store, accepted, is_kept):
    store.set(needs_of(APP), json.dumps({"local_data": ["/var/lib/app"], "accepted": accepted}))
    store.set(claim_of(APP), json.dumps({"node": "node1"}))
    remove(APP)
    assert store.get(RECORD) is None
    assert (store.get(claim_of(APP)) is not None) == is_kept


def test_the_stop_request_stays_until_the_set_is_removed_from_its_last_host(store):
    store.set(STOPS + APP, "{}")
    for node in ("node3", "former-member"):
        store.set(hosts_of(APP) + node, "")
    remove(APP)
    assert store.get(STOPS + APP) == "{}", "node3 would start the set when its agent returns"
    store.set(hosts_of(APP) + "node3", None)
    remove(APP)
    assert store.values("raftd/") == {}
