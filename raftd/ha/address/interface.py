"""Chooses the interface for a floating address, and finds the address again to remove it."""

from __future__ import annotations

from contextlib import closing, suppress

from raftd.ha.address.errors import AddressError
from raftd.ha.address.kernel import Assigned, Kernel
from raftd.ha.address.name import Address, Network, Wanted, parse
from raftd.ha.address.records import NamedTuple


class Place(NamedTuple):
    ip: Address
    interface: int
    length: int
    """The prefix length, usually 32 or 128. With that length, outgoing connections keep the host's
    own address as their source."""


def choose(wanted: Wanted, kernel: Kernel, option: str = "") -> Place:
    """Return where to add the address on this host. Raises AddressError.

    Errors advise naming an interface with the command-line `option`, or else in the unit name."""
    ip = wanted.ip
    own = [each for each in kernel.addresses(ip.version) if not each.is_floating]
    for each in own:
        if each.ip == ip:
            raise AddressError(
                f"{ip} is already configured on {_name(kernel, each.interface)}: remove it from the"
                " network configuration of this host, because it can move to another host"
            )
    matching = sorted({each.interface for each in own if ip in each.network})
    index = kernel.index(wanted.interface) if wanted.interface else None
    if wanted.interface and index is None:
        raise AddressError(f"this host has no interface {wanted.interface}")
    if index is None:
        index = _only(matching, wanted, kernel, option)
    return Place(ip, index, ip.max_prefixlen if index in matching else wanted.network.prefixlen)


def hides_permanent_address(place: Place, addresses: list[Assigned]) -> bool:
    """Return whether outgoing IPv4 connections prefer the floating address to a permanent one.

    `addresses` is in the kernel's order. The source of a connection is the first address in the
    next hop's network (its primary address), or else the interface's first address."""
    primaries: dict[Network, Assigned] = {}
    for address in addresses:
        if address.interface != place.interface or address.ip.is_link_local:
            continue
        primary = primaries.setdefault(address.network, address)
        if primary.is_floating and primary.ip == place.ip and not address.is_floating:
            return True
    is_ahead = False
    for primary in primaries.values():
        if not primary.is_floating:
            return is_ahead
        if primary.ip == place.ip:
            is_ahead = True
    return False


def problem_with(name: str) -> str:
    """Return why this host cannot have the address NAME at the moment, or an empty string."""
    try:
        with closing(Kernel()) as kernel:
            place = choose(parse(name), kernel)
            if (link := kernel.link(place.interface)) is None or not link.is_up:
                return f"{_name(kernel, place.interface)} is down, and {place.ip} needs it"
    except AddressError as problem:
        return str(problem)
    except OSError:
        pass  # the state is unknown; starting the service will reveal any problem
    return ""


def withdraw(name: str) -> None:
    """Remove the floating address NAME. Raises OSError unless the address is certainly gone."""
    try:
        wanted = parse(name)
    except AddressError:
        return  # no address can have been added under this name
    ip = wanted.ip
    with closing(Kernel()) as kernel:
        for each in kernel.addresses(ip.version):
            if each.ip == ip and each.is_floating and _may_use(wanted, each.interface, kernel):
                kernel.remove(ip, each.interface, each.network.prefixlen)


def _may_use(wanted: Wanted, index: int, kernel: Kernel) -> bool:
    """Return False if the address on this interface is another service's link-local address."""
    if wanted.ip.version == 6 and wanted.ip.is_link_local:
        if wanted.interface:
            return index == kernel.index(wanted.interface)
        with suppress(AddressError):
            return index == choose(wanted, kernel).interface
    return True


def _only(matching: list[int], wanted: Wanted, kernel: Kernel, option: str) -> int:
    unit = f"raftd-address@{wanted.ip}-{wanted.network.prefixlen}"
    where = f"the command, as in {option} " if option else f"the service name, as in {unit}-"
    match matching:
        case [index]:
            return index
        case []:
            raise AddressError(
                f"no interface of this host has an address in the network of {wanted.ip}. If that"
                f" is intended, append an interface to {where}eth1"
            )
    names = sorted(_name(kernel, index) for index in matching)
    raise AddressError(
        f"{' and '.join(names)} have addresses in the network of {wanted.ip}: append one of these"
        f" interfaces to {where}{names[0]}"
    )


def _name(kernel: Kernel, index: int) -> str:
    link = kernel.link(index)
    return link.name if link else f"interface {index}"
