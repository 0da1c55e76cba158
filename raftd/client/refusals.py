"""`explain`: converts an error reply from the daemon into an exception.

The exception's message says what went wrong and what to do, for whoever reads the program's log.
raftctl prints the same messages.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from raftd import errors
from raftd.client import limits, protocol
from raftd.client.errors import CallError

OUTCOME_HINT = "the change may still take effect: check before retrying"
LOCK_IN_USE = "lock-in-use"
"""The error code with which the client itself refuses a deletion (raftd.client.lock_keys)."""


class Unsupported(errors.Refused):
    """The daemon does not have the method."""


def explain(error: CallError, method: str) -> errors.CallFailed:
    """Return the exception to raise for `error`, the daemon's reply to `method`."""
    interface, _, short_name = error.name.rpartition(".")
    make = _EXCEPTIONS.get(error.name)
    if make is None and interface.startswith("io.raftd."):
        make = _EXCEPTIONS.get(short_name)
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
    return Unsupported(f"the daemon does not support {reply['method']}: upgrade and restart it")


def _rejected_call(reply: _Fields) -> errors.CallFailed:
    message = limits.rejected_call(reply)
    if not reply.number("entry_bytes"):
        return errors.CallFailed(message)
    # The node has stopped reading the call, so the size is only what it had received.
    error = errors.TooLarge(reply.number("size"), reply.number("entry_bytes"))
    error.args = (message,)
    return error


def _indexes(reply: _Fields) -> tuple[int, int, int]:
    return reply.number("index"), reply.number("first_index"), reply.number("last_index")


_EXCEPTIONS: dict[str, Callable[[_Fields], errors.CallFailed]] = {
    "NoQuorum": lambda reply: errors.NoQuorum(
        f"no quorum: {reply['reason']}; run `raftctl status` to check the members"
    ),
    "OutcomeUnknown": lambda reply: errors.OutcomeUnknown(
        f"outcome unknown: {reply['reason']}; {OUTCOME_HINT}"
    ),
    "Busy": lambda reply: errors.Busy(
        f"busy: {reply['reason']}; nothing was changed: try again later"
    ),
    "TooLarge": lambda reply: errors.TooLarge(reply.number("size"), reply.number("limit")),
    "Trimmed": lambda reply: errors.Trimmed(reply.number("first")),
    "Invalid": lambda reply: errors.Invalid(str(reply["reason"])),
    "Refused": lambda reply: errors.Refused(f"refused: {reply['reason']}", code=reply.get("code")),
    "NotPermitted": lambda reply: errors.NotPermitted(f"not permitted: {reply['reason']}"),
    "Lost": lambda reply: errors.LeaseLost(reply.number("lease"), str(reply["reason"])),
    "NoSuchMember": lambda reply: errors.NoSuchMember(f'member "{reply["name"]}" does not exist'),
    "NoSuchEntry": lambda reply: errors.NoSuchEntry(*_indexes(reply)),
    "NoSuchState": lambda reply: errors.NoSuchState(*_indexes(reply)),
    protocol.PERMISSION_DENIED: lambda _: errors.NotPermitted(
        "not permitted: only root and the daemon's own user may do this; use sudo"
    ),
    protocol.INVALID_PARAMETER: lambda reply: errors.Invalid(
        limits.rejected_parameter(reply["parameter"], reply["method"])
    ),
    protocol.PROTOCOL_ERROR: _rejected_call,
    protocol.TOO_MANY_CONNECTIONS: lambda reply: errors.Busy(
        f"busy: the daemon has reached its limit of {reply['limit']} connections"
        " (limits.connections); nothing was changed: try again later"
    ),
    protocol.METHOD_NOT_FOUND: _unknown_method,
    protocol.METHOD_NOT_IMPLEMENTED: _unknown_method,
    protocol.INTERFACE_NOT_FOUND: _unknown_method,
}
"""By the full name of the error, or by its short name if any of raftd's interfaces can have it."""
