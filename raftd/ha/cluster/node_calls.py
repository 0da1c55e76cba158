"""Typed requests to the node, without I/O: each function builds a `Call` for `Session.do`.

raftd/varlink/interfaces/io.raftd.Node.varlink describes the methods and their replies.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import msgspec

from raftd.client.calls import Call, Parameters
from raftd.client.protocol import NODE, daemon_timeout_ms
from raftd.reports import ClusterStatus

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


class UntimedCall(Call[T]):
    """A call of a method that has no parameter `timeout_ms`."""

    def within(self, seconds: float | None) -> Parameters:
        return self.parameters


def reply_as(kind: type[T]) -> Callable[[Parameters], T]:
    """Return a function that converts a whole reply to `kind`."""
    return lambda reply: msgspec.convert(reply, kind)


def field_as(name: str, kind: type[T]) -> Callable[[Parameters], T]:
    """Return a function that converts one field of a reply to `kind`."""
    return lambda reply: msgspec.convert(reply[name], kind)


class Version(msgspec.Struct, frozen=True):
    """The release and the identity of a node."""

    version: str
    node: str
    cluster_id: str
    node_id: str


def status(peer_timeout_ms: int = PEER_TIMEOUT_MS) -> Call[ClusterStatus]:
    parameters = {"timeout_ms": peer_timeout_ms}
    return PollingCall(f"{NODE}.GetStatus", parameters, field_as("status", ClusterStatus))


def version() -> Call[Version]:
    return UntimedCall(f"{NODE}.GetVersion", {}, reply_as(Version))
