"""Floating addresses: names of services, the choice of the interface, and packets."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_address, ip_network

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import Place, choose, withdraw
from raftd.ha.address.kernel import Assigned, Kernel, Link
from raftd.ha.address.name import Address, parse
from raftd.ha.address.neighbours import (
    Packets,
    arp_owner,
    arp_packets,
    icmp_owner,
    icmp_packets,
)
from raftd.ha.base.exit_codes import ExitCode

MAC = bytes.fromhex("020000000001")
LINK = Link("eth0", is_up=True, mac=MAC)


@pytest.mark.parametrize(
    ("name", "interface"),
    [
        ("192.0.2.10/24", ""),
        ("192.0.2.10/24/eth1", "eth1"),
        ("192.0.2.10/24/br/lan", "br-lan"),  # systemd makes a slash of each dash
        ("192.0.2.10/24/br-lan", "br-lan"),  # but not if systemd-escape was used
        ("192.0.2.0/31", ""),
        ("192.0.2.10/32", ""),
        ("2001:db8::10/64", ""),
        ("2001:db8::ffff:ffff:ffff:ffff/64", ""),
    ],
)
def test_a_name_gives_an_address_its_network_and_perhaps_an_interface(
    name: str, interface: str
) -> None:
    wanted = parse(name)
    assert f"{wanted.ip}/{wanted.network.prefixlen}" == "/".join(name.split("/")[:2])
    assert wanted.interface == interface


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("foo", "raftd-address@foo: the name must be an address and the prefix length"),
        ("192.0.2.10", "raftd-address@192.0.2.10: the name must be an address"),
        ("192.0.2.10/33", "the name must be an address"),
        ("192.0.2.10/eth1", "the name must be an address"),
        ("192.0.2.0/24", "192.0.2.0 is the network address of 192.0.2.0/24"),
        ("192.0.2.255/24", "192.0.2.255 is the broadcast address of the network 192.0.2.0/24"),
        ("2001:db8::/64", "2001:db8:: is the network address of"),
        ("224.0.0.18/24", "a multicast, loopback or unspecified address"),
        ("127.0.0.1/8", "a multicast, loopback or unspecified address"),
        ("::/0", "a multicast, loopback or unspecified address"),
        # Otherwise one address would have several names, and so several locks.
        ("2001:DB8::10/64", "use raftd-address@2001:db8::10-64 instead"),
        ("192.0.2.10/255.255.255.0", "use raftd-address@192.0.2.10-24 instead"),
        ("192.0.2.10/024", "use raftd-address@192.0.2.10-24 instead"),
        ("fe80::1%eth0/64", "use raftd-address@fe80::1-64 instead"),
    ],
)
def test_a_wrong_name_is_refused_with_what_is_wrong(name: str, reason: str) -> None:
    with pytest.raises(AddressError) as caught:
        parse(name)
    assert reason in str(caught.value)
    assert caught.value.code == ExitCode.USAGE


@given(st.text(alphabet="0123456789abcdef.:/%-x", max_size=30) | st.text())
@example("::ffff:192.0.2.10/96")
def test_any_name_gives_a_value_or_a_sentence(name: str) -> None:
    try:
        wanted = parse(name)
    except AddressError as problem:
        assert str(problem)
    else:
        assert wanted.ip in wanted.network


class FakeKernel(Kernel):
    """A host with these interfaces: name -> addresses."""

    def __init__(self, **interfaces: str) -> None:
        self.names = list(interfaces)
        self.assigned = [
            Assigned(ip_address(ip), ip_network(f"{ip}/{length}", strict=False), index, by == "us")
            for index, addresses in enumerate(interfaces.values())
            for ip, length, by in ((*each.split("/"), "")[:3] for each in addresses.split())
        ]

    def index(self, name: str) -> int | None:
        return self.names.index(name) if name in self.names else None

    def link(self, index: int) -> Link | None:
        return Link(self.names[index], is_up=True, mac=MAC)

    def addresses(self, version: int) -> list[Assigned]:
        return list(self.assigned)

    def remove(self, ip: Address, index: int, length: int) -> None:
        self.assigned = [
            address for address in self.assigned if (address.ip, address.interface) != (ip, index)
        ]

    def close(self) -> None:
        pass


HOST = FakeKernel(lo="127.0.0.1/8", eth0="192.0.2.1/24 2001:db8::1/64", eth1="10.0.0.1/8")


@pytest.mark.parametrize(
    ("name", "interface", "length"),
    [
        ("192.0.2.10/24", 1, 32),
        ("192.0.2.10/32", 1, 32),
        ("2001:db8::10/64", 1, 128),
        ("10.1.2.3/8", 2, 32),
        ("192.0.2.10/24/eth0", 1, 32),
        # This host has no other address in that network, so it needs a route to it.
        ("192.0.2.10/24/eth1", 2, 24),
    ],
)
def test_the_interface_is_the_one_in_the_network_or_the_one_that_is_named(
    name: str, interface: int, length: int
) -> None:
    wanted = parse(name)
    assert choose(wanted, HOST) == Place(wanted.ip, interface, length)


@pytest.mark.parametrize(
    ("name", "kernel", "reason"),
    [
        ("198.51.100.7/24", HOST, "as in raftd-address@198.51.100.7-24-eth1"),
        ("192.0.2.10/24/eth7", HOST, "this host has no interface eth7"),
        ("192.0.2.1/24", HOST, "192.0.2.1 is already configured on eth0"),
        (
            "192.0.2.10/24",
            FakeKernel(eth1="192.0.2.1/24", eth0="192.0.2.2/24"),
            "eth0 and eth1 have addresses in the network of 192.0.2.10: append one of these",
        ),
        # Another floating address does not count, because it will move.
        ("192.0.2.10/24", FakeKernel(eth0="192.0.2.11/24/us"), "no interface of this host has"),
    ],
)
def test_a_host_that_cannot_have_the_address_says_why(
    name: str, kernel: Kernel, reason: str
) -> None:
    with pytest.raises(AddressError) as caught:
        choose(parse(name), kernel)
    assert reason in str(caught.value)
    assert caught.value.code == ExitCode.REFUSED


def test_an_address_that_an_earlier_process_has_left_is_taken_over() -> None:
    kernel = FakeKernel(eth0="192.0.2.1/24 192.0.2.10/32/us")
    assert choose(parse("192.0.2.10/24"), kernel).interface == 0


def test_withdraw_removes_a_floating_address_but_not_a_permanent_one(monkeypatch) -> None:
    kernel = FakeKernel(eth0="192.0.2.10/32/us", eth1="192.0.2.10/24")
    monkeypatch.setattr("raftd.ha.address.interface.Kernel", lambda: kernel)
    withdraw("192.0.2.10/24")
    assert [address.interface for address in kernel.assigned] == [kernel.index("eth1")]


def test_withdraw_keeps_the_same_link_local_address_on_another_interface(monkeypatch) -> None:
    kernel = FakeKernel(eth0="fe80::10/128/us", eth1="fe80::10/128/us")
    monkeypatch.setattr("raftd.ha.address.interface.Kernel", lambda: kernel)
    withdraw("fe80::10/64/eth0")
    assert [address.interface for address in kernel.assigned] == [kernel.index("eth1")]


def test_ipv4_is_announced_in_both_forms_and_then_asked_for() -> None:
    packets = arp_packets(ip_address("192.0.2.10"), LINK)
    head = "ffff ffff ffff 0200 0000 0001 0806 0001 0800 0604"
    assert [packet.hex(" ", 2) for packet, _ in packets] == [
        f"{head} 0001 0200 0000 0001 c000 020a 0200 0000 0001 c000 020a",
        f"{head} 0002 0200 0000 0001 c000 020a 0200 0000 0001 c000 020a",
        f"{head} 0001 0200 0000 0001 0000 0000 0000 0000 0000 c000 020a",
    ]


def test_ipv6_is_advertised_to_all_and_then_asked_for() -> None:
    packets = icmp_packets(ip_address("2001:db8::12:3456"), LINK)
    ip = "2001 0db8 0000 0000 0000 0000 0012 3456"
    assert [(packet.hex(" ", 2), receiver) for packet, receiver in packets] == [
        (f"8800 0000 2000 0000 {ip} 0201 0200 0000 0001", ("ff02::1", 0)),
        (f"8700 0000 0000 0000 {ip} 0101 0200 0000 0001", ("ff02::1:ff12:3456", 0)),
    ]


@pytest.mark.parametrize(
    ("packets", "owner", "ip", "other"),
    [
        (arp_packets, arp_owner, "192.0.2.10", "192.0.2.11"),
        (icmp_packets, icmp_owner, "2001:db8::10", "2001:db8::11"),
    ],
)
def test_only_an_announcement_of_the_address_tells_its_owner(
    packets: Callable[[Address, Link], Packets],
    owner: Callable[[Address, bytes], bytes],
    ip: str,
    other: str,
) -> None:
    (announcement, _), *_, (question, _) = packets(ip_address(ip), LINK)
    assert owner(ip_address(ip), announcement) == MAC
    assert owner(ip_address(other), announcement) == b""
    assert owner(ip_address(ip), announcement[:-1]) == b""
    assert owner(ip_address(ip), question) == b""
