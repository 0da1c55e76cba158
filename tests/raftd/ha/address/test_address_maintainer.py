"""The maintainer adds, announces, renews and removes a floating address, in virtual time."""

from __future__ import annotations

import math
import random
from unittest.mock import Mock

import pytest

from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import Place
from raftd.ha.address.kernel import LIFETIME_S, Link
from raftd.ha.address.maintainer import (
    GAPS_S,
    LINK_TIMEOUT_S,
    MAX_REMOVALS,
    POLL_S,
    SEARCH_S,
    AddressMaintainer,
)
from tests.raftd.ha.address.address_host import (
    DOWN,
    FLOATING,
    OTHER,
    OWN,
    PERMANENT,
    PLACE,
    UP,
    Host,
)


@pytest.fixture
def host() -> Host:
    host = Host()
    host.turn()
    return host


def test_an_address_is_announced_immediately_and_then_at_growing_intervals(host: Host) -> None:
    assert host.announced == [0]
    host.run(70)
    assert host.announced == pytest.approx([0, 0.2, 1, 2, 5, 10, 30, 50, 70])
    assert host.warnings == []


def test_a_removed_address_is_immediately_added_again_and_announced(host: Host) -> None:
    host.run(100)
    host.has_address = False
    host.announced.clear()
    host.turn()
    host.run(1)
    assert host.has_address
    assert host.announced == pytest.approx([100, 100.2, 101])
    assert host.warnings == ["192.0.2.10 was removed from eth0, and has been added again"]


def test_the_maintainer_gives_up_if_another_program_keeps_removing_the_address(host: Host) -> None:
    for _ in range(MAX_REMOVALS):
        host.has_address = False
        host.turn()
    host.has_address = False
    with pytest.raises(AddressError, match="keeps removing"):
        host.turn()


def test_an_address_that_is_removed_only_occasionally_is_always_added_again(host: Host) -> None:
    for _ in range(3 * MAX_REMOVALS):
        host.run(sum(GAPS_S))
        host.has_address = False
        host.turn()
    assert host.has_address


@pytest.mark.parametrize("state", [DOWN, None])
def test_an_interface_may_be_down_until_the_link_timeout(host: Host, state: Link | None) -> None:
    host.deadline = host.now + 1000
    host.run(60)
    host.state = state
    host.turn()
    host.run(LINK_TIMEOUT_S - 1)
    host.state = UP
    host.announced.clear()
    host.turn()
    assert host.announced == [60 + LINK_TIMEOUT_S - 1], "neighbours may have forgotten it"
    host.state = state
    host.turn()
    with pytest.raises(AddressError, match=r"cannot assign .* is down"):
        host.run(LINK_TIMEOUT_S)


@pytest.mark.parametrize("state", [DOWN, None])
@pytest.mark.parametrize("left_s", [2, math.inf], ids=["suspended", "maintenance mode"])
def test_an_interface_may_stay_down_while_no_failover_could_help(host, state, left_s):
    host.deadline = host.now + left_s
    host.state = state
    host.turn()
    host.run(3 * LINK_TIMEOUT_S)
    host.has_address = False
    host.state = UP
    host.deadline = host.now + 1000
    host.turn()
    assert host.has_address


def test_the_link_timeout_applies_again_after_a_suspension(host):
    host.deadline = host.now + 2
    host.state = DOWN
    host.turn()
    host.run(2 * LINK_TIMEOUT_S)
    host.deadline = host.now + 1000
    with pytest.raises(AddressError, match="is down"):
        host.run(LINK_TIMEOUT_S + 1)


def test_a_replaced_interface_gets_the_address_with_the_same_prefix_length():
    links = {PLACE.interface: UP}
    kernel = Mock(link=links.get, addresses=lambda _: [])
    neighbours = Mock(owners=set)
    choose = Mock(return_value=PLACE)
    maintainer = AddressMaintainer(choose, kernel, neighbours, Mock(), lambda: 100)
    for now in (1000, 1001):
        maintainer.turn(now)
    assert [call[0] for call in neighbours.mock_calls] == ["attach", "announce", "announce"]

    links.clear()
    choose.side_effect = AddressError("no such interface")
    assert maintainer.turn(1002) == 1002 + SEARCH_S
    links[7] = UP._replace(name="eth1")
    choose.side_effect = [Place(PLACE.ip, 7, 24)]
    neighbours.reset_mock()
    maintainer.turn(1002 + SEARCH_S, has_events=False)
    assert kernel.add.call_args.args == (*PLACE._replace(interface=7), LIFETIME_S)
    assert neighbours.mock_calls == [("attach", (links[7],), {}), ("announce", (links[7],), {})]


def test_a_failed_announcement_is_logged_and_keeps_its_schedule(host: Host) -> None:
    host.announce = Mock(side_effect=OSError(105, "No buffer space available"))
    host.run(2)
    assert host.has_address
    assert host.warnings == ["cannot announce 192.0.2.10 on eth0: No buffer space available"] * 3


def test_an_interface_that_is_down_at_the_start_is_an_immediate_error() -> None:
    host = Host()
    host.state = DOWN
    with pytest.raises(AddressError, match="eth0 is down"):
        host.turn()
    assert not host.has_address


def test_an_interface_that_refuses_the_address_is_an_error() -> None:
    host = Host()
    host.refuses = PermissionError(13, "Permission denied")
    with pytest.raises(AddressError, match="Permission denied"):
        host.turn()


def test_a_conflict_is_logged_and_restarts_the_announcements_once_a_minute(
    host: Host,
) -> None:
    host.run(30)
    host.announced.clear()
    for _ in range(30):  # it answers each announcement
        host.claims = {OTHER, OWN}
        host.turn()
        host.run(1)
    assert host.announced == pytest.approx([30, 30.2, 31, 32, 35, 40, 60])
    (warning,) = host.warnings
    assert warning.endswith("uses 192.0.2.10 (MAC address 02:00:00:00:00:02)")
    host.run(31)
    host.claims = {OTHER}
    host.turn()
    assert len(host.warnings) == 2


