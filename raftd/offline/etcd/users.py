"""Converts etcd's users to raftd clients, without granting any additional permissions.

Only permissions on prefixes can be imported. In raftd, write access implies read access, so a write
permission is imported only where the user could also read.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import click
from google.protobuf.message import DecodeError

from raftd.api.auth import password_hash
from raftd.api.auth.client_list import Client, is_name
from raftd.api.base.access import PREFIX
from raftd.api.base.rights import covers, end_of
from raftd.config import say
from raftd.config.etcd import Etcd
from raftd.etcd.messages import Message, pb
from raftd.offline.clients import client_table
from raftd.offline.etcd.bbolt import Malformed, Reader
from raftd.state_machine.kv.describe import show
from raftd.state_machine.kv.intervals import NO_END

_READ, _WRITE, _READ_WRITE = range(3)
_VERBS = {_READ: "read", _WRITE: "write", _READ_WRITE: "read and write"}


class Users:
    """The users in a snapshot, or none if authentication was off. Raises Malformed, OSError."""

    def __init__(self, database: Reader) -> None:
        self.clients: dict[str, Client] = {}
        self.skipped: list[str] = []
        """A description of each user or permission that could not be imported."""
        self.auth_enabled = (b"authEnabled", b"\1") in database.pairs(b"auth")
        """Whether authentication was enabled in etcd."""
        if not self.auth_enabled:
            return
        try:
            self._roles = {
                name: pb.StoredRole.FromString(role).permissions
                for name, role in database.pairs(b"authRoles")
            }
            for name, user in database.pairs(b"authUsers"):
                self._add(name, pb.StoredUser.FromString(user))
        except DecodeError:
            raise Malformed("a user or role cannot be decoded") from None

    def _add(self, stored_name: bytes, user: Message) -> None:
        name = stored_name.decode(errors="surrogateescape")
        password = "" if user.options.no_password else user.password.decode("latin-1")
        if not is_name(name):
            self.skipped.append(f"the user {show(stored_name)}: not a valid client name")
        elif password and not password_hash.is_usable(password):
            limit = password_hash.MAX_COST
            self.skipped.append(
                f"the user {name}: the password hash is not bcrypt with a cost of at most {limit}"
            )
        elif b"root" in user.roles:
            self.clients[name] = Client(all=True, password=password)
        else:
            permissions = [each for role in user.roles for each in self._roles.get(role, ())]
            read, write = self._prefixes(name, permissions)
            self.clients[name] = Client(read=read, write=write, password=password)

    def _prefixes(
        self, name: str, permissions: Iterable[Message]
    ) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
        """Return the user's read-only prefixes and writable prefixes."""
        read: set[bytes] = set()
        write: set[bytes] = set()
        for permission in permissions:
            prefix = _prefix_of(permission)
            if prefix is None or prefix.startswith(PREFIX):
                why = "only prefixes are supported" if prefix is None else "raftd/ is reserved"
                verb = _VERBS.get(permission.kind, "use")
                keys = _keys_of(permission)
                self.skipped.append(f"permission for {name} to {verb} {keys}: {why}")
                continue
            if permission.kind in {_READ, _READ_WRITE}:
                read.add(prefix)
            if permission.kind in {_WRITE, _READ_WRITE}:
                write.add(prefix)
        readable = tuple(sorted(read))
        for prefix in sorted(write):
            if not covers(readable, prefix, end_of(prefix)):
                write.remove(prefix)
                self.skipped.append(
                    f"permission for {name} to write {show(prefix)}: it would also allow reading"
                )
        return tuple(sorted(read - write)), tuple(sorted(write))

    def report(self, port: Etcd) -> None:
        """Print the imported users and any warnings. `port` is the node's [etcd] section."""
        if self.clients:
            click.echo(
                "\n".join(["Imported these etcd users as clients:", *client_table(self.clients)])
            )
        for description in dict.fromkeys(self.skipped):
            say.warning(f"not imported: {description}")
        if self.auth_enabled:
            for advice in _advice(port):
                say.warning(advice)


def _prefix_of(permission: Message) -> bytes | None:
    key: bytes = permission.key
    if key in {b"", b"\0"} and permission.range_end == NO_END:
        return b""
    return key if permission.range_end == end_of(key) else None


def _keys_of(permission: Message) -> str:
    key = show(permission.key)
    end = permission.range_end
    if not end:
        return f"the key {key}"
    if end == NO_END:
        return f"the keys from {key} on"
    return f"the keys from {key} to {show(end)}"


def _advice(port: Etcd) -> Iterator[str]:
    plaintext = ", ".join(str(url) for url in port.listen if not url.is_encrypted)
    if not port.plaintext_needs_login and (plaintext or not port.listen):
        yield (
            f"etcd required authentication, but at {plaintext or 'an http:// address'} anyone would"
            " have full access without it: set plaintext_needs_login = true in [etcd] on each host"
        )
    if not port.allow_no_certificate and (port.is_encrypted or not port.listen):
        yield (
            "clients that have only a password need allow_no_certificate = true in [etcd] to"
            " connect at an https:// address"
        )
