"""`Recorder`: collects what the clients of a store did and saw, for the linearizability check."""

from __future__ import annotations

import threading
from typing import Literal

import msgspec

Kind = Literal["get", "put", "delete", "cas"]
Outcome = Literal["ok", "mismatch", "failed", "unknown"]


class Operation(msgspec.Struct, frozen=True):
    """One operation of one client. All times come from one machine's CLOCK_MONOTONIC."""

    process: int
    """The client. Each does one operation at a time."""
    call: int
    """The time in nanoseconds just before the request was sent."""
    returned: int
    """The time just after the response arrived, or the client gave up."""
    operation: Kind
    key: str
    value: str | None = None
    """What a put or cas writes. A cas with None deletes the key."""
    expected: str | None = None
    """The value that a cas requires, or None if the key must not exist."""
    outcome: Outcome = "ok"
    """After "mismatch" and "failed", the operation has had no effect. After "unknown", it takes
    effect once at any time after `call`, or never."""
    result: str | None = None
    """The value that a get or a mismatch has found, or None if there was none."""
    node: str = ""
    revision: int | None = None
    detail: str = ""
    """The error's message."""

    def __str__(self) -> str:
        what = {
            "get": f"get {self.key}",
            "put": f"put {self.key} = {self.value}",
            "delete": f"delete {self.key}",
            "cas": f"cas {self.key}: {_shown(self.expected)} to {_shown(self.value)}",
        }[self.operation]
        outcome: str = self.outcome
        if outcome == "mismatch":
            outcome = f"not done, found {_shown(self.result)}"
        elif self.operation == "get" and outcome == "ok":
            outcome = _shown(self.result)
        times = f"{self.call / 1e6:.3f} to {self.returned / 1e6:.3f} ms"
        where = f" at {self.node}" if self.node else ""
        detail = f" ({self.detail})" if self.detail else ""
        return f"process {self.process}{where}, {times}: {what} -> {outcome}{detail}"


def _shown(value: str | None) -> str:
    return "nothing" if value is None else value


class Recorder:
    """Collects operations from several threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._operations: list[Operation] = []

    def add(self, operation: Operation) -> None:
        with self._lock:
            self._operations.append(operation)

    def operations(self) -> list[Operation]:
        """Return all operations since the last `take`."""
        with self._lock:
            return list(self._operations)

    def take(self) -> list[Operation]:
        """Return the operations and forget them."""
        with self._lock:
            taken, self._operations = self._operations, []
            return taken
