"""Tests from a standby whether the holder's floating addresses respond. Functions raise OSError.

An address is unreachable only if a probe fails for it, but succeeds for the *control*: the holder's
permanent address in the same network. The probes wait for seconds, and announce nothing.
"""

from __future__ import annotations

import errno
import select
import socket
import struct
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress

from raftd.ha.address.errors import AddressError
from raftd.ha.address.interface import Place, choose
from raftd.ha.address.kernel import SOCKETS, Assigned, Kernel
from raftd.ha.address.name import Address, parse
from raftd.ha.address.probe import owners

PING = 0
Probe = tuple[Place, int]
"""The destination, and a TCP port or PING."""
_TIMEOUT_S = 1.0
_MAX_PORTS, _MAX_SOCKETS = 16, 64
_SO_BINDTOIFINDEX = 62


def controls(names: Iterable[str]) -> tuple[dict[str, str], list[int]]:
    """Return this host's control for each floating address, and the TCP ports that they serve."""
    own = {place.ip: each.ip for place, each in _permanent(names).items()}
    listening: list[tuple[Address, int]] = []
    with suppress(OSError), closing(Kernel(SOCKETS)) as kernel:
        listening += kernel.listeners(4)
        listening += kernel.listeners(6)
    ports = sorted({(ip not in own, port) for ip, port in listening if ip in own or not int(ip)})
    return {str(ip): str(own[ip]) for ip in own}, [port for _, port in ports[:_MAX_PORTS]]


def _permanent(names: Iterable[str]) -> dict[Place, Assigned]:
    """Return this host's own address in the network of each floating address, if it has one."""
    found: dict[Place, Assigned] = {}
    with closing(Kernel()) as kernel:
        for name in names:
            with suppress(AddressError):
                place = choose(parse(name), kernel)
                for each in kernel.addresses(place.ip.version):
                    is_near = each.interface == place.interface and place.ip in each.network
                    if is_near and not each.is_floating:
                        found.setdefault(place, each)
    return found


class Prober:
    """Remembers the probe to which each address has responded, and usually sends only that one."""

    def __init__(self) -> None:
        self._working: dict[Place, int] = {}

    def test(
        self, names: Iterable[str], holder: Mapping[str, str], ports: Collection[int]
    ) -> dict[str, bool]:
        """Return the addresses that do not respond, each with whether it is certainly unreachable.
        `holder` and `ports` are the holder's `controls`, if they are known."""
        places = _permanent(names)
        working = dict(_responding([(each, self._working.get(each, PING)) for each in places]))
        pairs = {
            each: each._replace(ip=type(each.ip)(holder[str(each.ip)]))
            for each in places
            if each not in working and str(each.ip) in holder
        }
        working |= _responding([(each, port) for each in pairs for port in (PING, *ports)])
        self._working |= working
        pairs = {each: own for each, own in pairs.items() if each not in working}
        reached = dict(_responding([(own, n) for own in {*pairs.values()} for n in (PING, *ports)]))
        failed = {each for each, own in pairs.items() if own in reached}
        if rest := pairs.keys() - failed:  # a firewall may permit only ARP or Neighbor Discovery
            resolved = owners({*rest, *pairs.values()})
            failed |= {each for each in rest if pairs[each] in resolved and each not in resolved}
        return {str(each.ip): each in failed for each in places if each not in working}


def _responding(probes: Sequence[Probe]) -> list[Probe]:
    """Send the probes concurrently, and return those that get a response in time."""
    found, pending, events = [], {}, select.poll()
    with ExitStack() as stack:
        for place, port in probes[:_MAX_SOCKETS]:
            if opened := _send(place, port, stack):
                pending[opened.fileno()] = (opened, place, port)
                events.register(opened, select.POLLOUT if port else select.POLLIN)
        end = time.monotonic() + _TIMEOUT_S
        while pending and (left_s := end - time.monotonic()) > 0:
            for number, event in events.poll(left_s * 1000):
                opened, place, port = pending[number]
                if not event & select.POLLERR:
                    if port == PING and not _is_echo_reply(opened.recv(256), place):
                        continue
                    found.append((place, port))
                events.unregister(number)
                pending.pop(number)[0].close()
    return found + (_responding(rest) if (rest := probes[_MAX_SOCKETS:]) else [])


def _send(place: Place, port: int, stack: ExitStack) -> socket.socket | None:
    """Start a probe. Return its socket, or None if it fails immediately."""
    ip = place.ip
    family, icmp, echo = (socket.AF_INET, 1, 8) if ip.version == 4 else (socket.AF_INET6, 58, 128)
    kind, protocol = (socket.SOCK_STREAM, 0) if port else (socket.SOCK_RAW, icmp)
    opened = stack.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol))
    opened.setsockopt(socket.SOL_SOCKET, _SO_BINDTOIFINDEX, place.interface)
    if port:
        # A reset replaces the last packet of the handshake, so the server sees no connection.
        # Some servers would log it, or block this host after too many.
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        return opened if opened.connect_ex((str(ip), port)) in {0, errno.EINPROGRESS} else None
    with suppress(OSError):
        opened.connect((str(ip), 0))
        checksum = -((echo << 8) + int(ip)) % 0xFFFF  # for IPv6, the kernel replaces it
        opened.send(struct.pack("!BxH4x", echo, checksum) + ip.packed)
        return opened
    return None


def _is_echo_reply(packet: bytes, place: Place) -> bool:
    """Only an IPv4 packet includes its IP header. The payload is the probed address."""
    start, reply = (4 * (packet[0] & 15), 0) if place.ip.version == 4 else (0, 129)
    return packet[start + 8 :] == place.ip.packed and packet[start] == reply
