"""`Hold` and `Move`: what the store has about an elected unit besides its lock, as JSON objects."""

from __future__ import annotations

import json
from typing import NamedTuple, TypeVar

HOLDS = "raftd/holds/"
SERVICES = "raftd/services/"
ASKED, TAKEN, SAVED, RESUMING = "asked", "taken", "saved", "resuming"


class Hold(NamedTuple):
    """The value of HOLDS + unit. The key belongs to `lease`. holds.py explains the steps."""

    node: str = ""
    step: str = ""
    lease: int = 0
    since_ms: int = 0


class Move(NamedTuple):
    """The value of SERVICES + unit: the set has left the node `before` for `reason`, and `node` has
    started it. `node` is empty until one has. The key has no lease, so it also shows that a unit is
    elected when no agent is left. The last agent deletes it if it is no longer enabled."""

    node: str = ""
    before: str = ""
    reason: str = ""
    time_ms: int = 0


R = TypeVar("R", Hold, Move)


def encode(record: Hold | Move) -> str:
    return json.dumps(record._asdict())


def decode(empty: R, value: str | bytes) -> R:
    """Fields that are missing or make no sense stay as they are in `empty`."""
    try:
        found = dict(json.loads(value))
    except (ValueError, TypeError, RecursionError):
        return empty
    fields = [key for key, usual in empty._asdict().items() if type(found.get(key)) is type(usual)]
    return empty._replace(**{key: found[key] for key in fields})
