"""Prompts for and parses the nodes of a new cluster, and finds those that are on this host."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator, Sequence

import click

from raftd.config import settings
from raftd.config.short_address import DEFAULT_PORT, split
from raftd.setting_table import InvalidSetting
from raftd.wire import address

USE_FIRST_HOST = "run this on the first host in the list, and `raftd join` on the others"


def ask() -> Iterator[str]:
    """Ask on the terminal. Yields NAME=ADDRESS for each node."""
    click.echo("A cluster of 3 nodes tolerates one failure, and a cluster of 5 tolerates two.")
    count = click.prompt("How many nodes", default=3, type=click.IntRange(1, 9), err=True)
    click.echo("For each node, enter the IP address or host name at which the others reach it.")
    for number in range(1, count + 1):
        name = click.prompt(f"Name of node {number}", default=f"node{number}", err=True)
        place = click.prompt(f"Address of {name}", err=True)
        yield f"{name}={place}"


def members(given: Sequence[str], *, encrypted: bool) -> dict[str, str]:
    """Parse NAME=ADDRESS arguments into name -> address. Raises click.UsageError."""
    found: dict[str, str] = {}
    used: dict[str, int] = {}
    for word in given:
        name, separator, place = word.partition("=")
        if not separator or not place:
            raise click.UsageError(
                f"{word!r} is not a valid node; use NAME=ADDRESS, as in node1=192.0.2.1"
            )
        try:
            settings.name(name)
            host, port = split(place)
            if port is None:
                port = used.get(host, DEFAULT_PORT - 1) + 1
            used[host] = port
            scheme = "tls+tcp" if encrypted or place.startswith("tls+") else "tcp"
            url = settings.dialable_url(f"{scheme}://{host}:{port}")
        except InvalidSetting as wrong:
            raise click.UsageError(f"{word!r}: {wrong}") from None
        if name in found or url in found.values():
            twice = name if name in found else url
            raise click.UsageError(f"{twice} is given twice; names and addresses must be unique")
        found[name] = url
    return found


def ask_for_tls() -> bool:
    """Ask whether nodes encrypt their connections. Raises click.UsageError without a terminal."""
    text = "Without TLS, anyone who can reach a node's port can read and change all data"
    if not sys.stdin.isatty():
        raise click.UsageError(
            f"{text}: choose --tokens or --tls, or --trust-network if only the nodes can reach it"
        )
    click.echo(f"{text}.", err=True)
    return click.confirm("Encrypt with TLS?", default=True, err=True)


def is_here(url: str) -> bool:
    """Return whether the address belongs to this host, so that a socket can be bound to it."""
    for family, place in _resolved(url):
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.bind((place, 0))
        except OSError:
            continue
        return True
    return False


def unknown(members: dict[str, str]) -> Iterator[str]:
    """Yield a warning for each host name that this host cannot resolve."""
    for name, url in members.items():
        if not list(_resolved(url)):
            host = address.parse(url).host
            yield f"{name}: this host cannot resolve the name {host}; fix DNS, or use an IP address"


def _resolved(url: str) -> Iterator[tuple[socket.AddressFamily, str]]:
    try:
        found = socket.getaddrinfo(address.parse(url).host, None, type=socket.SOCK_DGRAM)
    except OSError:
        return
    for family, _, _, _, place in found:
        yield family, str(place[0])
