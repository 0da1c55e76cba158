"""Typed requests about leases and locks, without I/O: each function builds a `Call`.

raftd/varlink/interfaces/io.raftd.Leases.varlink describes the methods and the fields of replies.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from raftd.client.calls import Call, Parameters, wire
from raftd.client.protocol import LEASES
from raftd.client.values import Text
from raftd.workloads.keys import UNITS
from raftd.workloads.services import Candidate, queues


class Lease(msgspec.Struct, frozen=True):
    """A lease. If it is `direct`, a majority of the voters renews it, instead of the leader."""

    id: int
    granted: int
    ttl_ms: int
    age_ms: int
    node: str
    uid: int
    closed: str | None = None
    client: str | None = None
    direct: bool | None = None


class Claim(msgspec.Struct, frozen=True):
    """A session that holds a lock, or waits for it behind `before` other sessions."""

    lock: bytes
    lease: int
    token: int
    before: int
    since_ms: int
    node: str
    uid: int
    process: bytes
    closed: str | None = None
    client: str | None = None


def leases(*, stale: bool = False) -> Call[dict[int, Lease]]:
    """Build the call for all leases, by their IDs."""
    return Call(f"{LEASES}.List", {"stale": stale}, _leases)


def close(lease: int, reason: str) -> Call[bool]:
    """Build the call that rejects all further renewals. Its result is whether the lease existed."""
    parameters = {"lease": lease, "reason": reason}
    return Call(f"{LEASES}.Close", parameters, lambda reply: reply["existed"] is True, changes=True)


def confirm_locks(lease: int, units: Sequence[str], token: int) -> Call[float]:
    """Build the call that proves that a lease still has the locks of these units after an outage.
    `token` is that of the first lock. The result is the lease's new deadline."""
    parameters = {"lease": lease, "units": list(units), "token": token}
    return Call(f"{LEASES}.ConfirmLocks", parameters, lambda reply: reply["until_ms"] / 1000)


def claims(lock: Text | None = None, *, stale: bool = False) -> Call[list[Claim]]:
    """Build the call for the holders and waiters of one lock, or of all locks, oldest first."""
    parameters: Parameters = {"stale": stale}
    if lock is not None:
        parameters["lock"] = wire(lock)
    return Call(f"{LEASES}.Locks", parameters, _claims)


def candidates(unit: str | None = None, *, stale: bool = False) -> Call[dict[str, list[Candidate]]]:
    """Build the call for the candidates of one unit or of all units, starting with each holder."""
    call = claims(None if unit is None else UNITS + unit, stale=stale)
    return Call(call.method, call.parameters, lambda reply: queues(_claims(reply)))


def _leases(reply: Parameters) -> dict[int, Lease]:
    return {lease.id: lease for lease in msgspec.convert(reply["leases"], list[Lease])}


def _claims(reply: Parameters) -> list[Claim]:
    return msgspec.convert(reply["claims"], list[Claim])
