"""Announces to the local network which MAC address a floating address belongs to.

An *announcement* makes the neighbors send the address's traffic to this host. A *probe* only asks
who has the address. Each announcement includes a probe, and `Neighbours.owners` reads the replies.
IPv4 uses ARP (RFC 826, RFC 5227), and IPv6 uses Neighbor Discovery (RFC 4861).
"""

from __future__ import annotations

import _socket as socket
import ipaddress
import struct

from raftd.ha.address.kernel import Link, attach_filter
from raftd.ha.address.name import Address

_MAC_BYTES = 6
"""The length of an Ethernet address. Other links, such as tunnels, get no packets."""

_ARP = struct.Struct("!14sHHBBH6s4s6s4s")
"""The Ethernet header, the types and the lengths of both kinds of address, the operation, the
sender's MAC and IP address, and the target's MAC and IP address."""
_SENDER_IP_OFFSET = 28
_BROADCAST_MAC = b"\xff" * _MAC_BYTES
_ETHERNET = 1
_IPV4_PROTOCOL = 0x0800
_ARP_PROTOCOL = 0x0806
_REQUEST = 1
_REPLY = 2

_ICMP = struct.Struct("!BBHI16sBB6s")
"""The type, the code, the checksum, the flags, the target's IP address, and one option: its type,
its length in units of 8 bytes, and a MAC address."""
_SOLICITATION, _ADVERTISEMENT = 135, 136  # types
_ROUTER, _OVERRIDE = 0x80000000, 0x20000000  # flags
_SENDERS_MAC, _TARGETS_MAC = 1, 2  # types of options
_ALL_NODES = "ff02::1"
_SOLICITED_NODE = int(ipaddress.IPv6Address("ff02::1:ff00:0"))
_ICMPV6_FILTER = 1

Packets = list[tuple[bytes, tuple[str, int] | None]]
"""Packets with their destination addresses. The last packet is the probe.

The destination of an ARP packet is None, because its Ethernet header has the destination. With an
explicit one, Python would look up the interface's name each time, which can wait for modprobe."""


class Neighbours:
    """Sends and receives the ARP or Neighbor Discovery packets for one address."""

    def __init__(self, ip: Address) -> None:
        self._ip = ip
        if ip.version == 4:
            self._socket = _open_arp(ip)
            self._build_packets = arp_packets
            self._parse_owner = arp_owner
        else:
            self._socket = _open_icmp()
            self._build_packets = icmp_packets
            self._parse_owner = icmp_owner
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
        """Announce the address and probe for it, if the link is Ethernet. Raises OSError."""
        if len(link.mac) == _MAC_BYTES:
            for packet, destination in self._build_packets(self._ip, link):
                self._socket.sendmsg([packet], [], 0, destination)

    def probe(self, link: Link) -> None:
        """Send only the probe, which diverts no traffic from the owner. Raises OSError."""
        if len(link.mac) == _MAC_BYTES:
            probe, destination = self._build_packets(self._ip, link)[-1]
            self._socket.sendmsg([probe], [], 0, destination)

    def close(self) -> None:
        self._socket.close()

    def owners(self) -> set[bytes]:
        """Return the MAC addresses that have claimed the address since the last call."""
        macs = set[bytes]()
        while True:
            try:
                packet = self._socket.recv(2048)
            except OSError:  # No packet is left, or the link is down.
                return macs
            if mac := self._parse_owner(self._ip, packet):
                macs.add(mac)


# ---- IPv4


def arp_packets(ip: Address, link: Link) -> Packets:
    """Return a gratuitous ARP request and reply (some systems accept only one), and a probe."""
    ethernet_header = _BROADCAST_MAC + link.mac + _ARP_PROTOCOL.to_bytes(2)
    common_fields = (ethernet_header, _ETHERNET, _IPV4_PROTOCOL, _MAC_BYTES, 4)

    def build(operation: int, *, sender_ip: bytes, target_mac: bytes) -> bytes:
        """Return an ARP packet from the link's MAC address, with `ip` as its target."""
        return _ARP.pack(*common_fields, operation, link.mac, sender_ip, target_mac, ip.packed)

    request = build(_REQUEST, sender_ip=ip.packed, target_mac=link.mac)
    reply = build(_REPLY, sender_ip=ip.packed, target_mac=link.mac)
    # The probe's sender is 0.0.0.0, so that it changes no neighbor's cache (RFC 5227, 2.1.1).
    probe = build(_REQUEST, sender_ip=bytes(4), target_mac=bytes(_MAC_BYTES))
    return [(request, None), (reply, None), (probe, None)]


def arp_owner(ip: Address, packet: bytes) -> bytes:
    """Return the sender's MAC address if an ARP packet is from `ip`, and otherwise empty bytes."""
    if len(packet) < _ARP.size:
        return b""
    *_, sender_mac, sender_ip, _target_mac, _target_ip = _ARP.unpack_from(packet)
    return sender_mac if sender_ip == ip.packed else b""


def _open_arp(ip: Address) -> socket.socket:
    """Open a socket that receives only the ARP packets whose sender is `ip`.

    Without the filter, every ARP packet in the network would wake this process."""
    # With the protocol 0, the socket receives nothing until `Neighbours.attach` binds it.
    arp_socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    attach_filter(arp_socket, _SENDER_IP_OFFSET, ip.packed, accepts=True)
    return arp_socket


# ---- IPv6


def icmp_packets(ip: Address, link: Link) -> Packets:
    """Return a neighbor advertisement to all nodes, and a solicitation as a probe.

    The kernel fills in the checksums."""
    flags = _OVERRIDE  # Neighbors replace the MAC address that they have cached.
    if link.is_router:
        # Without this flag, neighbors delete their routes through this host (RFC 4861, 7.2.5).
        flags |= _ROUTER
    advertisement = _ICMP.pack(_ADVERTISEMENT, 0, 0, flags, ip.packed, _TARGETS_MAC, 1, link.mac)
    solicitation = _ICMP.pack(_SOLICITATION, 0, 0, 0, ip.packed, _SENDERS_MAC, 1, link.mac)
    # The owner of an address listens to the multicast group that ends in the same 24 bits.
    last_24_bits = int(ip) & 0xFFFFFF
    owners_group = str(ipaddress.IPv6Address(_SOLICITED_NODE | last_24_bits))
    return [(advertisement, (_ALL_NODES, 0)), (solicitation, (owners_group, 0))]


def icmp_owner(ip: Address, packet: bytes) -> bytes:
    """Return the MAC address in a neighbor advertisement for `ip`, and otherwise empty bytes."""
    if len(packet) < _ICMP.size:
        return b""
    kind, _, _, _, target_ip, option, _, mac = _ICMP.unpack_from(packet)
    advertises_ip = kind == _ADVERTISEMENT and target_ip == ip.packed
    return mac if advertises_ip and option == _TARGETS_MAC else b""


def _open_icmp() -> socket.socket:
    """Open an ICMPv6 socket that receives only neighbor advertisements."""
    # The filter has a bit for each of the 256 ICMPv6 types. A set bit drops packets of that type.
    filter_words = [0xFFFFFFFF] * 8
    word, bit = divmod(_ADVERTISEMENT, 32)
    filter_words[word] &= ~(1 << bit)
    icmp_socket = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    icmp_socket.setsockopt(socket.IPPROTO_ICMPV6, _ICMPV6_FILTER, struct.pack("=8I", *filter_words))
    # Neighbors ignore Neighbor Discovery packets with any other hop limit (RFC 4861, 7.1).
    icmp_socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
    # This host must not receive its own advertisements.
    icmp_socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
    return icmp_socket
