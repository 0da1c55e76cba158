"""Chooses the interface for a floating address, and finds the address again to remove it."""

from __future__ import annotations

from contextlib import closing

from raftd.ha.address.errors import AddressError
from raftd.ha.address.kernel import Assigned, Kernel
from raftd.ha.address.name import Address, Network, Wanted, parse
from raftd.ha.address.records import NamedTuple


class Place(NamedTuple):
    """An address, and where and how it is added on this host."""

    ip: Address
    interface: int
    """The interface index."""
    length: int
    """The prefix length, usually 32 or 128. With that length, outgoing connections keep the host's
    own address as their source."""


def choose(wanted: Wanted, kernel: Kernel, option: str = "") -> Place:
    """Return where to add the address on this host. Raises AddressError.

    The interface is the one that `wanted` names, or else the only one that has a permanent address
    in the same network. If the choice is not clear, the error advises naming an interface: in the
    command-line `option` if that is given, and otherwise in the name of the service."""
    ip = wanted.ip
    permanent = [address for address in kernel.addresses(ip.version) if not address.is_floating]
    for address in permanent:
        if address.ip == ip:
            interface = _name_of(kernel, address.interface)
            raise AddressError(
                f"{ip} is already configured on {interface}: remove it from the"
                " network configuration of this host, because it can move to another host. First"
                " check that neither your login nor the node uses this address"
            )
    in_same_network = sorted({address.interface for address in permanent if ip in address.network})
    if wanted.interface:
        index = kernel.index(wanted.interface)
        if index is None:
            raise AddressError(f"this host has no interface {wanted.interface}")
    else:
        index = _only_interface(in_same_network, wanted, kernel, option)
    if index in in_same_network:
        return Place(ip, index, ip.max_prefixlen)
    # No permanent address provides a route to the network, so the floating address must do so.
    return Place(ip, index, wanted.network.prefixlen)


def hides_permanent_address(place: Place, addresses: list[Assigned]) -> bool:
    """Return whether outgoing IPv4 connections prefer the floating address to a permanent one.

    `addresses` is in the kernel's order. The source of a connection is the first address in the
    next hop's network (its primary address), or else the interface's first address."""
    # In the first case, the floating address precedes a permanent address of the same network.
    primaries: dict[Network, Assigned] = {}
    for address in addresses:
        if address.interface != place.interface or address.ip.is_link_local:
            continue
        primary = primaries.setdefault(address.network, address)
        if primary.is_floating and primary.ip == place.ip and not address.is_floating:
            return True
    # In the second case, the floating address precedes the first permanent primary address.
    has_passed_floating = False
    for primary in primaries.values():
        if not primary.is_floating:
            return has_passed_floating
        if primary.ip == place.ip:
            has_passed_floating = True
    return False


def problem_with(name: str) -> str:
    """Return why this host cannot have the address NAME at the moment, or an empty string."""
    try:
        with closing(Kernel()) as kernel:
            place = choose(parse(name), kernel)
            link = kernel.link(place.interface)
            if link is None or not link.is_up:
                return f"{_name_of(kernel, place.interface)} is down, and {place.ip} needs it"
    except AddressError as problem:
        return str(problem)
    except OSError:
        pass  # The state is unknown. If there is a problem, starting the service will reveal it.
    return ""


def withdraw(name: str) -> None:
    """Remove the floating address NAME from each interface that has it.

    A permanent address with the same IP stays. Raises OSError unless the floating address is
    certainly gone."""
    try:
        wanted = parse(name)
    except AddressError:
        return  # No address can have been added under an invalid name.
    ip = wanted.ip
    with closing(Kernel()) as kernel:
        for address in kernel.addresses(ip.version):
            if address.ip != ip or not address.is_floating:
                continue
            if _belongs_to_service(wanted, address.interface, kernel):
                kernel.remove(ip, address.interface, address.network.prefixlen)


def _belongs_to_service(wanted: Wanted, index: int, kernel: Kernel) -> bool:
    """Return whether the floating address on the interface `index` is that of the `wanted` service.

    Two services can have the same link-local IPv6 address on different interfaces. Any other
    address belongs to only one service."""
    if wanted.ip.version != 6 or not wanted.ip.is_link_local:
        return True
    if wanted.interface:
        return index == kernel.index(wanted.interface)
    try:
        return index == choose(wanted, kernel).interface
    except AddressError:
        return True  # The service's interface is unknown, so it may be this one.


def _only_interface(indexes: list[int], wanted: Wanted, kernel: Kernel, option: str) -> int:
    """Return the only one of `indexes`, which are the interfaces in the address's network.

    Raises AddressError if there are none or several. `option` is as for `choose`."""
    if len(indexes) == 1:
        return indexes[0]
    # The message continues this example with the name of an interface.
    if option:
        where = f"the command, as in {option} "
    else:
        where = f"the service name, as in raftd-address@{wanted.ip}-{wanted.network.prefixlen}-"
    if not indexes:
        raise AddressError(
            f"no interface of this host has an address in the network of {wanted.ip}. If that"
            f" is intended, append an interface to {where}eth1"
        )
    names = sorted(_name_of(kernel, index) for index in indexes)
    raise AddressError(
        f"{' and '.join(names)} have addresses in the network of {wanted.ip}: append one of these"
        f" interfaces to {where}{names[0]}"
    )


def _name_of(kernel: Kernel, index: int) -> str:
    """Return the name of an interface for a message, even if the interface has disappeared."""
    link = kernel.link(index)
    return link.name if link else f"interface {index}"
