"""`Call`: a typed request, without I/O.

`Call.answer` and `Call.refused` convert the daemon's reply into a value, or raise CallFailed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from raftd.client.errors import CallError, ProtocolViolation
from raftd.client.protocol import KV, daemon_timeout_ms
from raftd.client.refusals import explain

T = TypeVar("T")
Parameters = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Call(Generic[T]):
    """A Varlink request, and the function `read` that parses its reply.

    `changes` is true if the call can modify the store, so it must not be sent twice.
    `adds_timeout` is false if the method has no `timeout_ms`, or if `parameters` already sets it.
    """

    method: str
    parameters: Parameters
    read: Callable[[Parameters], T]
    changes: bool = False
    adds_timeout: bool = True

    def within(self, seconds: float | None) -> Parameters:
        """Return the parameters with `timeout_ms` added, for a client that waits `seconds`."""
        if seconds is None or not self.adds_timeout:
            return self.parameters
        return self.parameters | {"timeout_ms": daemon_timeout_ms(seconds)}

    def answer(self, parameters: Parameters) -> T:
        """Parse a reply. Raises ProtocolViolation if it does not match the interface."""
        try:
            return self.read(parameters)
        except (AttributeError, LookupError, RecursionError, TypeError, ValueError) as error:
            violation = ProtocolViolation(f"malformed reply to {self.method}: {error}")
            violation.sent = True
            raise violation from None

    def refused(self, error: CallError) -> T:
        """Raise the exception for an error reply. NotFound is not a failure, and returns None."""
        if error.name == f"{KV}.NotFound":
            return self.answer({"item": None})
        raise explain(error, self.method) from None
