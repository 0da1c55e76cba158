"""`explain`: converts an error reply from the daemon into an exception.

The exception's message says what went wrong and what to do, for whoever reads the program's log.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from raftd import errors
from raftd.client import protocol
from raftd.client.errors import CallError

LOOK = "the write may still take effect: read the key before you try again"


def explain(error: CallError, method: str) -> errors.CallFailed:
    """Return the exception to raise for `error`, the daemon's reply to `method`."""
    name = error.name.removeprefix(f"{protocol.KV}.").removeprefix(f"{protocol.LEASES}.")
    make = _EXCEPTIONS.get(name)
    if make is None:
        return errors.CallFailed(f"{method} failed: the daemon returned {error}")
    return make(_Words(error.parameters, method))


class _Words(dict[str, Any]):
    """The parameters of an error, with a question mark for those that are missing."""

    def __init__(self, parameters: Mapping[str, Any], method: str) -> None:
        super().__init__(parameters, method=method)

    def __missing__(self, name: str) -> str:
        return "?"

    def number(self, name: str) -> int:
        found = self[name]
        return found if isinstance(found, int) else 0


def _unknown_method(words: _Words) -> errors.CallFailed:
    return errors.Refused(f"the daemon does not support {words['method']}: upgrade and restart it")


_EXCEPTIONS: dict[str, Callable[[_Words], errors.CallFailed]] = {
    "NoQuorum": lambda words: errors.NoQuorum(
        f"no quorum: {words['reason']}; run `raftctl status` to check the members"
    ),
    "OutcomeUnknown": lambda words: errors.OutcomeUnknown(f"{words['reason']}; {LOOK}"),
    "Busy": lambda words: errors.Busy(
        f"busy: {words['reason']}; nothing was changed: try again later"
    ),
    "TooLarge": lambda words: errors.TooLarge(words.number("size"), words.number("limit")),
    "Trimmed": lambda words: errors.Trimmed(words.number("first")),
    "Invalid": lambda words: errors.Invalid(str(words["reason"])),
    "Refused": lambda words: errors.Refused(f"refused: {words['reason']}", code=words.get("code")),
    "NotPermitted": lambda words: errors.NotPermitted(f"not permitted: {words['reason']}"),
    "Lost": lambda words: errors.LeaseLost(words.number("lease"), str(words["reason"])),
    protocol.INVALID_PARAMETER: lambda words: errors.Invalid(
        f"the daemon rejected the parameter {words['parameter']} of {words['method']}"
    ),
    protocol.TOO_MANY_CONNECTIONS: lambda words: errors.Busy(
        f"busy: the daemon has reached its limit of {words['limit']} connections"
        " (limits.connections); nothing was changed: try again later"
    ),
    protocol.METHOD_NOT_FOUND: _unknown_method,
    protocol.INTERFACE_NOT_FOUND: _unknown_method,
}
