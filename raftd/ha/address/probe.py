"""`owners`: finds other devices that use an address, without announcing it."""

from __future__ import annotations

import errno
import socket
import struct
import time
from collections.abc import Collection
from contextlib import ExitStack, closing

from raftd.ha.address.interface import Place
from raftd.ha.address.kernel import Kernel, Link
from raftd.ha.address.neighbours import Neighbours

_ROUNDS = 3
_WAIT_S = 0.2
"""How long each round waits for responses."""
_IPV6_PROTOCOL = 0x86DD
_SOLICITATION = 135
_HOP_LIMIT = 255


def owners(places: Collection[Place]) -> dict[Place, bytes]:
    """Return each address for which another device responds, with that device's MAC address.

    All addresses are probed at the same time, within a second. If several devices respond for an
    address, the result has only one of them. Raises OSError."""
    owner_of: dict[Place, bytes] = {}
    with closing(Kernel()) as kernel, ExitStack() as stack:
        own_macs = kernel.macs()
        targets: list[tuple[Place, Link, Neighbours]] = []
        for place in places:
            link = kernel.link(place.interface)
            if link is not None:
                neighbours = stack.enter_context(closing(Neighbours(place.ip)))
                neighbours.attach(link)
                targets.append((place, link, neighbours))
        if not targets:
            return {}
        for _ in range(_ROUNDS):
            for place, link, neighbours in targets:
                _send_probe(place, link, neighbours)
            time.sleep(_WAIT_S)
            for place, _, neighbours in targets:
                other_macs = neighbours.owners() - own_macs
                if other_macs:
                    owner_of[place] = min(other_macs)
    return owner_of


def _send_probe(place: Place, link: Link, neighbours: Neighbours) -> None:
    """Ask the network once who has the address. Raises OSError."""
    try:
        neighbours.probe(link)
    except OSError as error:
        lacks_ipv6_source = place.ip.version == 6 and error.errno == errno.EADDRNOTAVAIL
        if not lacks_ipv6_source:
            raise
        _solicit_without_source(place.ip.packed, link)


def _solicit_without_source(ip: bytes, link: Link) -> None:
    """Send a neighbor solicitation for `ip` from an interface that has no IPv6 address.

    The source address is ::, as in duplicate address detection (RFC 4862, 5.4.2). The kernel does
    not build such a packet for a socket, so this function builds the whole packet."""
    # The owner of an address listens to the multicast group that ends in the same three bytes.
    group_prefix = socket.inet_pton(socket.AF_INET6, "ff02::1:ff00:0")[:13]
    group = group_prefix + ip[13:]
    group_mac = b"\x33\x33" + group[12:]  # RFC 2464, 7
    payload_length = 8 + len(ip)
    protocol = socket.IPPROTO_ICMPV6
    # The checksum is the negated sum, modulo 0xFFFF, of the 16-bit words in the addresses, the
    # length, the protocol and the payload. Any number is congruent to the sum of its words.
    sum_of_words = int.from_bytes(group + ip) + payload_length + protocol + (_SOLICITATION << 8)
    checksum = -sum_of_words % 0xFFFF
    version_field = 6 << 28
    header = struct.pack("!IHBB16x16s", version_field, payload_length, protocol, _HOP_LIMIT, group)
    payload = struct.pack("!BxH4x16s", _SOLICITATION, checksum, ip)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as sender:
        sender.sendto(header + payload, (link.name, _IPV6_PROTOCOL, 0, 0, group_mac))
