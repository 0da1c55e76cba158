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
        network = ipaddress.ip_network(f"{address}/{length}", strict=False) if length else None
    except ValueError:
        ip, network = None, None
    if ip is None or network is None:
        raise _wrong(
            f"{_unit(text.replace('/', '-'))}: the name must be an address and the prefix length of"
            f" its network, as in {_unit('192.0.2.10-24')}"
        )
    # Each address has one canonical name. Otherwise two hosts could hold it under different locks.
    usual = f"{type(ip)(int(ip))}/{network.prefixlen}"
    if f"{address}/{length}" != usual:
        raise _wrong(f"use {_unit(usual.replace('/', '-'))} instead of {address}-{length}")
    if reason := _unusable(ip, network):
        raise _wrong(f"{ip} is {reason}, so it cannot be a floating address")
    return Wanted(ip, network, interface.replace("/", "-"))


def _unusable(ip: Address, network: Network) -> str:
    if ip.is_multicast or ip.is_loopback or ip.is_unspecified:
        return "a multicast, loopback or unspecified address"
    if network.num_addresses > 2:
        if ip == network.network_address:
            return f"the network address of {network}"
        if ip.version == 4 and ip == network.broadcast_address:
            return f"the broadcast address of the network {network}"
    return ""


def _unit(name: str) -> str:
    return f"raftd-address@{name}"


def _wrong(message: str) -> AddressError:
    return AddressError(message, USAGE)
