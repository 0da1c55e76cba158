"""Reads and changes the addresses and interfaces of this host through rtnetlink(7).

In the methods of `Kernel`, `index` is the index of an interface, `length` is a prefix length, and
`valid_s` is the lifetime after which the kernel removes an address. The methods raise OSError.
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
from raftd.ha.address.netlink import (
    CREATE,
    DUMP,
    EXCLUSIVE,
    REPLACE,
    Netlink,
    decode_attributes,
    encode_attribute,
)
from raftd.ha.address.records import NamedTuple

LIFETIME_S = 60
"""The longest time after which the kernel removes an address that is not renewed."""
_FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}

# The types of messages.
_GET_LINK = 18
_SET_LINK = 19
_NEW_ADDRESS = 20
_DELETE_ADDRESS = 21
_GET_ADDRESS = 22
_TYPE_OFFSET = 4
"""The position of the type in the header of a message."""

# The multicast groups in which the kernel reports changes.
_LINK_CHANGES = 0x1
_IPV4_CHANGES = 0x10
_IPV6_CHANGES = 0x100

# Messages about a link, which is the kernel's term for an interface.
_LINK = struct.Struct("=BxHiII")  # family, hardware, index, flags, changed flags
_UP_AND_RUNNING = 0x1 | 0x40  # IFF_UP and IFF_RUNNING
_LINK_MAC = 1  # IFLA_ADDRESS
_LINK_NAME = 3  # IFLA_IFNAME
_LINK_FAMILIES = 26  # IFLA_AF_SPEC, which contains an attribute for each address family
_LINK_ALTERNATIVE_NAME = 53  # IFLA_ALT_IFNAME
_IPV4_SETTINGS = 1  # IFLA_INET_CONF
_IPV6_SETTINGS = 2  # IFLA_INET6_CONF
_PROMOTE_SECONDARIES = 20  # IPV4_DEVCONF_PROMOTE_SECONDARIES
_MAX_NAME_BYTES = 15
"""Only an alternative name can be longer."""

# Messages about an address.
_ADDRESS = struct.Struct("=BBBBi")  # family, prefix length, flags, scope, index
_PEER = 1  # IFA_ADDRESS
_LOCAL = 2  # IFA_LOCAL
_LIFETIMES = 6  # IFA_CACHEINFO: the preferred and the valid lifetime, and two timestamps
_FLAGS = 8  # IFA_FLAGS
_MADE_BY = 11  # IFA_PROTO, since Linux 5.18
_NO_DETECTION = 0x2  # IFA_F_NODAD
_NO_PREFIX_ROUTE = 0x200  # IFA_F_NOPREFIXROUTE
_US = b"\x72"
"""The value of _MADE_BY that marks the addresses that this program has added."""

# Messages about sockets: see sock_diag(7).
SOCKETS = 4  # the protocol NETLINK_SOCK_DIAG
_GET_SOCKETS = 20  # SOCK_DIAG_BY_FAMILY
_LISTENING = 1 << 10  # the bit of the state TCP_LISTEN
_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"

# Socket filters, which are programs in classic BPF.
_SO_ATTACH_FILTER = 26
_INSTRUCTION = struct.Struct("=HBBI")  # operation, instructions to skip if true and if false, value
_LOAD_4_BYTES = 0x20
_LOAD_2_BYTES = 0x28
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06


class Link(NamedTuple):
    """The state of an interface."""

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
        # The filter therefore drops all messages about new addresses.
        attach_filter(self._socket, _TYPE_OFFSET, struct.pack("=H", _NEW_ADDRESS), accepts=False)
        self._socket.bind((0, _LINK_CHANGES | _IPV4_CHANGES | _IPV6_CHANGES))

    def fileno(self) -> int:
        """Return a descriptor that is readable from a change until `forget` is called."""
        return self._socket.fileno()

    def forget(self) -> None:
        """Discard the queued reports. The caller queries the current state instead."""
        # An error means that the queue is empty, or that it has overflowed. In the second case,
        # the descriptor stays readable, so the caller comes back for the remaining reports.
        with suppress(OSError):
            while True:
                self._socket.recv(1)  # The kernel discards the rest of the message.


class Kernel:
    """A connection to the kernel. Only `listeners` needs another protocol than the default."""

    def __init__(self, protocol: int = socket.NETLINK_ROUTE) -> None:
        self._netlink = Netlink(protocol)
        # After a first read, the kernel sends dumps in parts of 32 KiB instead of 4 KiB. About 400
        # addresses fit into such a part, and a dump can only skip entries between two parts. An
        # empty query causes that first read, and has no other effect. NLMSG_NOOP would also work,
        # but SELinux would log it each time.
        query = _GET_SOCKETS if protocol == SOCKETS else _GET_ADDRESS
        with suppress(OSError):
            self._netlink.request(query, 0, b"")

    def close(self) -> None:
        self._netlink.close()

    def index(self, name: str) -> int | None:
        """Return the index of the interface with this name or alternative name, or None.

        if_nametoindex(3) would wait for modprobe if the interface does not exist."""
        encoded = os.fsencode(name)
        kind = _LINK_NAME if len(encoded) <= _MAX_NAME_BYTES else _LINK_ALTERNATIVE_NAME
        request = bytes(_LINK.size) + encode_attribute(kind, encoded + b"\0")
        try:
            responses = self._netlink.request(_GET_LINK, 0, request)
        except OSError as error:
            if error.errno in {errno.ENODEV, errno.ERANGE}:  # ERANGE: the name is too long
                return None
            raise
        _, _, index, _, _ = _LINK.unpack_from(responses[0])
        return int(index)

    def link(self, index: int) -> Link | None:
        """Return the state of an interface, or None if the interface does not exist."""
        try:
            (link,) = self._links(index)
        except OSError as error:
            if error.errno == errno.ENODEV:
                return None
            raise
        return link

    def macs(self) -> set[bytes]:
        """Return the MAC addresses of all interfaces."""
        return {link.mac for link in self._links()}

    def addresses(self, version: int) -> list[Assigned]:
        """Return this host's addresses of one IP version (4 or 6), in the kernel's order.

        A dump of both versions could skip addresses without being marked as interrupted."""
        request = _ADDRESS.pack(_FAMILIES[version], 0, 0, 0, 0)
        addresses: list[Assigned] = []
        for message in self._netlink.request(_GET_ADDRESS, DUMP, request):
            _, length, _, _, index = _ADDRESS.unpack_from(message)
            attributes = decode_attributes(message, _ADDRESS.size)
            if _PEER not in attributes:
                continue
            # On a point-to-point link, _PEER is the other end, and determines the network. On all
            # other links, _PEER is this host's address, and _LOCAL is the same or is missing.
            peer = ipaddress.ip_address(attributes[_PEER])
            ip = ipaddress.ip_address(attributes.get(_LOCAL, attributes[_PEER]))
            network = ipaddress.ip_network((peer, length), strict=False)
            addresses.append(Assigned(ip, network, index, is_floating=_is_ours(attributes)))
        return addresses

    def listeners(self, version: int) -> Iterator[tuple[Address, int]]:
        """Yield the address and the port of each listening TCP socket of one IP version.

        This needs a Kernel(SOCKETS), and can wait for modprobe. Reading /proc/net/tcp instead
        would also visit every connection."""
        request = struct.pack("=BBxxI48x", _FAMILIES[version], socket.IPPROTO_TCP, _LISTENING)
        port_and_ip = "!4xH2x4s" if version == 4 else "!4xH2x16s"
        for message in self._netlink.request(_GET_SOCKETS, DUMP, request):
            port, packed_ip = struct.unpack_from(port_and_ip, message)
            # An IPv6 socket that is bound to ::ffff:192.0.2.10 listens on 192.0.2.10.
            packed_ip = packed_ip.removeprefix(_IPV4_MAPPED_PREFIX)
            yield ipaddress.ip_address(packed_ip), port

    def add(self, ip: Address, index: int, length: int, valid_s: int) -> bool:
        """Add a floating address and return True, or return False if the interface has it."""
        request = _encode_floating(ip, index, length, valid_s)
        try:
            self._netlink.request(_NEW_ADDRESS, CREATE | EXCLUSIVE, request)
        except FileExistsError:
            return False
        # `remove` does this too, but the address can also expire without a call of `remove`.
        self._promote_secondaries(ip, index, length)
        return True

    def renew(self, ip: Address, index: int, length: int, valid_s: int) -> None:
        """Let the kernel remove the address after `valid_s`. A missing address is added."""
        self._netlink.request(_NEW_ADDRESS, REPLACE, _encode_floating(ip, index, length, valid_s))

    def remove(self, ip: Address, index: int, length: int) -> None:
        """Remove an address, unless the address or its interface is already gone."""
        self._promote_secondaries(ip, index, length)
        try:
            self._netlink.request(_DELETE_ADDRESS, 0, _encode_address(ip, index, length))
        except OSError as error:
            if error.errno not in {errno.EADDRNOTAVAIL, errno.ENODEV, errno.ENXIO}:
                raise

    def move_to_end(self, ip: Address, index: int, length: int, valid_s: int) -> None:
        """Move an IPv4 address behind the other addresses of its interface.

        The kernel can only remove and append addresses. Meanwhile, a temporary copy of the address
        receives the packets, and preserves the routes that have the address as a source."""
        # The kernel accepts the same address twice only with different prefix lengths.
        copy_length = 30 if length == 31 else 31
        copy = _encode_floating(ip, index, copy_length, valid_s)
        no_route = encode_attribute(_FLAGS, struct.pack("=I", _NO_PREFIX_ROUTE))
        self._netlink.request(_NEW_ADDRESS, REPLACE, copy + no_route)
        try:
            self.remove(ip, index, length)
            self.add(ip, index, length, valid_s)
        finally:
            self.remove(ip, index, copy_length)

    def _promote_secondaries(self, ip: Address, index: int, length: int) -> None:
        """Set the sysctl promote_secondaries of the interface, if this address needs it.

        Otherwise, the removal of the first IPv4 address in a network also removes all later
        addresses in that network, which may include the host's permanent address."""
        if ip.version != 4 or length >= ip.max_prefixlen:
            return
        setting = encode_attribute(_PROMOTE_SECONDARIES, struct.pack("=I", 1))
        settings = encode_attribute(_IPV4_SETTINGS, setting)
        ipv4 = encode_attribute(socket.AF_INET, settings)
        families = encode_attribute(_LINK_FAMILIES, ipv4)
        with suppress(OSError):  # A failure must not prevent the removal of the address.
            self._netlink.request(_SET_LINK, 0, _LINK.pack(0, 0, index, 0, 0) + families)

    def _links(self, index: int = 0) -> Iterator[Link]:
        """Yield the link with this index, or all links if `index` is 0."""
        request = _LINK.pack(0, 0, index, 0, 0)
        request_flags = DUMP if index == 0 else 0
        for message in self._netlink.request(_GET_LINK, request_flags, request):
            _, _, _, link_flags, _ = _LINK.unpack_from(message)
            attributes = decode_attributes(message, _LINK.size)
            yield Link(
                name=attributes[_LINK_NAME].rstrip(b"\0").decode(errors="replace"),
                is_up=(link_flags & _UP_AND_RUNNING) == _UP_AND_RUNNING,
                mac=attributes.get(_LINK_MAC, b""),
                is_router=_forwards_ipv6(attributes.get(_LINK_FAMILIES, b"")),
            )


