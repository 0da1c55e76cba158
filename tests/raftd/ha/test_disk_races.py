"""A write or a deletion for a disk preserves what another host or command has written meanwhile."""

import pytest

from raftd.ha.base.failure import Failure
from raftd.ha.disk import choosing, separating, users
from raftd.ha.disk.main import main
from raftd.ha.disk.store import Store
from raftd.ha.local.files import Files
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads import disks, keys
from raftd.workloads.disk_users import AT_START, ON_DEMAND
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.disk_host import ALONE, FROZEN, KEY, ME, PEER, RECORD, host

__all__ = ["host"]
APP = "app.service"
DISK = disks.unit_of("shop")
ENTRY = f"{keys.disks_of(APP)}shop"
FOREIGN_RECORDS = {
    "other-id": RECORD._replace(id="7261667400000002"),
    "other-hosts": RECORD._replace(hosts=("node2", "node3"), copies=("node2", "node3")),
}
"""Records with the name of node1's disk, to which node1's copy does not belong."""


@pytest.fixture
def store(host):
    return Store.of(host.copy, host.clock)


def save_set(*members):
    """Save the set of APP, as its running agent does."""
    files = Files(APP)
    files.save([SetUnit(APP, "elected"), *members], {})
    files.register()


# ---- the record


@pytest.mark.parametrize("before", ["present", "absent"])
def test_a_write_keeps_a_record_that_the_peer_has_written_since_the_read(host, store, before):
    if before == "present":
        host.put(KEY, disks.encode(RECORD))
    store.read()
    peers_record = disks.encode(RECORD._replace(current=PEER))
    host.put(KEY, peers_record)
    with pytest.raises(Failure, match="has just changed"):
        store.write_current(RECORD, "node1")
    assert host.store.get(KEY) == peers_record


def test_removing_the_last_copy_keeps_the_record_if_the_peer_has_just_added_a_copy(host, store):
    host.arrange(ALONE)
    host.put(KEY, disks.encode(RECORD._replace(copies=ME, current=ME)))
    with_both_copies = disks.encode(RECORD._replace(current=ME))
    with pytest.raises(Failure, match="has just changed"):
        choosing.remove(store, lambda _: host.put(KEY, with_both_copies))
    assert host.store.get(KEY) == with_both_copies
    assert not host.ran("wipe-md")


@pytest.mark.parametrize("changed", ["record", "entry"])
def test_removing_the_last_copy_deletes_nothing_after_a_concurrent_write(host, store, changed):
    host.arrange(ALONE)
    host.put(KEY, disks.encode(RECORD._replace(copies=ME, current=ME)))
    host.put(ENTRY, ON_DEMAND)
    writes = {"record": (KEY, disks.encode(RECORD)), "entry": (ENTRY, AT_START)}
    with pytest.raises(Failure, match="has just changed") as raised:
        choosing.remove(store, lambda _: host.put(*writes[changed]))
    assert {KEY, ENTRY} <= host.store.values().keys()
    assert "enable --now raftd-replica@shop" in raised.value.__notes__[0]


@pytest.mark.parametrize("kind", FOREIGN_RECORDS)
def test_the_handler_of_a_replaced_copy_does_not_change_the_record(host, kind):
    host.arrange(FROZEN)
    host.put(KEY, disks.encode(FOREIGN_RECORDS[kind]))
    before = host.store.item(KEY)
    assert main(["fence-peer", "shop"]) == 1
    assert host.store.item(KEY) == before


@pytest.mark.parametrize("kind", FOREIGN_RECORDS)
def test_removing_a_replaced_copy_does_not_change_the_record(host, store, kind):
    host.arrange(ALONE, peer=ALONE)
    host.put(KEY, disks.encode(FOREIGN_RECORDS[kind]))
    before = host.store.item(KEY)
    choosing.remove(store, lambda _: None)
    assert host.store.item(KEY) == before
    assert host.ran("wipe-md")


def test_discard_refuses_if_this_copy_becomes_current_during_the_confirmation(host, store):
    host.arrange(ALONE, PEER, ALONE)

    def confirm(_loss):
        host.put(KEY, disks.encode(RECORD._replace(current=ME)))

    with pytest.raises(Failure) as caught:
        choosing.discard(store, host.copy, confirm)
    assert not host.ran("--discard-my-data")
    assert "is current or in use" in str(caught.value)


# ---- the entries that record which services use the disk


def test_separate_deletes_an_entry_that_is_unchanged_and_unused(host, store):
    host.put(ENTRY, AT_START)
    separating.separate(store, APP, lambda _: None)
    assert host.store.get(ENTRY) is None


def test_separate_keeps_an_entry_that_a_host_has_written_during_the_confirmation(host, store):
    host.put(ENTRY, ON_DEMAND)
    with pytest.raises(Failure, match="a host has just used shop"):
        separating.separate(store, APP, lambda _: host.put(ENTRY, AT_START))
    assert host.store.get(ENTRY) == AT_START


def test_separate_keeps_the_entry_if_the_set_takes_the_disk_during_the_confirmation(host, store):
    host.put(ENTRY, AT_START)

    def confirm(_loss):
        host.put(keys.place_of(DISK, 1), f"{QueueStatus.PART}{APP}")

    with pytest.raises(Failure, match="is using shop"):
        separating.separate(store, APP, confirm)
    assert host.store.get(ENTRY) == AT_START


def test_a_host_that_mounts_the_disk_on_demand_keeps_a_stricter_entry(host, store):
    save_set(SetUnit(DISK, "mount", starts=False))
    assert users.record(store) == [APP]
    assert host.store.get(ENTRY) == ON_DEMAND
    host.put(ENTRY, AT_START)
    users.record(store)
    assert host.store.get(ENTRY) == AT_START


def test_a_delayed_replica_daemon_does_not_restore_an_entry_that_separate_has_deleted(host, store):
    save_set(SetUnit(DISK, "mount"))
    host.put(ENTRY, AT_START)

    def drop_the_disk_and_separate(method):
        if method == "Get":
            save_set()
            host.put(ENTRY, None)

    host.before_call = drop_the_disk_and_separate
    users.record(store)
    assert host.store.get(ENTRY) is None
