"""Limits for the clients of a listener, per connection and in total: `Limits` and `Memory`."""

from __future__ import annotations

from typing import Self

import msgspec

from raftd.errors import Invalid

DEFAULT_TIMEOUT_MS = 5000
STATUS_TIMEOUT_MS = 1000
MAX_TIMEOUT_MS = 60_000
MAX_MESSAGE_BYTES = 4 << 20
"""The maximum size of one call, unless the entry size limit requires more."""
MIN_QUOTA = 64 << 10
"""The bytes that a connection may still hold when memory is low."""


class OutOfRange(Invalid):
    """A number or size in a call is outside its permitted range."""

    def __init__(self, parameter: str, least: int, most: int) -> None:
        super().__init__(f"{parameter} must be between {least} and {most}")
        self.parameter = parameter


def within(parameter: str, value: int | None, least: int = 1, most: int = 2**63 - 1) -> None:
    """Raise OutOfRange unless `value` is None or between `least` and `most`, inclusive."""
    if value is not None and not least <= value <= most:
        raise OutOfRange(parameter, least, most)


def timeout_seconds(timeout_ms: int | None, default_ms: int) -> float:
    """Return the timeout in seconds, at most MAX_TIMEOUT_MS. Raises OutOfRange."""
    if timeout_ms is None:
        return default_ms / 1000
    if timeout_ms < 1:
        raise OutOfRange("timeout_ms", 1, MAX_TIMEOUT_MS)
    return min(timeout_ms, MAX_TIMEOUT_MS) / 1000


class Limits(msgspec.Struct, frozen=True):
    """The limits of one listener. Times are in seconds."""

    connections: int = 1024
    message_bytes: int = MAX_MESSAGE_BYTES
    """The maximum size of one call. A connection is not read while its pending calls and unsent
    replies add up to this size."""
    entry_bytes: int = 2 << 20
    """The maximum size of a command. The node enforces it, and a refused call only reports it."""
    in_flight: int = 1024
    """The maximum number of pending calls on one connection."""
    pipelined: int = 8192
    """The same for all connections together. Each may still have one pending call."""
    memory_bytes: int = 256 << 20
    """The maximum size of the calls and replies of all connections together."""
    message_timeout: float = 30.0
    """The maximum time from the first byte of a call to its last."""
    write_timeout: float = 30.0
    """The time after which a client that does not read its replies is disconnected."""
    stream_write_timeout: float = 600.0
    """The same for a client that follows the log, because a person may read it in a pager."""
    grace: float = 2.0
    """The time that pending calls get to complete when the daemon stops."""

    @classmethod
    def for_entries(cls, entry_bytes: int, connections: int) -> Self:
        """Return limits with which a command of `entry_bytes` fits into a call. One that is a
        little larger is still read, and answered with TooLarge."""
        message_bytes = max(MAX_MESSAGE_BYTES, 2 * entry_bytes + (64 << 10))
        return cls(connections=connections, message_bytes=message_bytes, entry_bytes=entry_bytes)


class OutOfMemory(Exception):
    """All connections together have reached their limit of memory."""


class Memory:
    """The bytes that all connections share. The last quarter is reserved for connections that hold
    at most `MIN_QUOTA`, so many large calls cannot block small ones."""

    def __init__(self, size: int) -> None:
        self.free = size
        self._reserve = size // 4
        self._shared: dict[int, int] = {}
        """How many connections hold the bytes with this id."""

    @property
    def is_short(self) -> bool:
        """Whether each connection is limited to one large call or answer at a time."""
        return self.free < 2 * self._reserve

    def take(self, size: int, held: int = 0) -> bool:
        """Take `size` bytes for a connection that holds `held` bytes. Returns False and takes
        nothing if there are too few. A negative size gives bytes back."""
        is_scarce = size > self.free - self._reserve
        if is_scarce and size > 0 and (size > self.free or held + size > MIN_QUOTA):
            return False
        self.free -= size
        return True

    def share(self, data: bytes) -> bool:
        """Like `take`, until `unshare`. The same object counts once, however many hold it."""
        holders = self._shared.get(id(data), 0)
        if not holders and not self.take(len(data)):
            return False
        self._shared[id(data)] = holders + 1
        return True

    def unshare(self, data: bytes) -> None:
        self._shared[id(data)] -= 1
        if not self._shared[id(data)]:
            del self._shared[id(data)]
            self.take(-len(data))
