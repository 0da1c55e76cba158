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
from raftd.ha.address.records import NamedTuple

PING = 0
"""The `port` of a probe that sends an ICMP echo request instead of opening a TCP connection."""
_TIMEOUT_S = 1.0
_MAX_PORTS = 16
"""How many of the holder's TCP ports a standby tries."""
_MAX_SOCKETS = 64
"""How many probes are sent at the same time."""
_SO_BINDTOIFINDEX = 62
# The ICMP types for each IP version.
_ECHO_REQUEST = {4: 8, 6: 128}
_ECHO_REPLY = {4: 0, 6: 129}
_ECHO_HEADER = struct.Struct("!BxH4x")  # type, checksum


class Probe(NamedTuple):
    """One way of testing an address."""

    place: Place
    """The destination, and the interface through which the probe is sent."""
    port: int
    """A TCP port, or PING."""


def controls(names: Iterable[str]) -> tuple[dict[str, str], list[int]]:
    """Return what the holder of the addresses `names` publishes, so that standbys can test them.

    The first result maps each floating address to its control on this host. The second has the TCP
    ports on which this host listens at these floating addresses or at all addresses."""
    control_of = {place.ip: control.ip for place, control in _permanent(names).items()}
    listeners: list[tuple[Address, int]] = []
    with suppress(OSError), closing(Kernel(SOCKETS)) as kernel:
        listeners += kernel.listeners(4)
        listeners += kernel.listeners(6)
    bound_ports = set()
    wildcard_ports = set()
    for ip, port in listeners:
        if ip in control_of:
            bound_ports.add(port)
        elif ip.is_unspecified:
            wildcard_ports.add(port)
    # If there are too many ports, those that are bound to a floating address take precedence.
    ports = sorted(bound_ports) + sorted(wildcard_ports)
    control_texts = {str(ip): str(control) for ip, control in control_of.items()}
    return control_texts, ports[:_MAX_PORTS]


def _permanent(names: Iterable[str]) -> dict[Place, Assigned]:
    """Return this host's first permanent address in the network of each floating address.

    A floating address is omitted if its interface has no such address, or cannot be chosen."""
    permanent: dict[Place, Assigned] = {}
    with closing(Kernel()) as kernel:
        for name in names:
            try:
                place = choose(parse(name), kernel)
            except AddressError:
                continue
            for address in kernel.addresses(place.ip.version):
                if address.is_floating or address.interface != place.interface:
                    continue
                if place.ip in address.network:
                    permanent.setdefault(place, address)
    return permanent


class Prober:
    """Remembers the probe to which each address has responded, and usually sends only that one."""

    def __init__(self) -> None:
        self._last_working_port: dict[Place, int] = {}
        """The TCP port, or PING, on which each address has last responded."""

    def test(
        self, names: Iterable[str], holder: Mapping[str, str], ports: Collection[int]
    ) -> dict[str, bool]:
        """Probe the floating addresses `names`, and return those that do not respond.

        The value is True if the address is certainly unreachable, because its control responds. It
        is False if the control is unknown or silent too. An address is not tested if this host has
        no permanent address in its network.

        `holder` and `ports` are the results of `controls` on the holder. They are empty if they
        are not known."""
        places = _permanent(names)

        # First, send each address only the probe that worked last time, or else a ping.
        usual_probes = [Probe(place, self._last_working_port.get(place, PING)) for place in places]
        working_port = dict(_responding(usual_probes))

        # If an address is silent and its control is known, try a ping and all the holder's ports.
        control_of: dict[Place, Place] = {}
        for place in places:
            if place not in working_port and str(place.ip) in holder:
                address_class = type(place.ip)
                control_ip = address_class(holder[str(place.ip)])
                control_of[place] = place._replace(ip=control_ip)
        working_port.update(_responding(_all_probes(control_of.keys(), ports)))
        self._last_working_port.update(working_port)

        # Compare each address that is still silent with its control.
        silent = [place for place in places if place not in working_port]
        control_of_silent = {place: control_of[place] for place in silent if place in control_of}
        unreachable = _certainly_unreachable(control_of_silent, ports)
        return {str(place.ip): place in unreachable for place in silent}


def _certainly_unreachable(control_of: Mapping[Place, Place], ports: Collection[int]) -> set[Place]:
    """Return the addresses whose controls respond to a probe to which they themselves do not.

    The keys of `control_of` are addresses that have responded neither to a ping nor on `ports`."""
    all_controls = set(control_of.values())
    responses = _responding(_all_probes(all_controls, ports))
    responding_controls = {control for control, _ in responses}
    unreachable = {place for place, control in control_of.items() if control in responding_controls}

    # A firewall may drop all these probes, and permit only ARP or Neighbor Discovery.
    undecided = control_of.keys() - unreachable
    if undecided:
        resolved = owners(undecided | all_controls)
        for place in undecided:
            if control_of[place] in resolved and place not in resolved:
                unreachable.add(place)
    return unreachable


