"""Python client for raftd's key-value store, with transactions, watches, leases and locks.

    >>> from raftd.client import Client
    >>> with Client() as client:
    ...     client.put("app/mode", "blue")
    Written(revision=15, existed=False)

`AsyncClient` offers the same methods for asyncio and trio, and requires anyio. Everything else uses
only the standard library. Names are imported on first use, so that raftctl, which needs only part
of this package, starts quickly.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raftd.client.aio import AsyncClient
    from raftd.client.discovery import SeveralDaemons
    from raftd.client.errors import NoDaemon, ProtocolViolation, SessionLost, TimedOut
    from raftd.client.leases import AsyncLease, AsyncSession
    from raftd.client.locks import AsyncLock
    from raftd.client.sync import Client, Lease, Lock, Session, Watch
    from raftd.client.values import (
        Change,
        Compare,
        Delete,
        Deleted,
        Event,
        Get,
        Item,
        Outcome,
        Put,
        Result,
        Txn,
        Written,
    )
    from raftd.client.watching import AsyncWatch
    from raftd.errors import (
        Busy,
        CallFailed,
        Invalid,
        LeaseLost,
        NoQuorum,
        NotPermitted,
        OutcomeUnknown,
        Refused,
        TooLarge,
        Trimmed,
    )

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncLock",
    "AsyncSession",
    "AsyncWatch",
    "Busy",
    "CallFailed",
    "Change",
    "Client",
    "Compare",
    "Delete",
    "Deleted",
    "Event",
    "Get",
    "Invalid",
    "Item",
    "Lease",
    "LeaseLost",
    "Lock",
    "NoDaemon",
    "NoQuorum",
    "NotPermitted",
    "Outcome",
    "OutcomeUnknown",
    "ProtocolViolation",
    "Put",
    "Refused",
    "Result",
    "Session",
    "SessionLost",
    "SeveralDaemons",
    "TimedOut",
    "TooLarge",
    "Trimmed",
    "Txn",
    "Watch",
    "Written",
]
_MODULES = (
    *("raftd.client.sync", "raftd.client.values", "raftd.client.errors", "raftd.client.discovery"),
    "raftd.errors",
)


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    modules = ("raftd.client.aio",) if name.startswith("Async") else _MODULES
    found = (getattr(import_module(module), name, None) for module in modules)
    return next(each for each in found if each is not None)


def __dir__() -> list[str]:
    return __all__
