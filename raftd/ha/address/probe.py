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

_PROBES, _GAP_S = 3, 0.2
_IPV6_PROTOCOL, _SOLICITATION = 0x86DD, 135


def owners(places: Collection[Place]) -> dict[Place, bytes]:
    """Return a MAC address for each address that another device responds to. Raises OSError.

    All addresses are probed at the same time, within a second."""
    found: dict[Place, bytes] = {}
    with closing(Kernel()) as kernel, ExitStack() as stack:
        own, probes = kernel.macs(), []
        for place in places:
            if (link := kernel.link(place.interface)) is not None:
                neighbours = stack.enter_context(closing(Neighbours(place.ip)))
                neighbours.attach(link)
                probes.append((place, link, neighbours))
        for _ in range(_PROBES if probes else 0):
            for place, link, neighbours in probes:
                try:
                    neighbours.probe(link)
                except OSError as error:
                    if place.ip.version == 4 or error.errno != errno.EADDRNOTAVAIL:
                        raise
                    _solicit_without_source(place.ip.packed, link)
            time.sleep(_GAP_S)
            for place, _, neighbours in probes:
                if macs := neighbours.owners() - own:
                    found[place] = min(macs)
    return found


def _solicit_without_source(ip: bytes, link: Link) -> None:
    """Probe from an interface that has no IPv6 address, as duplicate address detection does
    (RFC 4862, 5.4.2). The kernel does not build such a packet for a socket."""
    group = socket.inet_pton(socket.AF_INET6, "ff02::1:ff00:0")[:13] + ip[13:]
    length, protocol = 8 + len(ip), socket.IPPROTO_ICMPV6
    checksum = -(int.from_bytes(group + ip) + length + protocol + (_SOLICITATION << 8)) % 0xFFFF
    packet = struct.pack("!IHBB16x16s", 6 << 28, length, protocol, 255, group)
    packet += struct.pack("!BxH4x16s", _SOLICITATION, checksum, ip)
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as sender:
        sender.sendto(packet, (link.name, _IPV6_PROTOCOL, 0, 0, b"\x33\x33" + group[12:]))
