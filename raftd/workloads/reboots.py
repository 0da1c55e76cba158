"""`Turn`: the record of which host may reboot, stored as a JSON object in the key REBOOT.

A host takes the turn, reboots, and releases the turn when it is healthy again. It cannot renew a
lease in between, so the key has none. If the host does not come back, no other host reboots.

`raftctl restart` takes the same turn to restart only the node. That turn has a lease.
"""

from __future__ import annotations

import json
from typing import NamedTuple

import msgspec

from raftd.workloads import stored_json

MOST_MS = 30 * 60_000
"""A turn that lasts longer than this is overdue."""
NO_BOOT = ""
"""The `boot` of a turn in which only the node is restarted."""


class Turn(NamedTuple):
    """One host's turn. `boot` is the host's boot ID before its reboot. `drained` is true if an
    administrator has drained the host before or during the turn, in which case it stays drained."""

    node: str
    boot: str
    drained: bool
    since_ms: int
    """When the turn began, by the majority's time."""
    revision: int = 0
    services: tuple[str, ...] = ()
    """The host's own services that must be active again after the reboot."""
    failed: tuple[str, ...] = ()
    """Those of the services that were not working when the host last checked."""


class _StoredTurn(msgspec.Struct, frozen=True):
    node: str
    boot: str
    drained: bool
    since_ms: int | None = None
    """If it is missing, the time of the log entry applies."""
    services: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()


def encode(turn: Turn) -> bytes:
    record = turn._asdict()
    del record["revision"]
    return json.dumps({name: value for name, value in record.items() if value != ()}).encode()


def read(value: bytes, time_ms: int, revision: int) -> Turn:
    """Parse a turn from a change of its key. Raises ValueError if the value is invalid."""
    stored = stored_json.decode_strictly(_StoredTurn, value)
    since_ms = time_ms if stored.since_ms is None else stored.since_ms
    return Turn(
        stored.node, stored.boot, stored.drained, since_ms, revision, stored.services, stored.failed
    )


def describe_failed(turn: Turn) -> str:
    """Say which services keep the host from releasing the turn, and what to do on that host."""
    verb = "has" if len(turn.failed) == 1 else "have"
    return (
        f"{', '.join(turn.failed)} worked before the reboot, but {verb} not come back. The next"
        " host reboots after the repair. To continue without a repair, run"
        f" `raftctl reboot --continue` on {turn.node}"
    )


def is_overdue(turn: Turn, now_ms: int) -> bool:
    """Return whether the turn has lasted too long. `now_ms` is from clocks.agreed_ms."""
    return now_ms - turn.since_ms > MOST_MS
