"""The interface for a floating address is chosen, and the address is removed from it again."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

import pytest

from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import Place, choose, withdraw
from raftd.ha.address.kernel import Assigned, Kernel, Link
from raftd.ha.address.name import Address, parse
from raftd.ha.base.exit_codes import ExitCode

MAC = bytes.fromhex("020000000001")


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
def test_a_host_that_cannot_have_the_address_reports_the_reason(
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
