"""The stored records of remote clients and of the etcd ports. The values are JSON objects.

    raftd/clients/NAME      a `Client`
    raftd/etcd/ports/NODE   a `Port`, which that node writes

Prefixes and certificates (DER) are in base64.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from contextlib import suppress

import msgspec

from raftd.api.base.rights import Rights
from raftd.state_machine.kv.writers import IMPORTED
from raftd.workloads import keys

CLIENTS = keys.CLIENTS.encode()
PORTS = keys.ETCD_PORTS.encode()
MAX_NAME = 64  # of a common name: RFC 5280, appendix A
UNNAMED, PLAINTEXT = "unnamed", "plaintext@"
"""The name of a client whose certificate has no name, and the name prefix of one without TLS."""


class Client(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The credentials and rights of a remote client.

    A client with neither `certificates` nor a `password` authenticates with a certificate from the
    administrator's own CA that has the client's name. `common_name` allows that in addition to a
    password. `password` is a hash. A client with an unknown field has no rights.
    """

    certificates: tuple[bytes, ...] = ()
    all: bool = False
    read: tuple[bytes, ...] = ()
    write: tuple[bytes, ...] = ()
    password: str = ""
    common_name: bool = False

    @property
    def is_known_by_common_name(self) -> bool:
        return not self.certificates and (self.common_name or not self.password)

    @property
    def stamp(self) -> str:
        """A fingerprint of the password hash, or "" without a password. Because of the salt, it
        changes whenever the password is set."""
        return self.password and hashlib.sha256(self.password.encode()).hexdigest()[:32]

    def encode(self) -> bytes:
        return msgspec.json.encode(self)

    def rights(self, *, is_current: bool = True) -> Rights | None:
        """Return the client's rights, or None if it is unrestricted."""
        read = sorted({*self.read, *self.write})
        write = sorted(self.write)
        return None if self.all else Rights(tuple(read), tuple(write), is_current)


class Port(msgspec.Struct, frozen=True):
    """What a node publishes about its etcd port."""

    member: int
    """The node's ID (endpoints.py), so that a record left by a former member is ignored."""
    authority: str = ""
    """The CA (PEM) that signs the port's certificate, if the node generates that itself."""
    plaintext: tuple[str, ...] = ()
    """The port's URLs on which every client has all rights."""
    has_ca_file: bool = False
    needs_certificate: bool = True
    """False if the port admits clients that have only a password."""


def is_name(name: str) -> bool:
    is_reserved = name in {UNNAMED, IMPORTED} or name.startswith(PLAINTEXT)
    return 0 < len(name) <= MAX_NAME and name.isprintable() and not is_reserved


def clients_in(rows: Iterable[tuple[bytes, bytes]]) -> dict[str, Client]:
    """Decode the client entries. An administrator can store anything in these keys, so an invalid
    entry becomes a client without rights."""
    found = {}
    for key, value in rows:
        name = key.removeprefix(CLIENTS).decode(errors="surrogateescape")
        if is_name(name):
            try:
                found[name] = msgspec.json.decode(value, type=Client)
            except ValueError:
                found[name] = Client()
    return found


def ports_in(values: Iterable[bytes]) -> dict[int, Port]:
    """Decode the port records, by member ID. Invalid records are skipped."""
    found = {}
    for value in values:
        with suppress(ValueError, RecursionError):
            port = msgspec.json.decode(value, type=Port)
            found[port.member] = port
    return found
