"""Reads and changes the addresses and interfaces of this host through rtnetlink(7).

Each message has a header, a fixed part and attributes. The kernel answers each request with
messages, of which the last one is DONE or ERROR (with 0 for success).
"""

from __future__ import annotations

import _socket as socket
import errno
import ipaddress
import os
import struct
from array import array
from collections.abc import Iterator
from contextlib import suppress

from raftd.ha.address.name import Address, Network
from raftd.ha.address.records import NamedTuple

_ERROR, _DONE = 2, 3
_GET_LINK, _SET_LINK, _NEW_ADDRESS, _DELETE_ADDRESS, _GET_ADDRESS = 18, 19, 20, 21, 22
_REQUEST, _ACKNOWLEDGE, _INTERRUPTED, _DUMP = 0x1, 0x4, 0x10, 0x300
_REPLACE, _EXCLUSIVE, _CREATE = 0x100, 0x200, 0x400
_LINK_CHANGES, _IPV4_CHANGES, _IPV6_CHANGES = 0x1, 0x10, 0x100
_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
_LINK = struct.Struct("=BxHiII")  # family, hardware, index, flags, changed flags
_ADDRESS = struct.Struct("=BBBBi")  # family, prefix length, flags, scope, index
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_STATUS = struct.Struct("=i")
_LINK_MAC, _LINK_NAME, _LINK_FAMILIES = 1, 3, 26
_LINK_ALTERNATIVE_NAME = 53
_MAX_NAME_BYTES = 15
"""Only an alternative name can be longer."""
_FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}
_IPV4_SETTINGS, _IPV6_SETTINGS = 1, 2
_PROMOTE_SECONDARIES = 20
_PEER, _LOCAL, _LIFETIMES, _MADE_BY = 1, 2, 6, 11
_UP_AND_RUNNING = 0x1 | 0x40
_FLAGS = 8
_NO_DETECTION = 0x2
_NO_PREFIX_ROUTE = 0x200
_SO_ATTACH_FILTER = 26
_US = b"\x72"
"""Marks the addresses that this program has added (IFA_PROTO, since Linux 5.18)."""
_MAX_DUMPS = 100
"""How often an interrupted dump is tried. Each change interrupts at most one attempt."""

SOCKETS, _GET_SOCKETS, _LISTENING = 4, 20, 1 << 10  # sock_diag(7)
LIFETIME_S = 60
"""The longest time after which the kernel removes an address that is not renewed."""


class Link(NamedTuple):
    name: str
    is_up: bool
    """The interface is administratively up and has a carrier (IFF_UP and IFF_RUNNING)."""
    mac: bytes
    is_router: bool = False
    """The interface forwards IPv6 packets."""


class Assigned(NamedTuple):
    """An address of this host."""

    ip: Address
    network: Network
    interface: int
    """The interface index."""
    is_floating: bool
    """This program added the address."""


class Changes:
    """Reports that a link has changed or an address was removed."""

    def __init__(self) -> None:
        self._socket = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE
        )
        # Each renewal is reported as a new address, and would wake the process of every address.
        attach_filter(self._socket, 4, struct.pack("=H", _NEW_ADDRESS), accepts=False)
        self._socket.bind((0, _LINK_CHANGES | _IPV4_CHANGES | _IPV6_CHANGES))

    def fileno(self) -> int:
        """Return a descriptor that is readable from a change until `forget` is called."""
        return self._socket.fileno()

    def forget(self) -> None:
        with suppress(OSError):  # the queue is empty, or has overflowed and stays readable
            while True:
                self._socket.recv(1)


