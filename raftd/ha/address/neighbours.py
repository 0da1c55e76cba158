"""Announces to the local network which MAC address a floating address belongs to.

Each announcement also probes for another host that has the address, and `owners` reads the replies.
IPv4 uses ARP (RFC 826, RFC 5227), and IPv6 uses Neighbor Discovery (RFC 4861).
"""

from __future__ import annotations

import _socket as socket
import ipaddress
import struct

from raftd.ha.address.kernel import Link, attach_filter
from raftd.ha.address.name import Address

_ARP = struct.Struct("!14sHHBBH6s4s6s4s")  # with the Ethernet header
_SENDER_OFFSET = 28
_ARP_PROTOCOL = 0x0806
_REQUEST, _REPLY = 1, 2
_ICMP = struct.Struct("!BBHI16sBB6s")
_SOLICITATION, _ADVERTISEMENT = 135, 136
_ROUTER, _OVERRIDE = 0x80000000, 0x20000000
_SENDERS_MAC, _TARGETS_MAC = 1, 2
_SOLICITED_NODE = int(ipaddress.IPv6Address("ff02::1:ff00:0"))
_ICMPV6_FILTER = 1

Packets = list[tuple[bytes, tuple[str, int] | None]]
"""Packets with their destination addresses. An ARP packet has its destination in its header,
because Python would look up the interface's name for each packet, which can wait for modprobe."""


class Neighbours:
    def __init__(self, ip: Address) -> None:
        self._ip = ip
        if ip.version == 4:
            self._socket = _open_arp(ip)
            self._packets, self._owner = arp_packets, arp_owner
        else:
            self._socket = _open_icmp()
            self._packets, self._owner = icmp_packets, icmp_owner
        self._socket.setblocking(False)

    def attach(self, link: Link) -> None:
        """Send and receive on this link. This can wait, so call it before the address is added."""
        if self._ip.version == 4:
            self._socket.bind((link.name, _ARP_PROTOCOL))
        else:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, link.name.encode())

    def fileno(self) -> int:
        """Return a descriptor that is readable when `owners` may have packets to process."""
        return self._socket.fileno()

    def announce(self, link: Link) -> None:
        """Announce the address, unless the link is not Ethernet. Raises OSError."""
        if len(link.mac) == 6:
            for packet, receiver in self._packets(self._ip, link):
                self._socket.sendmsg([packet], [], 0, receiver)

    def probe(self, link: Link) -> None:
        """Send only the probe, which diverts no traffic from the owner. Raises OSError."""
        if len(link.mac) == 6:
            packet, receiver = self._packets(self._ip, link)[-1]
            self._socket.sendmsg([packet], [], 0, receiver)

    def close(self) -> None:
        self._socket.close()

    def owners(self) -> set[bytes]:
        """Return the MAC addresses that have claimed the address since the last call."""
        found = set[bytes]()
        while True:
            try:
                packet = self._socket.recv(2048)
            except OSError:  # there is no other packet, or the link is down
                return found
            if mac := self._owner(self._ip, packet):
                found.add(mac)


# ---- IPv4


def arp_packets(ip: Address, link: Link) -> Packets:
    """Return a gratuitous ARP request and reply (some systems accept only one), and a probe."""
    header = b"\xff" * 6 + link.mac + _ARP_PROTOCOL.to_bytes(2)
    return [
        (_ARP.pack(header, 1, 0x0800, 6, 4, kind, link.mac, sender, target, ip.packed), None)
        for kind, sender, target in (
            (_REQUEST, ip.packed, link.mac),
            (_REPLY, ip.packed, link.mac),
            (_REQUEST, bytes(4), bytes(6)),
        )
    ]


def arp_owner(ip: Address, packet: bytes) -> bytes:
    """Return the MAC address that the ARP packet gives for `ip`, or empty bytes."""
    if len(packet) < _ARP.size:
        return b""
    *_, mac, sender, _, _ = _ARP.unpack_from(packet)
    return mac if sender == ip.packed else b""


def _open_arp(ip: Address) -> socket.socket:
    """Open a socket that receives only the ARP packets whose sender is `ip`.

    Without the filter, every ARP packet in the network would wake this process."""
    opened = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    attach_filter(opened, _SENDER_OFFSET, ip.packed, accepts=True)
    return opened


# ---- IPv6


def icmp_packets(ip: Address, link: Link) -> Packets:
    """Return a neighbor advertisement to all nodes, and a solicitation as a probe.

    The kernel fills in the checksums. A router must set the router flag, or its neighbors delete
    their routes through it (RFC 4861, 7.2.5)."""
    flags = _OVERRIDE | (_ROUTER if link.is_router else 0)
    asked = str(ipaddress.IPv6Address(_SOLICITED_NODE | int(ip) & 0xFFFFFF))
    told = _ICMP.pack(_ADVERTISEMENT, 0, 0, flags, ip.packed, _TARGETS_MAC, 1, link.mac)
    question = _ICMP.pack(_SOLICITATION, 0, 0, 0, ip.packed, _SENDERS_MAC, 1, link.mac)
    return [(told, ("ff02::1", 0)), (question, (asked, 0))]


def icmp_owner(ip: Address, packet: bytes) -> bytes:
    """Return the MAC address that the advertisement gives for `ip`, or empty bytes."""
    if len(packet) < _ICMP.size:
        return b""
    kind, _, _, _, target, option, _, mac = _ICMP.unpack_from(packet)
    return mac if (kind, target, option) == (_ADVERTISEMENT, ip.packed, _TARGETS_MAC) else b""


def _open_icmp() -> socket.socket:
    """Open an ICMPv6 socket that receives only neighbor advertisements."""
    dropped = [0xFFFFFFFF] * 8
    dropped[_ADVERTISEMENT // 32] ^= 1 << _ADVERTISEMENT % 32
    opened = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    opened.setsockopt(socket.IPPROTO_ICMPV6, _ICMPV6_FILTER, struct.pack("=8I", *dropped))
    opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
    opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
    return opened
