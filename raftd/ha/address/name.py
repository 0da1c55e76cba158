"""Parses the instance name of a service raftd-address@NAME.

systemd replaces each dash in NAME with a slash (%I, systemd.unit(5)): 192.0.2.10/24, or
192.0.2.10/24/eth1.
"""

from __future__ import annotations

import ipaddress

from raftd.ha.address.errors import USAGE, AddressError
from raftd.ha.address.records import NamedTuple

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class Wanted(NamedTuple):
    """The floating address that the name of a service asks for."""

    ip: Address
    network: Network
    interface: str
    """The interface name. If empty, the interface whose network contains the address is used."""


def parse(text: str) -> Wanted:
    """Parse ADDRESS/LENGTH[/INTERFACE]. Raises AddressError if it is invalid."""
    address, _, rest = text.partition("/")
    length, _, interface = rest.partition("/")
    try:
        ip = ipaddress.ip_address(address)
        network = ipaddress.ip_network(f"{address}/{length}", strict=False)
    except ValueError:
        raise _usage_error(
            f"{_unit(text)}: the name must be an address and the prefix length of its network, as"
            f" in {_unit('192.0.2.10/24')}"
        ) from None
    # Each address has one canonical name. Otherwise two hosts could hold it under different locks.
    # The conversion to an integer and back removes the zone of an address such as fe80::1%eth0.
    ip_without_zone = type(ip)(int(ip))
    canonical = f"{ip_without_zone}/{network.prefixlen}"
    if f"{address}/{length}" != canonical:
        raise _usage_error(f"use {_unit(canonical)} instead of {address}-{length}")
    if reason := _why_unusable(ip, network):
        raise _usage_error(f"{ip} is {reason}, so it cannot be a floating address")
    # systemd has also replaced the dashes in the name of an interface such as br-lan.
    return Wanted(ip, network, interface.replace("/", "-"))


def _why_unusable(ip: Address, network: Network) -> str:
    """Return what kind of address `ip` is if it cannot float, and otherwise an empty string."""
    if ip.is_multicast or ip.is_loopback or ip.is_unspecified:
        return "a multicast, loopback or unspecified address"
    # Networks of one or two addresses, such as a /31, reserve none of them (RFC 3021).
    if network.num_addresses > 2:
        if ip == network.network_address:
            return f"the network address of {network}"
        if ip.version == 4 and ip == network.broadcast_address:
            return f"the broadcast address of the network {network}"
    return ""


def _unit(name: str) -> str:
    """Return the service for a name such as 192.0.2.10/24, in the form that users type."""
    return f"raftd-address@{name.replace('/', '-')}"


def _usage_error(message: str) -> AddressError:
    return AddressError(message, USAGE)
