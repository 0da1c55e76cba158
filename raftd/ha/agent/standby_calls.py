"""Typed requests that other members carry out for a holder whose own node cannot write.

raftd/varlink/interfaces/io.raftd.Leases.varlink describes the methods and their replies.
"""

from __future__ import annotations

import msgspec

from raftd.client.calls import Call, Parameters
from raftd.client.protocol import LEASES
from raftd.ha.cluster.node_calls import field_as


def find_standby(unit: str, lease: int, *, allow_drained: bool) -> Call[str | None]:
    parameters = {"unit": unit, "lease": lease, "allow_drained": allow_drained}
    return Call(f"{LEASES}.FindStandby", parameters, _node)


def hand_over(unit: str, lease: int, reason: str) -> Call[str]:
    parameters = {"unit": unit, "lease": lease, "reason": reason}
    return Call(f"{LEASES}.HandOver", parameters, field_as("result", str))


def _node(reply: Parameters) -> str | None:
    node: str | None = msgspec.convert(reply["node"], str | None)
    return node
