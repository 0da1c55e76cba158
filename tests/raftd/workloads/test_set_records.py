"""The rules of a set's record: when a claim is unknown, what the holder records, and the vetoes."""

from __future__ import annotations

import json

import pytest

from raftd.client.values import Item
from raftd.workloads import keys, services, set_records, vetoes
from raftd.workloads.services import Candidate, Move
from raftd.workloads.set_records import (
    CONTAINERS,
    EXCLUSIVE,
    FENCE,
    Claimant,
    Needs,
    Risk,
    SetRecord,
    Setup,
)
from raftd.workloads.status import VETOED, QueueStatus

UNIT = "app.service"
MOUNT = "srv.mount"
NODE1 = Claimant("node1", "machine1", "cluster")
NODE2 = Claimant("node2", "machine2", "cluster")
REPLACED = NODE1._replace(machine="another")
DISK = Setup(mounts={MOUNT: "uuid"}, hazards=(MOUNT,))
LOCAL = Setup(local_data=("/srv/data",))
HOLDER = f"{keys.HOLDERS}{UNIT}"
MOVE = f"{keys.SERVICES}{UNIT}"
MUTE = f"{keys.MUTES}service-local-data"


def claimed(setup, record=None, host=NODE1, *, is_fenced=False):
    return (record or SetRecord(UNIT)).claimed(host, 7, setup, is_fenced=is_fenced)


def load(*writes, cluster="cluster"):
    """Return the record after these transactions, each of which is a dictionary."""
    items = {}
    for revision, values in enumerate(writes, 1):
        for key, value in values.items():
            items[key] = Item(key, value.encode(), revision, revision, 1, None)
    return set_records.load(UNIT, items.get, cluster)


def accepting(record, risk):
    return record._replace(needs=record.needs.accepting([risk]))


CLAIM_OF_NODE1 = {**claimed(DISK).changes(SetRecord(UNIT)), HOLDER: "node1"}
LATER_WRITES = {
    "nothing": ({}, False),
    "own-start": ({MOVE: services.encode(Move("node1", "node2"))}, False),
    "own-stop": ({MOVE: services.encode(Move("", "node1"))}, False),
    "holder": ({HOLDER: "node2"}, True),
    "start": ({MOVE: services.encode(Move("node2", "node1"))}, True),
    "stop": ({MOVE: services.encode(Move("", "node2"))}, True),
}


@pytest.mark.parametrize("later", LATER_WRITES)
def test_a_claim_is_unknown_if_another_host_has_run_the_set_since(later):
    values, is_unknown = LATER_WRITES[later]
    earlier = {MOVE: services.encode(Move("", "node2"))}
    assert load(earlier, CLAIM_OF_NODE1, values).is_claim_unknown is is_unknown


def test_a_claim_is_unknown_after_a_restore():
    assert load(CLAIM_OF_NODE1, cluster="restored").is_claim_unknown


@pytest.mark.parametrize(
    ("key", "until_ms", "has_run", "is_accepted"),
    [
        (f"{MUTE}/app", 0, False, True),
        (f"{MUTE}/{UNIT}", 0, True, True),
        (f"{MUTE}/app", 1 << 60, True, False),
        (f"{MUTE}/other", 0, True, False),
        (MUTE, 0, True, True),
        (MUTE, 0, False, False),
    ],
)
def test_a_permanent_mute_counts_only_until_the_set_has_a_record(
    key, until_ms, has_run, is_accepted
):
    values = {key: json.dumps({"until_ms": until_ms})}
    if has_run:
        values[MOVE] = services.encode(Move("node1"))
    assert (Risk.LOCAL_DATA in load(values).needs.accepted) is is_accepted
    assert load(CLAIM_OF_NODE1, values).needs.accepted == ()


def test_only_the_host_that_had_an_address_or_safeguard_removes_it():
    record = claimed(Setup(safeguards=(EXCLUSIVE, FENCE), addresses=("192.0.2.10",)))
    assert claimed(Setup(), record, NODE2).needs == record.needs
    assert claimed(Setup(), record).needs == Needs()


def test_a_hazard_outlasts_its_configuration_unless_the_set_is_fenced():
    record = claimed(DISK)
    assert claimed(Setup(), record).claim.in_use == (MOUNT,)
    assert claimed(Setup(), record, is_fenced=True).claim.in_use == ()


def test_a_mount_and_its_uuid_stay_recorded():
    record = claimed(DISK)
    for setup in (Setup(), Setup(mounts={MOUNT: ""})):
        assert claimed(setup, record).needs.mounts == {MOUNT: "uuid"}


@pytest.mark.parametrize(
    ("moving", "is_kept"), [((), True), (("/srv/dat",), True), (("/srv",), False)]
)
def test_only_a_covering_mount_removes_local_data(moving, is_kept):
    record = claimed(Setup(moving=moving), claimed(LOCAL))
    assert bool(record.needs.local_data) is is_kept


def test_a_host_without_a_mount_is_vetoed():
    record = claimed(DISK)
    assert vetoes.lacking_mounts(record, Setup())
    assert not vetoes.lacking_mounts(record, Setup(host_mounts={MOUNT: ""}))


