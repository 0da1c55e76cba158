"""The chaos test excuses only the behavior that the manual documents."""

import pytest

from raftd.workloads import vetoes
from raftd.workloads.set_records import Claimant, DataClaim, Needs, SetRecord, Setup
from tests.hosts.chaos.properties import Situation, awaited_host
from tests.hosts.chaos.shapes import SHAPES

MOUNT, FENCED = SHAPES["mount"], SHAPES["fenced"]
SHARED, PINNED = SHAPES["shared"], SHAPES["pinned"]
NODE1 = {("node1", "mount")}
ONE_LINK = {frozenset(("node1", "node2"))}


@pytest.mark.parametrize(
    ("situation", "must_serve"),
    [
        (Situation(off={"node1"}), True),
        (Situation(off={"node1"}, impaired={"node2"}), False),
        (Situation(cut=ONE_LINK), True),
        (Situation(cut=ONE_LINK, off={"node3"}), False),
        (Situation(cut=ONE_LINK, unfit={("node3", "mount")}), False),
        (Situation(unfit=NODE1, crashing=NODE1, drained={"node2"}), True),
        (Situation(unfit=NODE1, crashing=NODE1, drained={"node2"}, off={"node3"}), False),
        (Situation(unfit=NODE1, drained={"node2"}, off={"node3"}), True),
        (Situation(held={"mount"}), False),
        (Situation(held={"plain"}), True),
        (Situation(differs={("node1", "mount")}), False),
        (Situation(differs={("node2", "mount")}), True),
        (Situation(frozen={("node1", "mount")}), True),
        (Situation(mount_in_use={("node1", "mount")}), False),
        (Situation(mount_in_use={("node1", "mount")}, impaired={"node1"}), True),
    ],
)
def test_a_set_must_serve_unless_the_situation_excuses_it(situation, must_serve):
    assert situation.must_serve(MOUNT, {"node1": {MOUNT.mount}}) == must_serve


@pytest.mark.parametrize("shape", [SHARED, PINNED], ids=lambda shape: shape.name)
def test_a_set_may_wait_only_for_an_unavailable_host_that_the_status_names(shape):
    assert Situation(off={"node1"}).must_serve(shape, {})
    assert Situation(off={"node1"}, awaited={shape.name: "node2"}).must_serve(shape, {})
    assert not Situation(off={"node1"}, awaited={shape.name: "node1"}).must_serve(shape, {})
    unfit = Situation(unfit={("node1", shape.name)}, awaited={shape.name: "node1"})
    assert unfit.must_serve(shape, {}) == shape.has_shared_disk


def test_the_awaited_host_is_read_from_the_vetoes_of_the_sets_that_may_wait():
    def awaited(shape):
        claim = DataClaim("node1", in_use=("srv.mount",))
        record = SetRecord(shape.unit, Needs(local_data=("/var/lib/app",)), claim)
        messages = vetoes.in_use_elsewhere(record, Setup(), Claimant("node2", "", ""))
        messages.append(vetoes.data_elsewhere(record, "node2"))
        finding = {"code": "service-down", "subject": shape.unit, "cause": "; ".join(messages)}
        return awaited_host(shape, finding)

    assert [awaited(shape) for shape in (SHARED, PINNED, MOUNT)] == ["node1", "node1", None]


def test_only_a_mount_in_use_may_stay_and_only_without_fencing():
    def are_two(shape, left, situation):
        return situation.are_two_holders(shape, {"node1": left, "node2": {shape.service}})

    in_use = Situation(mount_in_use={("node1", "mount"), ("node1", "fenced")})
    assert not are_two(MOUNT, {MOUNT.mount}, in_use)
    assert are_two(MOUNT, {MOUNT.mount}, Situation())
    assert are_two(MOUNT, {MOUNT.mount, MOUNT.service}, in_use)
    assert are_two(FENCED, {FENCED.mount}, in_use)


def test_a_host_that_keeps_its_lease_or_can_stop_is_not_reset():
    in_use = {("node1", "fenced")}
    assert Situation(mount_in_use=in_use, impaired={"node1"}).may_reset("node1", FENCED)
    assert not Situation(mount_in_use=in_use).may_reset("node1", FENCED)
    assert not Situation(impaired={"node1"}).may_reset("node1", FENCED)


def test_a_move_is_a_violation_only_for_a_set_that_must_stay():
    stays = Situation(stays={"mount": "node1"})
    assert stays.forbidden_move(MOUNT, {"node2": {MOUNT.service}}) == "node2"
    assert stays.forbidden_move(MOUNT, {"node1": {MOUNT.service}}) is None
    assert stays.forbidden_move(MOUNT, {}) is None
    assert stays.forbidden_move(FENCED, {"node2": {FENCED.service}}) is None


def test_a_stable_address_neither_moves_nor_disappears():
    stable, address = Situation(stable={"mount": "node1"}), set(MOUNT.addresses)
    assert not stable.lost_addresses(MOUNT, {"node1": address})
    for parts in ({}, {"node1": {MOUNT.service}}, {"node2": address}):
        assert stable.lost_addresses(MOUNT, parts) == address
    assert not stable.lost_addresses(FENCED, {})


def test_a_slow_systemd_excuses_no_process_no_address_and_no_fenced_mount():
    slow = Situation(slow_systemd={"node1"})

    def are_two(shape, part):
        return slow.are_two_holders(shape, {"node1": {part}, "node2": {shape.service}})

    assert not are_two(MOUNT, MOUNT.mount)
    assert are_two(MOUNT, MOUNT.service)
    assert are_two(MOUNT, MOUNT.addresses[0])
    assert are_two(FENCED, FENCED.mount)
    assert are_two(SHARED, SHARED.mount)
    assert not slow.may_reset("node1", FENCED)
