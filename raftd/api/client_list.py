"""What the store has about remote clients and the ports for them. The values are JSON objects.

    raftd/clients/NAME      a `Client`
    raftd/etcd/ports/NODE   a `Port`, which that node writes

Prefixes and certificates (DER) are in base64.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

import msgspec

from raftd.api.rights import Rights
from raftd.state_machine.kv.writers import IMPORTED
from raftd.workloads import keys

CLIENTS, PORTS = keys.CLIENTS.encode(), keys.ETCD_PORTS.encode()
MAX_NAME = 64  # of a common name: RFC 5280, appendix A
UNNAMED, PLAINTEXT = "unnamed", "plaintext@"
"""The name of a client whose certificate has none, and how that of a client without TLS begins."""


class Client(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Without `certificates` or a `password`, it shows a certificate with its name from the
    administrator's own CA. `common_name` lets it do that beside a password.

    `password` is a hash. raftd 0.2 gives no rights to a client with a field that it does not know.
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
        """It changes whenever the password is set, because of the salt. Empty without one."""
        return self.password and hashlib.sha256(self.password.encode()).hexdigest()[:32]

    def encode(self) -> bytes:
        return msgspec.json.encode(self)

    def rights(self, *, is_current: bool = True) -> Rights | None:
        """None if it is not limited."""
        read, write = sorted({*self.read, *self.write}), sorted(self.write)
        return None if self.all else Rights(tuple(read), tuple(write), is_current)


class Port(msgspec.Struct, frozen=True):
    """`member` is the node's id (endpoints.py), so what an earlier member has left does not count.
    `authority` (PEM) signs the port's certificate, if the node makes that itself. `plaintext` are
    its URLs that give everybody all rights. `needs_certificate` is false if it lets in clients
    that have only a password."""

    member: int
    authority: str = ""
    plaintext: tuple[str, ...] = ()
    has_ca_file: bool = False
    needs_certificate: bool = True


def is_name(name: str) -> bool:
    is_reserved = name in {UNNAMED, IMPORTED} or name.startswith(PLAINTEXT)
    return 0 < len(name) <= MAX_NAME and name.isprintable() and not is_reserved


def clients_in(rows: Iterable[tuple[bytes, bytes]]) -> dict[str, Client]:
    """An administrator can put anything into these keys. What is not valid gives no rights."""
    found = {}
    for key, value in rows:
        name = key.removeprefix(CLIENTS).decode(errors="surrogateescape")
        if is_name(name):
            try:
                found[name] = msgspec.json.decode(value, type=Client)
            except ValueError:
                found[name] = Client()
    return found
