"""Converts the exceptions of the client library into a Failure, which adds an exit status.

The messages come from raftd.client.refusals. The exception becomes the Failure's `__cause__`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from raftd import errors
from raftd.client.errors import NoAnswer, NoDaemon, ProtocolViolation, TimedOut
from raftd.client.refusals import LOCK_IN_USE, OUTCOME_HINT, Unsupported
from raftd.errors import CallFailed, Code
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure

_EXIT_CODES: dict[type[CallFailed], ExitCode] = {
    Unsupported: ExitCode.FAILED,
    errors.Invalid: ExitCode.USAGE,
    NoDaemon: ExitCode.NO_DAEMON,
    TimedOut: ExitCode.NO_QUORUM,
    errors.NoQuorum: ExitCode.NO_QUORUM,
    errors.Busy: ExitCode.NO_QUORUM,
    errors.Trimmed: ExitCode.NOT_FOUND,
    errors.LeaseLost: ExitCode.NOT_FOUND,
    errors.NoSuchEntry: ExitCode.NOT_FOUND,
    errors.NoSuchMember: ExitCode.NOT_FOUND,
    errors.NoSuchState: ExitCode.NOT_FOUND,
    errors.Refused: ExitCode.REFUSED,
    errors.NotPermitted: ExitCode.NOT_PERMITTED,
    errors.OutcomeUnknown: ExitCode.OUTCOME_UNKNOWN,
    CallFailed: ExitCode.FAILED,
}
"""The first type that matches applies, so a subclass must precede its base class."""

_ADVICE: dict[str, str] = {
    Code.TRIMMED: " (history limits or low disk space)",
    Code.NO_SUCH_MEMBER: ": run `raftctl members` to list members",
    LOCK_IN_USE: " with --force. `raftctl locks` shows the holder",
}
"""What the command line appends to a message, by error code."""


def failure_of(error: CallFailed, *, changes: bool = False) -> Failure:
    """Return the Failure for an exception of the client library.

    If the call `changes` state, and was sent but got no valid response, its outcome is unknown."""
    message = str(error) + _ADVICE.get(error.code, "")
    if isinstance(error, ProtocolViolation):
        message = f"invalid response from the daemon: {message}"
    if changes and isinstance(error, NoAnswer) and error.sent:
        return Failure(f"{message}; {OUTCOME_HINT}", ExitCode.OUTCOME_UNKNOWN)
    exit_codes = (code for kind, code in _EXIT_CODES.items() if isinstance(error, kind))
    return Failure(message, next(exit_codes))


@contextmanager
def as_failure(*, changes: bool = False) -> Iterator[None]:
    """Raise the Failure for any CallFailed in the block. See `failure_of`."""
    try:
        yield
    except CallFailed as error:
        raise failure_of(error, changes=changes) from error
