"""`explain`: converts an error reply from the daemon into an exception.

The exception's message says what went wrong and what to do, for whoever reads the program's log.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from raftd import errors
from raftd.client import limits, protocol
from raftd.client.errors import CallError

OUTCOME_HINT = "the write may still take effect: read the key before you try again"


def explain(error: CallError, method: str) -> errors.CallFailed:
    """Return the exception to raise for `error`, the daemon's reply to `method`."""
    name = error.name.removeprefix(f"{protocol.KV}.").removeprefix(f"{protocol.LEASES}.")
    make = _EXCEPTIONS.get(name)
    if make is None:
        return errors.CallFailed(f"{method} failed: the daemon returned {error}")
    return make(_Fields(error.parameters, method))


class _Fields(dict[str, Any]):
    """The parameters of an error, with a question mark for those that are missing."""

    def __init__(self, parameters: Mapping[str, Any], method: str) -> None:
        super().__init__(parameters, method=method)

    def __missing__(self, name: str) -> str:
        return "?"

    def number(self, name: str) -> int:
        found = self[name]
        return found if isinstance(found, int) else 0


def _unknown_method(reply: _Fields) -> errors.CallFailed:
    return errors.Refused(f"the daemon does not support {reply['method']}: upgrade and restart it")


def _rejected_call(reply: _Fields) -> errors.CallFailed:
    message = limits.rejected_call(reply)
    if not reply.number("entry_bytes"):
        return errors.CallFailed(message)
    # The node has stopped reading the call, so the size is only what it had received.
    error = errors.TooLarge(reply.number("size"), reply.number("entry_bytes"))
    error.args = (message,)
    return error


_EXCEPTIONS: dict[str, Callable[[_Fields], errors.CallFailed]] = {
    "NoQuorum": lambda reply: errors.NoQuorum(
        f"no quorum: {reply['reason']}; run `raftctl status` to check the members"
    ),
    "OutcomeUnknown": lambda reply: errors.OutcomeUnknown(f"{reply['reason']}; {OUTCOME_HINT}"),
    "Busy": lambda reply: errors.Busy(
        f"busy: {reply['reason']}; nothing was changed: try again later"
    ),
    "TooLarge": lambda reply: errors.TooLarge(reply.number("size"), reply.number("limit")),
    "Trimmed": lambda reply: errors.Trimmed(reply.number("first")),
    "Invalid": lambda reply: errors.Invalid(str(reply["reason"])),
    "Refused": lambda reply: errors.Refused(f"refused: {reply['reason']}", code=reply.get("code")),
    "NotPermitted": lambda reply: errors.NotPermitted(f"not permitted: {reply['reason']}"),
    "Lost": lambda reply: errors.LeaseLost(reply.number("lease"), str(reply["reason"])),
    protocol.INVALID_PARAMETER: lambda reply: errors.Invalid(
        limits.rejected_parameter(reply["parameter"], reply["method"])
    ),
    protocol.PROTOCOL_ERROR: _rejected_call,
    protocol.TOO_MANY_CONNECTIONS: lambda reply: errors.Busy(
        f"busy: the daemon has reached its limit of {reply['limit']} connections"
        " (limits.connections); nothing was changed: try again later"
    ),
    protocol.METHOD_NOT_FOUND: _unknown_method,
    protocol.INTERFACE_NOT_FOUND: _unknown_method,
}
