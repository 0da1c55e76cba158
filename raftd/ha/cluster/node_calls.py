"""Typed requests to the node, without I/O: each function builds a `Call` for `NodeConnection.do`.

raftd/varlink/interfaces/io.raftd.Node.varlink describes the methods and their replies.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import msgspec

from raftd.client.call import Call, Parameters
from raftd.client.protocol import NODE, SNAPSHOTS, daemon_timeout_ms
from raftd.reports import ClusterStatus, MemberEvents, Metric, SnapshotInfo

T = TypeVar("T")

PEER_TIMEOUT_MS = 1000
"""How long the node waits for the other members. A member that takes longer counts as down."""


class PollingCall(Call[T]):
    """A call for which the node asks the other members, and waits at most its `timeout_ms`."""

    def within(self, seconds: float | None) -> Parameters:
        if seconds is None:
            return self.parameters
        timeout_ms = min(self.parameters["timeout_ms"], daemon_timeout_ms(seconds))
        return self.parameters | {"timeout_ms": timeout_ms}


def reply_as(kind: type[T]) -> Callable[[Parameters], T]:
    """Return a function that converts a whole reply to `kind`."""
    return lambda reply: msgspec.convert(reply, kind)


def field_as(name: str, kind: type[T]) -> Callable[[Parameters], T]:
    """Return a function that converts one field of a reply to `kind`."""
    return lambda reply: msgspec.convert(reply[name], kind)


def status(peer_timeout_ms: int = PEER_TIMEOUT_MS) -> Call[ClusterStatus]:
    parameters = {"timeout_ms": peer_timeout_ms}
    return PollingCall(f"{NODE}.GetStatus", parameters, field_as("status", ClusterStatus))


class Measurement(msgspec.Struct, frozen=True):
    """The metrics of a node, and the status from which some of them are derived."""

    metrics: tuple[Metric, ...]
    status: ClusterStatus


def metrics() -> Call[Measurement]:
    return PollingCall(f"{NODE}.GetMetrics", {"timeout_ms": PEER_TIMEOUT_MS}, reply_as(Measurement))


def events(peer_timeout_ms: int) -> Call[tuple[MemberEvents, ...]]:
    read = field_as("records", tuple[MemberEvents, ...])
    return PollingCall(f"{NODE}.GetEvents", {"timeout_ms": peer_timeout_ms}, read)


class Version(msgspec.Struct, frozen=True):
    """The release and the identity of a node."""

    version: str
    node: str
    cluster_id: str
    node_id: str


def version() -> Call[Version]:
    return Call(f"{NODE}.GetVersion", {}, reply_as(Version), adds_timeout=False)


def transfer_leadership(name: str | None) -> Call[str]:
    """Build the call that returns the new leader. Without `name`, the leader chooses."""
    return Call(f"{NODE}.TransferLeadership", _named(name), field_as("leader", str), changes=True)


def drain(name: str | None, *, force: bool) -> Call[str]:
    """Build the call that drains a member, by default the local one, and returns its name."""
    parameters = _named(name)
    if force:
        parameters["force"] = True
    return Call(f"{NODE}.Drain", parameters, field_as("name", str), changes=True)


def undrain(name: str | None) -> Call[str]:
    """Build the call that undrains a member, by default the local one, and returns its name."""
    return Call(f"{NODE}.Undrain", _named(name), field_as("name", str), changes=True)


def _named(name: str | None) -> Parameters:
    return {} if name is None else {"name": name}


def reload() -> Call[None]:
    return Call(f"{NODE}.Reload", {}, lambda _: None, changes=True, adds_timeout=False)


class Reseeded(msgspec.Struct, frozen=True, omit_defaults=True):
    """The snapshot with which a node has replaced its state."""

    snapshot: SnapshotInfo
    saved_in: str | None = None
    """The path of the backup of its previous state. A node of 0.7.0 saves none."""


def reseed() -> Call[Reseeded]:
    return Call(f"{SNAPSHOTS}.Reseed", {}, reply_as(Reseeded), changes=True, adds_timeout=False)


class Client(msgspec.Struct, frozen=True):
    """A client of the etcd port. `read` and `write` are key prefixes."""

    name: str
    fingerprints: tuple[str, ...]
    all: bool
    read: tuple[bytes, ...]
    write: tuple[bytes, ...]
    password: bool
    """Whether the client has a password."""
    common_name: bool
    """Whether a certificate with the client's name from the port's CA is accepted."""


def clients(*, stale: bool) -> Call[tuple[Client, ...]]:
    return Call(f"{NODE}.ListClients", {"stale": stale}, field_as("clients", tuple[Client, ...]))


class WantedClient(msgspec.Struct, frozen=True, omit_defaults=True):
    """A client to add or update. It keeps the credentials that are None."""

    name: str
    all: bool
    read: tuple[bytes, ...]
    write: tuple[bytes, ...]
    certificates: str | None = None
    password: str | None = None
    """An empty string removes the password."""
    common_name: bool = False
    if_changed: bool = False
    """Whether the client keeps its tokens if the password is the current one."""


class AddedClient(msgspec.Struct, frozen=True):
    client: Client
    existed: bool
    changed: bool
    warnings: tuple[str, ...]


def add_client(wanted: WantedClient) -> Call[AddedClient]:
    parameters = msgspec.to_builtins(wanted)
    return Call(f"{NODE}.AddClient", parameters, reply_as(AddedClient), changes=True)


class RemovedClient(msgspec.Struct, frozen=True):
    existed: bool
    warnings: tuple[str, ...]


def remove_client(name: str) -> Call[RemovedClient]:
    return Call(f"{NODE}.RemoveClient", {"name": name}, reply_as(RemovedClient), changes=True)


class Authority(msgspec.Struct, frozen=True):
    """The CA that signs the certificate of a member's etcd port."""

    member: str
    certificate: str | None = None
    """In PEM, or None if the member does not issue its own certificate."""


def authorities() -> Call[tuple[Authority, ...]]:
    return Call(f"{NODE}.ListAuthorities", {}, field_as("authorities", tuple[Authority, ...]))
