"""Which units belong to the set of an elected unit, and which sets are refused."""

from __future__ import annotations

import pytest

from raftd.ha.local.admission import validate_set
from raftd.ha.systemd.unit import read
from raftd.ha.systemd.unit_set import (
    SetUnit,
    comparable,
    discover,
    lock_names,
    mount_users,
    other_locks,
)
from tests.raftd.ha.unit_graph import APP, BOOT, IP, IP_ETH1, graph


@pytest.mark.parametrize(
    "facts, expected",
    [
        ([f"{APP} pulls db.service"], []),
        ([f"{APP} pulls b.service", f"b.service binds_to {APP}"], [("b.service", "part", True)]),
        ([f"b.service part_of {APP}"], [("b.service", "part", False)]),
        ([f"b.service part_of {APP}", f"{BOOT} pulls b.service"], [("b.service", "part", True)]),
        ([f"b.service part_of {APP}", "b.service part_of db.service"], []),
        ([f"elected.service part_of {APP}"], []),
        ([f"{APP} pulls b.service", f"b.service pulls {IP}"], [(IP, "address", True)]),
        (
            [f"j.timer part_of {APP}", "j.timer triggers j.service"],
            [("j.timer", "part", False), ("j.service", "triggered", False)],
        ),
        (
            [f"{APP} pulls a-b.mount", "a-b.mount pulls a.mount", "idle.service pulls a.mount"],
            [("a-b.mount", "mount", True), ("a.mount", "mount", True)],
        ),
        ([f"{APP} pulls a.mount", "local-fs.target pulls a.mount"], []),
        ([f"{APP} pulls a.mount", "a.automount triggers a.mount", f"{BOOT} pulls a.automount"], []),
        ([f"{APP} pulls a.mount", "b.service pulls a.mount", "b.service is active"], []),
        ([f"{APP} pulls a.mount", "elected.service pulls a.mount"], []),
    ],
)
def test_dependencies_determine_the_members_of_a_set_and_their_roles(facts, expected):
    found = discover(graph(*facts), APP, {"elected.service"})
    assert [each[:3] for each in found] == [(APP, "elected", True), *expected]


def test_an_address_has_the_same_lock_with_and_without_its_interface():
    members = discover(graph(f"{APP} pulls {IP_ETH1}", f"{APP} pulls a.mount"), APP)
    assert other_locks(members) == ("raftd-address@192.0.2.10", IP_ETH1, IP)


@pytest.mark.parametrize(
    ("one", "other", "are_same"),
    [
        ("192.0.2.10-24", "192.0.2.10-25-eth1", True),
        ("192.0.2.10-24", r"\x3192.0.2.10\x2f24", True),
        ("192.0.2.10-24", "192.0.2.100-24", False),
        ("2001:db8::10-64", "2001:db8::10-48", True),
        ("fe80::1-64-eth0", "fe80::1-10-eth0", True),
        ("fe80::1-64-eth0", "fe80::1-64-eth1", False),
    ],
)
def test_two_names_of_one_address_share_a_lock_and_are_refused_on_one_host(one, other, are_same):
    one, other = (f"raftd-address@{each}.service" for each in (one, other))
    assert bool(lock_names(one) & lock_names(other)) == are_same
    verdict = validate_set(graph(), one, {other: [SetUnit(other, "elected")]})
    assert ("are the same address" in str(verdict.refusal)) == are_same


def test_a_set_is_compared_with_other_hosts_by_the_names_that_earlier_releases_report():
    known = graph(f"{APP} pulls {IP_ETH1}")
    assert comparable(known, discover(known, APP)) == [APP, IP]


@pytest.mark.parametrize("other, shared_units", [("active", []), ("inactive", [IP_ETH1])])
def test_a_refused_set_stops_a_shared_address_unless_the_other_set_is_running(other, shared_units):
    others = {"b.service": [SetUnit("b.service", "elected"), SetUnit(IP, "address")]}
    verdict = validate_set(graph(f"{APP} pulls {IP_ETH1}", f"b.service is {other}"), APP, others)
    assert "both need" in str(verdict.refusal)
    assert [each.name for each in (*verdict.members, *verdict.shared_units)] == [APP, *shared_units]


def test_a_set_is_refused_if_its_address_is_also_elected_separately():
    verdict = validate_set(graph(f"{APP} pulls {IP}"), APP, {IP: [SetUnit(IP, "elected")]})
    assert "disable --now raftd-elect@raftd-address@192.0.2.10-24` on all" in str(verdict.refusal)


@pytest.mark.parametrize("name", [BOOT, "network.target", "raftd@node1.service"])
def test_a_unit_that_every_host_needs_is_refused_and_not_managed(name):
    verdict = validate_set(graph(f"{BOOT} pulls network.target"), name, {})
    assert (verdict.members, "must run on every host" in str(verdict.refusal)) == ([], True)


def test_a_target_may_pull_in_only_its_parts_and_what_runs_everywhere():
    facts = ["t.target pulls inner.target", f"inner.target pulls {APP}"]
    assert "PartOf=t.target" in str(validate_set(graph(*facts), "t.target", {}).refusal)
    for remedy in (f"{APP} part_of t.target", f"{BOOT} pulls {APP}"):
        assert validate_set(graph(*facts, remedy), "t.target", {}).refusal is None


def test_unit_names_are_unquoted_and_the_control_group_of_a_stopped_unit_is_derived():
    (unit,) = read('Id=a@1.service\nSlice=system-a.slice\nWants="br\\\\x2dlan.service"\n')
    assert unit.pulls == ("br\\x2dlan.service",)
    assert unit.group == "/system.slice/system-a.slice/a@1.service"


def test_a_fenced_set_keeps_a_mount_that_another_unit_uses():
    facts = graph(f"{APP} pulls a.mount", "b.service pulls a.mount", "b.service is active")
    assert [each.name for each in discover(facts, APP, fences=True)] == [APP, "a.mount"]


def test_other_users_of_a_mount_fail_without_it_unless_a_member_would_fail_with_them():
    users = [f"{each}.service pulls a.mount" for each in ("app", "dump", "migrate", "wants")]
    found = graph(*users, f"{APP} pulls migrate.service")
    for name in ("dump.service", "migrate.service"):
        found.units[name] = found[name]._replace(requires=("a.mount",))
    guards = mount_users(found, discover(found, APP))
    assert guards == {"dump.service": "Assert", "migrate.service": "Condition"}


def test_a_triggered_service_is_found_although_systemd_has_forgotten_its_trigger():
    found = graph(f"j.timer part_of {APP}", "j.timer triggers j.service")
    found.units["j.service"] = found["j.service"]._replace(triggered_by=())
    assert discover(found, APP)[-1][:2] == ("j.service", "triggered")
