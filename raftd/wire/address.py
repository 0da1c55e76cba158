"""Addresses of nodes, as text and as `Address`.

tls+tcp://HOST:PORT is encrypted and tcp://HOST:PORT is not. IPv6 addresses are in brackets (RFC
3986, 3.2.2). ipc:///PATH is a Unix socket, between nodes of one user on one host. Names are not
resolved here, but when a node connects.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Iterable

import msgspec

MAX_SOCKET_PATH_BYTES = 107  # unix(7): sun_path has 108 bytes, one of them the end
IPC = "ipc://"
_PLAIN, _TLS = "tcp", "tls+tcp"
_HOST_NAME = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)(\.(?!-)[A-Za-z0-9_-]{1,63}(?<!-))*\.?")
_EXAMPLE = (
    "use tcp://HOST:PORT or tls+tcp://HOST:PORT, for example tls+tcp://192.0.2.1:7001 or "
    "tls+tcp://[2001:db8::1]:7001"
)


class AddressError(ValueError):
    """The text is not a valid address. The message gives the reason and a correct form."""


class Address(msgspec.Struct, frozen=True):
    """An address in its normal form: equal addresses have the same `str()`."""

    host: str
    """Without brackets. IP addresses are in their shortest form, and names in lower case."""
    port: int
    is_encrypted: bool = False
    path: str = ""
    """The path of a Unix socket. If it is set, there is neither a host nor a port."""

    def __str__(self) -> str:
        if self.path:
            return f"{IPC}{self.path}"
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{_TLS if self.is_encrypted else _PLAIN}://{host}:{self.port}"

    @property
    def is_plaintext(self) -> bool:
        """True if others on the network can read and change what is sent there."""
        return not (self.is_encrypted or self.path)

    @property
    def is_name(self) -> bool:
        """True if the host must be looked up."""
        return not self.path and _ip(self.host) is None

    @property
    def is_loopback(self) -> bool:
        """True if only this host can reach it. Of all names, only localhost counts."""
        ip = _ip(self.host)
        return self.host in {"localhost", "localhost."} if ip is None else ip.is_loopback

    @property
    def is_wildcard(self) -> bool:
        """True for 0.0.0.0 and ::, which are good for listening but not for connecting."""
        ip = _ip(self.host)
        return ip is not None and ip.is_unspecified


def parse(text: str) -> Address:
    """Parse an address. Raises AddressError."""
    if text.startswith(IPC):
        return Address("", 0, path=_socket_path(text.removeprefix(IPC)))
    scheme, separator, rest = text.partition("://")
    if not separator:
        raise AddressError(f"tcp:// or tls+tcp:// is missing; {_EXAMPLE}")
    if scheme.lower() not in {_PLAIN, _TLS}:
        raise AddressError(f"the scheme is neither tcp nor tls+tcp; {_EXAMPLE}")
    host, colon, port = rest.rpartition(":")
    if not colon or rest.endswith("]"):
        raise AddressError(f"the port is missing; {_EXAMPLE}")
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and 0 < int(port) < 2**16):
        raise AddressError(f"the port is not a number from 1 to 65535; {_EXAMPLE}")
    return Address(_host(host), int(port), scheme.lower() == _TLS)


def all_encrypted(addresses: Iterable[str]) -> bool:
    """True if there are addresses and all of them are encrypted."""
    each = [parse(text).is_encrypted for text in addresses]
    return bool(each) and all(each)


def are_mixed(addresses: Iterable[str]) -> bool:
    """True if some are Unix sockets and others are not. Then some nodes could not reach others."""
    return len({text.startswith(IPC) for text in addresses if text}) > 1


def _socket_path(path: str) -> str:
    if not path.startswith("/"):
        raise AddressError("the socket path must be absolute, as in ipc:///srv/node1/peer.sock")
    size = len(os.fsencode(path))
    if size > MAX_SOCKET_PATH_BYTES:
        raise AddressError(
            f"the socket path has {size} bytes, but the limit is {MAX_SOCKET_PATH_BYTES}; "
            "use a shorter path"
        )
    return path


def _host(text: str) -> str:
    if text.startswith("[") and text.endswith("]"):
        try:
            ip = ipaddress.IPv6Address(text[1:-1])
        except ValueError:
            raise AddressError(f"invalid IPv6 address in the brackets; {_EXAMPLE}") from None
        if ip.scope_id is not None:
            raise AddressError("zones (%eth0) are not supported; use a global or unique address")
        return ip.compressed
    if ":" in text:
        raise AddressError(f"an IPv6 address needs brackets; {_EXAMPLE}")
    if not _HOST_NAME.fullmatch(text) or len(text) > 253:
        raise AddressError(f"the host is neither a name nor an IP address; {_EXAMPLE}")
    if (
        text.rstrip(".").rpartition(".")[2].isdigit()
    ):  # a last label of digits: IPv4 (RFC 1123, 2.1)
        try:
            return str(ipaddress.IPv4Address(text))
        except ValueError:
            raise AddressError("invalid IPv4 address; use four numbers from 0 to 255") from None
    return text.lower()


def _ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None
