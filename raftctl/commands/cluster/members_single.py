"""`advice` explains how to add a member to a single node that has no address."""

from __future__ import annotations

import re
import shlex
import socket

from raftd.ha.base.failure import Failure
from raftd.ha.cluster import node_calls
from raftd.ha.cluster.connection import NodeConnection

_NAME = r"[A-Za-z0-9_][A-Za-z0-9._-]{0,62}"
_ADDRESS = r"(?:(?:tls\+)?tcp://)?(?:(?:([\w.-]+)|\[(.+)\])(?::\d{1,5})?|((?:\w*:){2,}\w*))"
"""The groups are a name or IPv4 address, an IPv6 address in brackets, and one without them."""


def advice(connection: NodeConnection, name: str, address: str, *, voter: bool) -> str | None:
    """Return an error message with the `raftd init` command to run.

    Return None if the node's own error is more useful: on other nodes, and for invalid input."""
    parts = re.fullmatch(_ADDRESS, address)
    if parts is None or not re.fullmatch(_NAME, name):
        return None
    try:
        members = connection.do(node_calls.status()).members
    except Failure:
        return None
    if len(members) != 1 or members[0].address:
        return None
    own = members[0].name
    if name == own:
        return f"{own} is the name of this node; choose another name for the new member"
    new = f"{name}={address}"
    here = _own_address(next(filter(None, parts.groups())))
    command = ["raftd", "init", "--tokens", f"{own}={here}", *([new] if voter else [])]
    then = "append NAME=ADDRESS for each further host"
    if not voter:
        learner = ["raftctl", "members", "add", "--learner", name, address.rpartition("://")[2]]
        then = f"then run `{shlex.join(learner)}`"
    return (
        f"{own} is a single node without an address. To grow it into a cluster that keeps its data,"
        f" run `{shlex.join(command)}`; {then}"
    )


def _own_address(other: str) -> str:
    """Return this host's IP address on the route to the host `other`, or else this host's name."""
    try:
        found = socket.getaddrinfo(other, 7001, type=socket.SOCK_DGRAM)
    except (OSError, UnicodeError):
        found = []
    for family, kind, _, _, target in found:
        try:
            with socket.socket(family, kind) as probe:
                probe.connect(target)  # this selects a route, and sends nothing
                return str(probe.getsockname()[0])
        except OSError:
            continue
    return socket.gethostname()
