"""The ARP and Neighbor Discovery packets that announce an address and probe for it."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_address

import pytest

from raftd.ha.address.kernel import Link
from raftd.ha.address.name import Address
from raftd.ha.address.neighbours import Packets, arp_owner, arp_packets, icmp_owner, icmp_packets

MAC = bytes.fromhex("020000000001")
LINK = Link("eth0", is_up=True, mac=MAC)


def test_an_ipv4_announcement_is_an_arp_request_an_arp_reply_and_a_probe() -> None:
    packets = arp_packets(ip_address("192.0.2.10"), LINK)
    head = "ffff ffff ffff 0200 0000 0001 0806 0001 0800 0604"
    assert [packet.hex(" ", 2) for packet, _ in packets] == [
        f"{head} 0001 0200 0000 0001 c000 020a 0200 0000 0001 c000 020a",
        f"{head} 0002 0200 0000 0001 c000 020a 0200 0000 0001 c000 020a",
        f"{head} 0001 0200 0000 0001 0000 0000 0000 0000 0000 c000 020a",
    ]


def test_an_ipv6_announcement_is_an_advertisement_to_all_nodes_and_a_probe() -> None:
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
def test_only_an_announcement_of_the_same_address_identifies_an_owner(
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
