"""Converts the errors of a call into an error message and an exit status."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from raftd import __version__
from raftd.client import errors, limits, protocol
from raftd.errors import Busy, CallFailed, Invalid, NoQuorum, NotPermitted, Refused
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import cut, readable

_LOOK = "the change may still take effect: check before retrying"


def of_no_answer(error: errors.NoAnswer, *, changes: bool) -> Failure:
    """Return the Failure for a call that got no valid response.

    If the call `changes` state and was already sent, its outcome is unknown."""
    message, code = str(error), ExitCode.FAILED
    match error:
        case errors.NotAdmitted():
            code = ExitCode.NOT_PERMITTED
        case errors.TimedOut():
            code = ExitCode.NO_QUORUM
        case errors.NoDaemon():
            code = ExitCode.NO_DAEMON
        case _:
            message = f"invalid response from the daemon: {error}"
    if changes and error.sent:
        return Failure(f"{message}; {_LOOK}", ExitCode.OUTCOME_UNKNOWN)
    return Failure(message, code)


def of_call_failed(error: CallFailed) -> Failure:
    """Return the Failure for an exception of the client library, keeping its message."""
    if isinstance(error, errors.NoAnswer):
        return of_no_answer(error, changes=False)
    codes = (code for kind, code in _CODES.items() if isinstance(error, kind))
    return Failure(str(error), next(codes, ExitCode.FAILED))


@contextmanager
def checked_reply() -> Iterator[None]:
    """Convert a reply that the client library cannot parse into a Failure."""
    try:
        yield
    except errors.ProtocolViolation as error:
        raise of_no_answer(error, changes=False) from None


def of_call_error(error: errors.CallError, method: str, *, changes: bool) -> Failure:
    """Return the Failure for an error response from the daemon.

    If the call `changes` nothing, an unknown outcome is reported as a missing quorum."""
    name = error.name if changes else error.name.replace(".OutcomeUnknown", ".NoQuorum")
    message, code = _MESSAGES.get(name, (_unexpected, ExitCode.FAILED))
    hint = "; run `raftctl status` to check the members" if error.name.endswith(".NoQuorum") else ""
    return Failure(f"{message(_Parameters(error, method))}{hint}", code)


class _Parameters:
    """The parameters of an error by name, with a question mark for those that are missing."""

    def __init__(self, error: errors.CallError, method: str) -> None:
        self.error = error
        self.method = method

    def __getitem__(self, name: str) -> Any:
        return self.error.parameters.get(name, "?")

    def bytes_of(self, name: str) -> str:
        """Return a base64 parameter as quoted, readable text, shortened if necessary."""
        from binascii import Error, a2b_base64  # noqa: PLC0415 - rarely needed

        try:
            data = a2b_base64(self[name], strict_mode=True)
        except (Error, TypeError, ValueError):
            return "?"
        return '"' + cut(readable(data), 60, "...") + '"'


def _no_such_entry(p: _Parameters) -> str:
    try:
        empty = p["last_index"] < p["first_index"]
    except TypeError:
        empty = False
    has = "is empty" if empty else f"has {p['first_index']} to {p['last_index']}"
    return f"no entry {p['index']}: this node's log {has}"


def _outcome_unknown(p: _Parameters) -> str:
    return f"outcome unknown: {p['reason']}; {_LOOK}"


def _unexpected(p: _Parameters) -> str:
    return f"unexpected error from the daemon: {p.error}"


def _not_known(p: _Parameters) -> str:
    return (
        f"the daemon does not support {p.method}: it may be older than this raftctl ({__version__})"
    )


def _no_such_state(p: _Parameters) -> str:
    return (
        f"the state after entry {p['index']} is not available: this node has the states after"
        f" entries {p['first_index']} to {p['last_index']}"
    )


_CODES: dict[type[CallFailed], ExitCode] = {
    NoQuorum: ExitCode.NO_QUORUM,
    Busy: ExitCode.NO_QUORUM,
    Refused: ExitCode.REFUSED,
    NotPermitted: ExitCode.NOT_PERMITTED,
    Invalid: ExitCode.USAGE,
}
_NODE, _KV = protocol.NODE, protocol.KV
_LEASES, _SNAPSHOTS = protocol.LEASES, protocol.SNAPSHOTS
_Entry = tuple[Callable[[_Parameters], str], ExitCode]
_COMMON: dict[str, _Entry] = {
    "NoQuorum": (lambda p: f"no quorum: {p['reason']}", ExitCode.NO_QUORUM),
    "OutcomeUnknown": (_outcome_unknown, ExitCode.OUTCOME_UNKNOWN),
    "Busy": (
        lambda p: f"busy: {p['reason']}; nothing was changed: try again later",
        ExitCode.NO_QUORUM,
    ),
    "Invalid": (lambda p: str(p["reason"]), ExitCode.USAGE),
    "Refused": (lambda p: f"refused: {p['reason']}", ExitCode.REFUSED),
    "NotPermitted": (lambda p: f"not permitted: {p['reason']}", ExitCode.NOT_PERMITTED),
}
"""Errors that several interfaces share."""
_MESSAGES: dict[str, _Entry] = {
    **{f"{_KV}.{name}": entry for name, entry in _COMMON.items()},
    **{f"{_LEASES}.{name}": entry for name, entry in _COMMON.items()},
    f"{_LEASES}.Lost": (
        lambda p: f"lease {p['lease']} was lost: {p['reason']}",
        ExitCode.NOT_FOUND,
    ),
    f"{_NODE}.NoQuorum": _COMMON["NoQuorum"],
    f"{_NODE}.OutcomeUnknown": _COMMON["OutcomeUnknown"],
    f"{_NODE}.Invalid": _COMMON["Invalid"],
    f"{_NODE}.Refused": _COMMON["Refused"],
    f"{_SNAPSHOTS}.Refused": _COMMON["Refused"],
    f"{_KV}.NotFound": (
        lambda p: f"key {p.bytes_of('key')} does not exist: run `raftctl kv range` to list keys",
        ExitCode.NOT_FOUND,
    ),
    f"{_KV}.CompareFailed": (
        lambda _: "compare failed: the key is not as expected",
        ExitCode.COMPARE_FAILED,
    ),
    f"{_KV}.Trimmed": (
        lambda p: (
            f"the history before revision {p['first']} has been trimmed"
            " (history limits or low disk space)"
        ),
        ExitCode.NOT_FOUND,
    ),
    f"{_KV}.TooLarge": (
        lambda p: (
            f"too large: {p['size']} bytes exceeds the limit of {p['limit']} (limits.entry_bytes)"
        ),
        ExitCode.FAILED,
    ),
    f"{_NODE}.NoSuchEntry": (_no_such_entry, ExitCode.NOT_FOUND),
    f"{_NODE}.NoSuchMember": (
        lambda p: f'member "{p["name"]}" does not exist: run `raftctl members` to list members',
        ExitCode.NOT_FOUND,
    ),
    f"{_SNAPSHOTS}.NoSuchState": (_no_such_state, ExitCode.NOT_FOUND),
    protocol.PROTOCOL_ERROR: (lambda p: limits.rejected_call(p.error.parameters), ExitCode.FAILED),
    protocol.TOO_MANY_CONNECTIONS: (
        lambda p: (
            f"busy: the daemon has reached its limit of {p['limit']} connections"
            " (limits.connections); try again later"
        ),
        ExitCode.NO_QUORUM,
    ),
    protocol.PERMISSION_DENIED: (
        lambda _: "not permitted: only root and the daemon's own user may do this; use sudo",
        ExitCode.NOT_PERMITTED,
    ),
    protocol.INVALID_PARAMETER: (
        lambda p: limits.rejected_parameter(p["parameter"], p.method),
        ExitCode.USAGE,
    ),
    protocol.METHOD_NOT_FOUND: (_not_known, ExitCode.FAILED),
    protocol.METHOD_NOT_IMPLEMENTED: (_not_known, ExitCode.FAILED),
    protocol.INTERFACE_NOT_FOUND: (_not_known, ExitCode.FAILED),
}