def attach_filter(receiver: socket.socket, offset: int, value: bytes, *, accepts: bool) -> None:
    """Make the kernel filter a socket's packets by whether they have `value` at `offset`.

    `value` has 2 or 4 bytes. If `accepts` is true, the socket receives only the matching packets.
    Otherwise it receives only the other packets."""
    load = _LOAD_4_BYTES if len(value) == 4 else _LOAD_2_BYTES
    # The comparison skips no instruction to accept the packet, and one instruction to drop it.
    skip_if_equal = 0 if accepts else 1
    skip_if_different = 1 if accepts else 0
    instructions = (
        _INSTRUCTION.pack(load, 0, 0, offset),
        _INSTRUCTION.pack(_JUMP_IF_EQUAL, skip_if_equal, skip_if_different, int.from_bytes(value)),
        _INSTRUCTION.pack(_RETURN, 0, 0, 0xFFFF),  # Accept up to this many bytes of the packet.
        _INSTRUCTION.pack(_RETURN, 0, 0, 0),  # Drop the packet.
    )
    # The kernel expects a pointer to the program, and an array reveals its address in memory.
    program = array("B", b"".join(instructions))
    pointer, _ = program.buffer_info()
    reference = struct.pack("HP", len(instructions), pointer)
    receiver.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, reference)