class Kernel:
    def __init__(self, protocol: int = socket.NETLINK_ROUTE) -> None:
        self._requests = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)
        # After a first read, the kernel sends dumps in parts of 32 KiB instead of 4 KiB. About 400
        # addresses fit into such a part, and a dump can only skip entries between two parts.
        with suppress(OSError):  # An empty query has no effect. SELinux would log each NLMSG_NOOP.
            self._request(_GET_SOCKETS if protocol == SOCKETS else _GET_ADDRESS, 0, b"")

    def close(self) -> None:
        self._requests.close()

    def index(self, name: str) -> int | None:
        """Return the index of the interface with this name or alternative name, or None.

        if_nametoindex(3) would wait for modprobe if the interface does not exist."""
        encoded = os.fsencode(name)
        kind = _LINK_NAME if len(encoded) <= _MAX_NAME_BYTES else _LINK_ALTERNATIVE_NAME
        request = bytes(_LINK.size) + _attribute(kind, encoded + b"\0")
        try:
            return int(_LINK.unpack_from(self._request(_GET_LINK, 0, request)[0])[2])
        except OSError as error:
            if error.errno in {errno.ENODEV, errno.ERANGE}:  # ERANGE: the name is too long
                return None
            raise

    def link(self, index: int) -> Link | None:
        try:
            (found,) = self._links(index)
        except OSError as error:
            if error.errno == errno.ENODEV:
                return None
            raise
        return found

    def macs(self) -> set[bytes]:
        """Return the MAC addresses of all interfaces."""
        return {link.mac for link in self._links()}

    def addresses(self, version: int) -> list[Assigned]:
        """Return all addresses of one IP version. A dump of both can skip some unnoticed."""
        request = _ADDRESS.pack(_FAMILIES[version], 0, 0, 0, 0)
        found: list[Assigned] = []
        for message in self._request(_GET_ADDRESS, _DUMP, request):
            _, length, _, _, index = _ADDRESS.unpack_from(message)
            attributes = dict(_attributes(message, _ADDRESS.size))
            if _PEER in attributes:
                peer = ipaddress.ip_address(attributes[_PEER])
                ip = ipaddress.ip_address(attributes.get(_LOCAL, attributes[_PEER]))
                network = ipaddress.ip_network((peer, length), strict=False)
                found.append(Assigned(ip, network, index, _is_ours(attributes)))
        return found

    def listeners(self, version: int) -> Iterator[tuple[Address, int]]:
        """Yield the listening TCP sockets. This needs the protocol SOCKETS, and can wait for
        modprobe. /proc/net/tcp would also visit every connection."""
        request = struct.pack("=BBxxI48x", _FAMILIES[version], socket.IPPROTO_TCP, _LISTENING)
        for message in self._request(_GET_SOCKETS, _DUMP, request):
            port, ip = struct.unpack_from("!4xH2x4s" if version == 4 else "!4xH2x16s", message)
            yield ipaddress.ip_address(ip.removeprefix(bytes(10) + b"\xff\xff")), port

    def add(self, ip: Address, index: int, length: int, valid_s: int) -> bool:
        """Add a floating address. Return False if the interface already has it.

        An IPv6 address is usable immediately, because duplicate address detection is disabled. It
        is marked as deprecated, so that the host does not use it for outgoing connections, which
        would break when the address moves.
        """
        try:
            self._request(_NEW_ADDRESS, _CREATE | _EXCLUSIVE, _floating(ip, index, length, valid_s))
        except FileExistsError:
            return False
        self._promote_secondaries(ip, index, length)  # for the case that the address expires
        return True

    def renew(self, ip: Address, index: int, length: int, valid_s: int) -> None:
        """Let the kernel remove the address after `valid_s`. A missing address is added."""
        self._request(_NEW_ADDRESS, _REPLACE, _floating(ip, index, length, valid_s))

    def remove(self, ip: Address, index: int, length: int) -> None:
        """Remove an address, unless the address or its interface is already gone."""
        self._promote_secondaries(ip, index, length)
        try:
            self._request(_DELETE_ADDRESS, 0, _about(ip, index, length))
        except OSError as error:
            if error.errno not in {errno.EADDRNOTAVAIL, errno.ENODEV, errno.ENXIO}:
                raise

    def move_to_end(self, ip: Address, index: int, length: int, valid_s: int) -> None:
        """Move an IPv4 address behind the other addresses of its interface.

        The kernel can only remove and append addresses. Meanwhile, a copy with another prefix
        length receives the packets, and preserves the routes that have the address as a source."""
        copy_length = 30 if length == 31 else 31
        no_route = _attribute(_FLAGS, struct.pack("=I", _NO_PREFIX_ROUTE))
        self._request(_NEW_ADDRESS, _REPLACE, _floating(ip, index, copy_length, valid_s) + no_route)
        try:
            self.remove(ip, index, length)
            self.add(ip, index, length, valid_s)
        finally:
            self.remove(ip, index, copy_length)

    def _promote_secondaries(self, ip: Address, index: int, length: int) -> None:
        """Keep the kernel from removing later addresses of the same network along with this one."""
        if ip.version == 4 and length < ip.max_prefixlen:
            setting = struct.pack("=I", 1)
            for kind in (_PROMOTE_SECONDARIES, _IPV4_SETTINGS, socket.AF_INET, _LINK_FAMILIES):
                setting = _attribute(kind, setting)
            with suppress(OSError):  # a failure must not prevent the removal
                self._request(_SET_LINK, 0, _LINK.pack(0, 0, index, 0, 0) + setting)

    def _links(self, index: int = 0) -> Iterator[Link]:
        """Yield the link with this index, or all links if `index` is 0."""
        request = _LINK.pack(0, 0, index, 0, 0)
        for message in self._request(_GET_LINK, 0 if index else _DUMP, request):
            flags = _LINK.unpack_from(message)[3]
            attributes = dict(_attributes(message, _LINK.size))
            yield Link(
                attributes[_LINK_NAME].rstrip(b"\0").decode(errors="replace"),
                flags & _UP_AND_RUNNING == _UP_AND_RUNNING,
                attributes.get(_LINK_MAC, b""),
                _forwards(attributes.get(_LINK_FAMILIES, b"")),
            )

    def _request(self, kind: int, flags: int, body: bytes) -> list[bytes]:
        """Send a request and return the responses. Raises OSError if the kernel rejects it."""
        for _ in range(_MAX_DUMPS):
            if (answers := self._attempt(kind, flags, body)) is not None:
                return answers
        raise OSError(errno.EBUSY, "the network configuration keeps changing")

    def _attempt(self, kind: int, flags: int, body: bytes) -> list[bytes] | None:
        """Return the responses to a request, or None if a concurrent change may have hidden any."""
        is_complete = True
        flags |= _REQUEST | _ACKNOWLEDGE
        self._requests.send(_HEADER.pack(_HEADER.size + len(body), kind, flags, 0, 0) + body)
        answers: list[bytes] = []
        while True:
            data = self._requests.recv(1 << 16)
            while data:
                length, kind, flags, _, _ = _HEADER.unpack_from(data)
                is_complete &= not flags & _INTERRUPTED
                body = data[_HEADER.size : length]
                data = data[_padded(length) :]
                if kind in {_ERROR, _DONE}:
                    (status,) = _STATUS.unpack_from(body)
                    if status != 0:
                        raise OSError(-status, os.strerror(-status))
                    return answers if is_complete else None
                answers.append(body)


