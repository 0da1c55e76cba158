"""The exceptions that calls to the cluster raise, and their error codes.

The message of an exception is for people. Programs, and the tables that translate an error for a
protocol, use its `code` and never its text.
"""

from __future__ import annotations

from enum import StrEnum

EXPIRED = "it has expired, because its node did not reach a majority in time"
"""The reason of LeaseLost for an overdue direct lease. It is stored, so it must never change."""
NODE_REPLACED = "the node was restored or set up again"
"""The reason of LeaseLost for a session of an earlier data directory. Clients compare it."""


class Code(StrEnum):
    """Error codes. Their names and meanings never change. docs/reference/api.md explains them."""

    FAILED = "failed"
    NO_QUORUM = "no-quorum"
    OUTCOME_UNKNOWN = "outcome-unknown"
    BUSY = "busy"
    TOO_LARGE = "too-large"
    INVALID = "invalid"
    TRIMMED = "trimmed"
    LEASE_LOST = "lease-lost"
    REFUSED = "refused"
    NOT_PERMITTED = "not-permitted"
    NO_SUCH_MEMBER = "no-such-member"
    NO_SUCH_ENTRY = "no-such-entry"
    NO_SUCH_STATE = "no-such-state"
    # Kinds of Refused:
    UNAVAILABLE = "unavailable"
    NOT_UPGRADED = "not-upgraded"
    FUTURE_REVISION = "future-revision"
    NO_SUCH_KEY = "no-such-key"
    NO_SUCH_LEASE = "no-such-lease"
    LEASE_CLOSED = "lease-closed"
    LEASE_EXISTS = "lease-exists"
    NOT_OWNER = "not-owner"
    TOO_MANY_KEYS = "too-many-keys"
    READS_TOO_MUCH = "reads-too-much"
    INTERNAL = "internal"


class CallFailed(Exception):
    """The base class of all call errors. The call had no effect, unless a subclass says so."""

    code: str = Code.FAILED

    def __init__(self, *args: object, code: str | None = None) -> None:
        """`code` overrides the code of the class with a more specific one."""
        super().__init__(*args)
        if code is not None:
            self.code = code

    def copy(self) -> CallFailed:
        """Return an equal error without a traceback."""
        other = Exception.__new__(type(self), *self.args)
        other.__dict__.update(self.__dict__)
        other.__cause__ = self.__cause__
        return other


class NoQuorum(CallFailed):
    """No leader or no quorum was available before the timeout. The call had no effect."""

    code = Code.NO_QUORUM


class OutcomeUnknown(CallFailed):
    """The command may have been applied, or may be applied later. The message explains why."""

    code = Code.OUTCOME_UNKNOWN


class Busy(CallFailed):
    """A queue is full. The call had no effect and can be retried after a short delay."""

    code = Code.BUSY


class TooLarge(CallFailed):
    """The command exceeds the maximum size of a log entry."""

    code = Code.TOO_LARGE

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(
            f"too large: {size} bytes exceeds the limit of {limit} (limits.entry_bytes)"
        )
        self.size = size
        self.limit = limit


class Invalid(CallFailed):
    """The command is invalid, regardless of the contents of the store."""

    code = Code.INVALID


class Trimmed(CallFailed):
    """The history before revision `first` was trimmed."""

    code = Code.TRIMMED

    def __init__(self, first: int) -> None:
        super().__init__(f"the history before revision {first} was trimmed")
        self.first = first


class LeaseLost(CallFailed):
    """The lease has expired, was revoked or was closed. Its holder must stop relying on it."""

    code = Code.LEASE_LOST

    def __init__(self, lease: int, reason: str) -> None:
        super().__init__(f"lease {lease} is lost: {reason}")
        self.lease = lease
        self.reason = reason


class Refused(CallFailed):
    """The call would be unsafe, or is impossible at the moment."""

    code = Code.REFUSED


class NoSpace(Refused):
    """A put would take disk space that is reserved for deleting keys. Its code is `refused`."""


class NotPermitted(CallFailed):
    """The caller does not have permission for this call."""

    code = Code.NOT_PERMITTED


class NoSuchMember(CallFailed):
    """No member has this name."""

    code = Code.NO_SUCH_MEMBER


class NoSuchEntry(CallFailed):
    """The log has no entry at this index, or no longer has it."""

    code = Code.NO_SUCH_ENTRY

    def __init__(self, index: int, first_index: int, last_index: int) -> None:
        content = f"has {first_index} to {last_index}" if first_index <= last_index else "is empty"
        super().__init__(f"no entry {index}: this node's log {content}")
        self.index = index
        self.first_index = first_index
        self.last_index = last_index


class NoSuchState(CallFailed):
    """This state cannot be rebuilt from the node's snapshot and log."""

    code = Code.NO_SUCH_STATE

    def __init__(self, index: int, first_index: int, last_index: int) -> None:
        super().__init__(
            f"the state after entry {index} is not available: this node has the states after"
            f" entries {first_index} to {last_index}"
        )
        self.index = index
        self.first_index = first_index
        self.last_index = last_index