def _all_probes(places: Iterable[Place], ports: Collection[int]) -> list[Probe]:
    """Return a ping, and a TCP probe for each of the ports, for each address."""
    probes = []
    for place in places:
        probes.append(Probe(place, PING))
        probes.extend(Probe(place, port) for port in ports)
    return probes


def _responding(probes: Sequence[Probe]) -> list[Probe]:
    """Send the probes in batches of _MAX_SOCKETS, and return those that get a response in time."""
    answered = []
    for start in range(0, len(probes), _MAX_SOCKETS):
        answered += _responding_in_batch(probes[start : start + _MAX_SOCKETS])
    return answered


def _responding_in_batch(probes: Sequence[Probe]) -> list[Probe]:
    """Send the probes concurrently, and return those that get a response within _TIMEOUT_S."""
    answered = []
    pending: dict[int, tuple[socket.socket, Probe]] = {}  # by file descriptor
    poller = select.poll()
    with ExitStack() as stack:
        for probe in probes:
            if probe.port == PING:
                probe_socket = _send_ping(probe.place, stack)
                awaited_event = select.POLLIN
            else:
                probe_socket = _start_connection(probe.place, probe.port, stack)
                awaited_event = select.POLLOUT  # The socket is writable once it is connected.
            if probe_socket is not None:
                pending[probe_socket.fileno()] = (probe_socket, probe)
                poller.register(probe_socket, awaited_event)
        end = time.monotonic() + _TIMEOUT_S
        while pending:
            left_s = end - time.monotonic()
            if left_s <= 0:
                break
            for descriptor, event in poller.poll(left_s * 1000):
                probe_socket, probe = pending[descriptor]
                # An error, such as a refused connection, ends the probe without a response.
                if not event & select.POLLERR:
                    if probe.port == PING:
                        packet = probe_socket.recv(256)
                        if not _is_echo_reply(packet, probe.place):
                            continue  # A raw socket also receives other ICMP packets.
                    answered.append(probe)
                poller.unregister(descriptor)
                del pending[descriptor]
                probe_socket.close()
    return answered


def _start_connection(place: Place, port: int, stack: ExitStack) -> socket.socket | None:
    """Begin a TCP handshake. Return its socket, or None if it fails immediately."""
    tcp_socket = _open_socket(place, socket.SOCK_STREAM, 0, stack)
    # These options delay the last packet of the handshake, and make `close` send a reset instead.
    # The server therefore sees no connection. Some servers would log it, or block this host after
    # too many.
    tcp_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
    tcp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    status = tcp_socket.connect_ex((str(place.ip), port))
    return tcp_socket if status in {0, errno.EINPROGRESS} else None


def _send_ping(place: Place, stack: ExitStack) -> socket.socket | None:
    """Send an echo request whose payload is the probed address. Return its socket, or None if it
    cannot be sent."""
    ip = place.ip
    protocol = socket.IPPROTO_ICMP if ip.version == 4 else socket.IPPROTO_ICMPV6
    icmp_socket = _open_socket(place, socket.SOCK_RAW, protocol, stack)
    kind = _ECHO_REQUEST[ip.version]
    # The checksum is the negated sum of the packet's 16-bit words, modulo 0xFFFF. Any number is
    # congruent to the sum of its words. For IPv6, the kernel replaces the checksum.
    sum_of_words = (kind << 8) + int(ip)
    checksum = -sum_of_words % 0xFFFF
    try:
        icmp_socket.connect((str(ip), 0))
        icmp_socket.send(_ECHO_HEADER.pack(kind, checksum) + ip.packed)
    except OSError:
        return None
    return icmp_socket


def _open_socket(place: Place, kind: int, protocol: int, stack: ExitStack) -> socket.socket:
    """Open a nonblocking socket that uses only the address's interface. `stack` will close it."""
    family = socket.AF_INET if place.ip.version == 4 else socket.AF_INET6
    new_socket = stack.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol))
    new_socket.setsockopt(socket.SOL_SOCKET, _SO_BINDTOIFINDEX, place.interface)
    return new_socket


def _is_echo_reply(packet: bytes, place: Place) -> bool:
    """Return whether a packet from a raw socket is the reply to `_send_ping` for this address."""
    if place.ip.version == 4:
        # An IPv4 socket also returns the IP header, which states its length in 32-bit words.
        ip_header_words = packet[0] & 0x0F
        message = packet[4 * ip_header_words :]
    else:
        message = packet
    payload = message[_ECHO_HEADER.size :]
    return payload == place.ip.packed and message[0] == _ECHO_REPLY[place.ip.version]