def attach_filter(receiver: socket.socket, offset: int, value: bytes, *, accepts: bool) -> None:
    """Receive only the packets with these 2 or 4 bytes at `offset`, or only all other packets."""
    instructions = (
        (0x20 if len(value) == 4 else 0x28, 0, 0, offset),  # load the bytes
        (0x15, not accepts, accepts, int.from_bytes(value)),  # skip one if equal, or if not
        (0x06, 0, 0, 0xFFFF),  # accept the packet
        (0x06, 0, 0, 0),  # drop it
    )
    program = array("B", b"".join(struct.pack("=HBBI", *each) for each in instructions))
    reference = struct.pack("HP", len(instructions), program.buffer_info()[0])
    receiver.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, reference)


def _forwards(families: bytes) -> bool:
    """Return whether a link forwards IPv6 packets, which is the first of its IPv6 settings.

    The setting is read through netlink, because the service's sandbox hides /proc/sys."""
    ipv6 = dict(_attributes(families, 0)).get(socket.AF_INET6, b"")
    return any(dict(_attributes(ipv6, 0)).get(_IPV6_SETTINGS, b"")[:4])


def _is_ours(attributes: dict[int, bytes]) -> bool:
    """Return whether this program added the address.

    On kernels that are too old to store the mark, the short lifetime identifies the address."""
    if _MADE_BY in attributes or _LIFETIMES not in attributes or _keeps_marks():
        return attributes.get(_MADE_BY) == _US
    valid_s: int = struct.unpack_from("=II", attributes[_LIFETIMES])[1]
    return valid_s <= LIFETIME_S


def _keeps_marks() -> bool:
    numbers = "".join(each if each.isdigit() else " " for each in os.uname().release).split()
    return [*map(int, numbers[:2])] >= [5, 18]


def _floating(ip: Address, index: int, length: int, valid_s: int) -> bytes:
    is_ipv4 = ip.version == 4
    lifetimes = struct.pack("=IIII", valid_s if is_ipv4 else 0, valid_s, 0, 0)
    return (
        _about(ip, index, length, 0 if is_ipv4 else _NO_DETECTION)
        + _attribute(_MADE_BY, _US)
        + _attribute(_LIFETIMES, lifetimes)
    )


def _about(ip: Address, index: int, length: int, flags: int = 0) -> bytes:
    fixed = _ADDRESS.pack(_FAMILIES[ip.version], length, flags, 0, index)
    return fixed + _attribute(_LOCAL, ip.packed) + _attribute(_PEER, ip.packed)


def _attribute(kind: int, value: bytes) -> bytes:
    length = _ATTRIBUTE.size + len(value)
    return _ATTRIBUTE.pack(length, kind) + value + bytes(_padded(length) - length)


def _attributes(message: bytes, offset: int) -> Iterator[tuple[int, bytes]]:
    while offset < len(message):
        length, kind = _ATTRIBUTE.unpack_from(message, offset)
        yield kind & 0x3FFF, message[offset + _ATTRIBUTE.size : offset + length]
        offset += _padded(length)


def _padded(length: int) -> int:
    return (length + 3) & ~3
