"""`Identity`: this host's own names and addresses, which must not be copied to another host."""

from __future__ import annotations

import hashlib
import ipaddress
import re
import socket
import tomllib
from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from raftd.ha.address.kernel import Kernel
from raftd.ha.base.failure import Failure
from raftd.ha.base.strict_files import list_names, read_text
from raftd.ha.local import files

_IPV4 = re.compile(r"(?<!\d)(?<!\d\.)\d{1,3}(?:\.\d{1,3}){3}(?!\.?\d)")
_IPV6 = re.compile(r"(?:[0-9a-f]*:){2,}[0-9a-f]*", re.IGNORECASE)
_OWN_LINE_IN_HOSTS = "127.0.1.1"
"""Debian's installer gives the host's name this address in /etc/hosts."""


class Identity(NamedTuple):
    names: Collection[str]
    """The names in lower case."""
    addresses: Collection[str]
    """The IP addresses in their canonical form."""

    def found_in(self, text: str) -> list[str]:
        """Return the names and addresses that occur in `text`, other than as a part of another one.
        A name also occurs if a domain follows it."""
        matches = set(_addresses_in(text)).intersection(self.addresses)
        for name in self.names:
            if re.search(rf"(?<!\w)(?<!\w-){re.escape(name)}(?!-?\w)", text, re.IGNORECASE):
                matches.add(name)
        return sorted(matches)


def _addresses_in(text: str) -> Iterator[str]:
    yield from _IPV4.findall(text)
    for word in _IPV6.findall(text):
        # A colon may also separate the address from a prefix, as in TCP6:2001:db8::1.
        address = _canonical(word) or _canonical(word.strip(":"))
        yield address
        if not address or re.search(rf"[g-z]{re.escape(word)}", text, re.IGNORECASE):
            yield _canonical(word.partition(":")[2])


def _canonical(word: str) -> str:
    """Return the canonical form of an IP address, or an empty string for any other word."""
    try:
        return str(ipaddress.ip_address(word))
    except ValueError:
        return ""


def configuration(node: str) -> Path:
    return Path(f"{files.TOP}/etc/raftd/{node}.toml")


def is_trial(node: str) -> bool:
    """Return whether the node has the unmodified configuration of a new installation, whose last
    line has the SHA-256 of the other lines."""
    text, _, digest = (read_text(configuration(node)) or "").rpartition("# ")
    return digest.strip() == hashlib.sha256(text.encode()).hexdigest()


def local_nodes() -> list[str]:
    """Return the nodes that are configured on this host, whether or not they are running."""
    names = list_names(Path(f"{files.TOP}/etc/raftd"))
    nodes = sorted(name.removesuffix(".toml") for name in names if name.endswith(".toml"))
    # The trial node's file may be left over beside that of the real node.
    return [node for node in nodes if not is_trial(node)] or nodes


def of_this_host() -> Identity:
    """Return this host's identity, without asking a name server or the node. Raises Failure."""
    host_name = socket.gethostname()
    words = {host_name, host_name.partition(".")[0], *_permanent_addresses()}
    for node in local_nodes():
        words |= {node, _member_host(node)}
    own_addresses = {_OWN_LINE_IN_HOSTS, *_without_loopback(words)}
    for line in (read_text(Path(f"{files.TOP}/etc/hosts")) or "").splitlines():
        fields = line.partition("#")[0].split()
        if fields and _canonical(fields[0]) in own_addresses:
            words.update(fields[1:])
    names = {word.lower() for word in words if word and not _canonical(word)}
    names -= {"localhost", "localhost.localdomain"}
    return Identity(names, _without_loopback(words))


def _without_loopback(words: Collection[str]) -> set[str]:
    addresses = {_canonical(word) for word in words} - {""}
    return {address for address in addresses if not ipaddress.ip_address(address).is_loopback}


def _permanent_addresses() -> list[str]:
    try:
        with closing(Kernel()) as kernel:
            assigned = [*kernel.addresses(4), *kernel.addresses(6)]
    except OSError as error:
        raise Failure(f"cannot list the addresses of this host: {error.strerror}") from None
    return [str(address.ip) for address in assigned if not address.is_floating]


def _member_host(node: str) -> str:
    """Return the name or address at which the other members reach a node, if it has one."""
    with suppress(ValueError, KeyError, TypeError):
        table = tomllib.loads(read_text(configuration(node)) or "")
        return urlsplit(str(table["members"][node])).hostname or ""
    return ""