def _forwards_ipv6(families: bytes) -> bool:
    """Return whether a link forwards IPv6 packets, given its attribute _LINK_FAMILIES.

    The setting is read through netlink, because the service's sandbox hides /proc/sys."""
    ipv6 = decode_attributes(families).get(socket.AF_INET6, b"")
    settings = decode_attributes(ipv6).get(_IPV6_SETTINGS, b"")
    forwarding = settings[:4]  # The settings are 32-bit integers, and this is the first one.
    return int.from_bytes(forwarding) != 0


def _is_ours(attributes: dict[int, bytes]) -> bool:
    """Return whether this program added the address that has these attributes."""
    if _MADE_BY in attributes:
        return attributes[_MADE_BY] == _US
    if _LIFETIMES not in attributes or _kernel_keeps_marks():
        return False
    # This kernel is too old to store the mark, so only the short lifetime identifies the address.
    _preferred_s, valid_s = struct.unpack_from("=II", attributes[_LIFETIMES])
    return int(valid_s) <= LIFETIME_S


def _kernel_keeps_marks() -> bool:
    """Return whether the running kernel stores the attribute _MADE_BY, as Linux 5.18 does."""
    release = os.uname().release  # such as "6.1.0-18-amd64"
    digits_and_spaces = "".join(character if character.isdigit() else " " for character in release)
    major_and_minor = [int(number) for number in digits_and_spaces.split()[:2]]
    return major_and_minor >= [5, 18]


def _encode_floating(ip: Address, index: int, length: int, valid_s: int) -> bytes:
    """Return the body of a request that adds or renews an address, with this program's mark."""
    if ip.version == 4:
        flags = 0
        preferred_s = valid_s
    else:
        # Without duplicate address detection, the address is usable immediately.
        flags = _NO_DETECTION
        # This marks the address as deprecated, so that the host does not use it for outgoing
        # connections, which would break when the address moves.
        preferred_s = 0
    mark = encode_attribute(_MADE_BY, _US)
    lifetimes = encode_attribute(_LIFETIMES, struct.pack("=IIII", preferred_s, valid_s, 0, 0))
    return _encode_address(ip, index, length, flags) + mark + lifetimes


def _encode_address(ip: Address, index: int, length: int, flags: int = 0) -> bytes:
    """Return the part of a request that identifies an address on an interface."""
    fixed = _ADDRESS.pack(_FAMILIES[ip.version], length, flags, 0, index)
    return fixed + encode_attribute(_LOCAL, ip.packed) + encode_attribute(_PEER, ip.packed)