def test_an_answer_of_another_interface_of_this_host_is_no_conflict(host: Host) -> None:
    host.claims = {OWN}
    host.turn()
    assert host.warnings == []


def test_a_new_mac_address_is_announced_immediately(host: Host) -> None:
    host.run(60)
    host.announced.clear()
    host.state = UP._replace(mac=OTHER)
    host.turn()
    assert host.announced == [60]


def test_a_conflict_is_listed_until_the_other_device_stops_responding(host: Host) -> None:
    for _ in range(3):
        host.claims = {OTHER, OWN}
        host.turn()
        host.run(GAPS_S[-1])
        assert [*host.maintainer.conflicts] == [OTHER]
    host.run(6)
    assert not host.maintainer.conflicts


@pytest.mark.parametrize("delay_s", [0, 0.3, 4, 300])
def test_the_address_moves_once_when_the_permanent_address_returns(host: Host, delay_s) -> None:
    host.run(100)
    host.order = [FLOATING]
    host.turn()
    host.run(delay_s)
    host.order.append(PERMANENT)
    host.run(min(delay_s, 20) + 1)
    assert host.order == [PERMANENT, FLOATING]
    host.run(100)
    assert host.moves == 1


def test_the_order_is_checked_rarely_and_a_move_renews_the_lifetime(host: Host) -> None:
    host.run(100)
    host.addresses = Mock(wraps=host.addresses)
    host.run(41)
    assert host.addresses.call_count == 2
    host.order = [FLOATING, PERMANENT]
    renewals = host.renewals
    host.turn()
    host.run(POLL_S)
    assert (host.moves, host.renewals) == (1, renewals + 1)


# ---- the lease's deadline


def test_the_address_is_not_reordered_after_a_stall_beyond_the_deadline() -> None:
    host = Host()
    host.order = [FLOATING, PERMANENT]
    host.deadline = host.now + 2
    host.stalls_in = "addresses"
    host.turn()
    assert host.moves == 0
    assert not host.has_address


@pytest.mark.parametrize("state", [UP, DOWN])
def test_an_address_is_removed_at_the_deadline_and_returns_if_the_deadline_advances(
    host: Host, state: Link
) -> None:
    host.run(100)
    host.deadline, host.state = host.now + 2.25, state
    host.turn()
    host.run(2.24)
    assert host.has_address
    host.run(0.02)
    assert not host.has_address
    host.state, host.claims = UP, {OTHER}
    host.turn()
    host.run(10)
    assert not host.has_address
    host.announced.clear()
    host.deadline = host.now + 2
    host.run(0.1)
    assert host.has_address
    assert len(host.announced) == 1
    assert [each.split()[0] for each in host.warnings] == ["removed", "restored"]


@pytest.mark.parametrize("call", ["link", "add", "renew"])
def test_nothing_is_added_or_announced_after_a_stall_beyond_the_deadline(call: str) -> None:
    host = Host()
    host.deadline, host.stalls_in = host.now + 2, call
    host.turn()
    assert not host.has_address
    assert host.announced == ([0] if call == "renew" else [])


def test_a_failed_removal_is_repeated_and_ends_the_lifetime(host: Host) -> None:
    host.deadline = host.now
    host.remove = Mock(side_effect=[OSError("no memory"), None])
    with pytest.raises(OSError, match="no memory"):
        host.turn()
    host.turn()
    assert host.remove.call_count == 2
    assert (host.maintainer.is_added, host.maintainer.expires) == (False, math.inf)


def test_an_idle_maintainer_only_reads_the_deadline(host: Host) -> None:
    host.run(51)
    host.deadline, host.stalls_in = host.now + 100, "link"
    host.run(18)
    host.deadline = host.now  # as after a suspend
    host.stalls_in = ""
    assert host.has_address
    host.run(POLL_S)
    assert not host.has_address


# ---- the lifetime in the kernel


@pytest.mark.parametrize(
    "seed", [*range(2), *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 20))]
)
def test_the_lifetime_outlasts_each_deadline_by_a_few_seconds(seed: int) -> None:
    """Deadlines advance, pass, jump ahead (grace periods), and vanish (maintenance mode)."""
    chance, host = random.Random(seed), Host()
    host.has_address, host.expires = True, host.now + chance.choice([1, 60])  # from a predecessor
    ttl_s = chance.choice([1, 2.4, 15, 60])
    host.deadline = host.now + ttl_s
    host.turn()
    for _ in range(300):
        host.deadline = host.now + ttl_s + chance.choice([0, 0, 0, 0, 10, 30, math.inf])
        is_down = host.state == UP and chance.random() < 0.1
        if is_down or host.state == DOWN:
            host.state = DOWN if is_down else UP
            host.turn()
        for _ in range(chance.choice([1, 1, 2, 8 if is_down else 60])):
            host.run(host.due - host.now)
            assert is_down or host.has_address == (host.now < host.deadline)
            if host.has_address:
                assert min(host.deadline + 1.99, host.now + 39) <= host.expires
                assert host.expires <= min(host.deadline + 5.01, host.now + LIFETIME_S)
                assert host.maintainer.expires == host.expires, "the watchdog relies on it"


@pytest.mark.parametrize(("ttl_s", "most"), [(2.4, 24), (15, 24), (math.inf, 4)])
def test_renewals_are_seconds_apart(host: Host, ttl_s: float, most: int) -> None:
    for _ in range(100):
        host.deadline = host.now + ttl_s
        host.run(0.6)
    assert host.renewals <= most
