"""Parses the short form of an address on the command line: HOST or HOST:PORT."""

from __future__ import annotations

import ipaddress

from raftd.config import settings
from raftd.setting_table import InvalidSetting
from raftd.wire import address

DEFAULT_PORT = 7001


def encrypted(place: str) -> str:
    """Expand a short address to a tls+tcp:// address. Raises InvalidSetting."""
    host, port = split(place)
    return settings.dialable_url(f"tls+tcp://{host}:{DEFAULT_PORT if port is None else port}")


def changed(place: str, current: str) -> str:
    """Expand a short address for a member whose address is `current`, which may be empty.

    The member keeps its scheme and, unless `place` has one, its port. Raises InvalidSetting."""
    if not current or current.startswith(address.IPC):
        return encrypted(place)
    old = address.parse(current)
    host, port = split(place)
    scheme = "tls+tcp" if old.is_encrypted else "tcp"
    return settings.dialable_url(f"{scheme}://{host}:{old.port if port is None else port}")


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
        raise InvalidSetting("the port is not a number from 1 to 65535")
    return host, int(port)