@pytest.mark.parametrize("safeguard", [FENCE, EXCLUSIVE])
def test_a_host_without_a_safeguard_is_vetoed(safeguard):
    setup = Setup(safeguards=(safeguard,))
    assert vetoes.lacking_safeguards(claimed(setup), Setup())
    assert not vetoes.lacking_safeguards(claimed(setup), setup)


def test_another_file_system_is_a_veto_but_an_unknown_one_is_not():
    record = claimed(DISK)
    assert vetoes.without_data(record, Setup(mounts={MOUNT: "another"}), NODE2)
    assert not vetoes.without_data(record, Setup(mounts={MOUNT: ""}), NODE2)


def test_only_the_machine_with_the_local_data_may_start():
    record = claimed(LOCAL)
    assert not vetoes.without_data(record, Setup(), NODE1)
    assert vetoes.without_data(record, Setup(), NODE2)
    assert vetoes.without_data(record, Setup(), REPLACED)
    assert vetoes.without_data(record._replace(is_claim_unknown=True), Setup(), NODE1)
    assert not vetoes.without_data(accepting(record, Risk.LOCAL_DATA), Setup(), NODE2)


def test_an_unreleased_claim_vetoes_all_other_machines():
    record = claimed(DISK)
    assert not vetoes.in_use_elsewhere(record, DISK, NODE1)
    assert vetoes.in_use_elsewhere(record, DISK, NODE2)
    assert vetoes.in_use_elsewhere(record, DISK, REPLACED)
    assert not vetoes.in_use_elsewhere(record.released(), DISK, NODE2)


def test_an_unknown_claim_vetoes_a_set_with_hazards_even_if_it_was_released():
    record = claimed(DISK).released()._replace(is_claim_unknown=True)
    assert vetoes.in_use_elsewhere(record, DISK, NODE1)
    assert not vetoes.in_use_elsewhere(record, DISK._replace(hazards=()), NODE1)


def test_an_accepted_risk_lifts_only_its_own_veto():
    record = claimed(Setup(hazards=(CONTAINERS, MOUNT)))
    record = accepting(record, Risk.UNFENCED_DISK)
    assert "may still use its containers, and" in vetoes.in_use_elsewhere(record, DISK, NODE2)[0]
    assert not vetoes.in_use_elsewhere(accepting(record, Risk.UNPROTECTED_CONTAINER), DISK, NODE2)


def test_a_vetoed_holder_yields_to_a_last_resort_but_not_to_another_vetoed_host():
    vetoed = [Candidate(f"node{n}", n, f"{QueueStatus.CANNOT_START}{VETOED}why", 0) for n in (1, 2)]
    last_resort = Candidate("node3", 3, f"{QueueStatus.CANNOT_START}it lacks an address", 0)
    assert services.better(vetoed, "node2", ()) is None
    assert services.better([*vetoed, last_resort], None, ()) is last_resort
    assert services.better([last_resort, *vetoed], None, ("node3",)) is None


@pytest.mark.parametrize("reads_before_start", range(4))
def test_a_start_between_two_reads_does_not_make_the_claim_unknown(reads_before_start):
    def items_after_start(host, revision):
        values = claimed(DISK, host=host).changes(SetRecord(UNIT))
        values |= {HOLDER: host.node, MOVE: services.encode(Move(host.node))}
        return {key: Item(key, text.encode(), 1, revision, 1, None) for key, text in values.items()}

    states = [items_after_start(NODE1, 1)] * reads_before_start + [items_after_start(NODE2, 2)] * 4
    record = set_records.load(UNIT, lambda key: states.pop(0).get(key), "cluster")
    assert (record.claim.node, record.is_claim_unknown) == ("node2", False)


def test_a_set_is_contested_if_another_host_may_have_its_data_or_disk():
    for setup in (DISK, LOCAL):
        record = claimed(setup)
        assert (record.is_contested_for("node1"), record.is_contested_for("node2")) == (False, True)
        unknown = record._replace(is_claim_unknown=True)
        assert (unknown.is_contested_for("node1"), unknown.data_node) == (True, "")
    assert not claimed(DISK).released().is_contested_for("node2")


def test_a_record_protects_data_unless_it_has_only_addresses():
    setups = [Setup(mounts={MOUNT: ""}), Setup(safeguards=(FENCE,)), Setup(hazards=(MOUNT,)), LOCAL]
    assert all(claimed(setup).protects_data for setup in setups)
    assert not claimed(Setup(addresses=("192.0.2.10",))).protects_data


def test_only_changed_keys_are_written_and_an_unknown_claim_counts_as_changed():
    needs_key = keys.needs_of(UNIT)
    old = claimed(DISK)._replace(revisions={needs_key: 1})
    assert old.changes(old) == {}
    assert old.changes(old._replace(revisions={})).keys() == {needs_key}
    assert old.changes(old._replace(is_claim_unknown=True)).keys() == {keys.claim_of(UNIT)}
