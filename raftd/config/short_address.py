"""Parses the short form of an address on the command line: HOST or HOST:PORT."""

from __future__ import annotations

import ipaddress

from raftd.config import settings

DEFAULT_PORT = 7001


def encrypted(place: str) -> str:
    """Expand a short address to a tls+tcp:// address. Raises InvalidSetting."""
    host, port = split(place)
    return settings.dialable_url(f"tls+tcp://{host}:{DEFAULT_PORT if port is None else port}")


def split(place: str) -> tuple[str, int | None]:
    """Return the host and the port, with brackets around an IPv6 host. Raises InvalidSetting."""
    rest = place.removeprefix("tls+").removeprefix("tcp://")
    try:
        return (f"[{rest}]" if ipaddress.ip_address(rest).version == 6 else rest), None
    except ValueError:
        pass
    host, colon, port = rest.rpartition(":")
    if not colon or rest.endswith("]"):
        return rest, None
    if not (port.isascii() and port.isdigit() and len(port) <= 5):
        raise settings.InvalidSetting("the port is not a number from 1 to 65535")
    return host, int(port)
