"""Messages for the connection failures that have a specific remedy, and their detection.

Nodes send these messages to each other, and every release displays them unchanged. `is_unresolved`,
`loses_large` and `origin_in` recognize them by their wording, even if they come from another
release. The wording must therefore not change.
"""

from __future__ import annotations

import re

import trio

PACKET_BYTES = 1200
"""Bytes. A message up to this size fits the MTU of every link, since IPv6 requires 1280."""
_MIN_LOSSES = 2
_LOSS_WINDOW_S = 300.0
"""How long a loss counts. It exceeds the longest timeout for one message of the default size."""

_UNRESOLVED = "this host cannot resolve the name "
_NO_NAME_SERVER = "the name server has not answered for "
_LOSES_LARGE = "it answers small messages, but none of "
_ORIGIN = "; its last call came from another address, "


def unresolved(host: str, why: str | None = None) -> str:
    """Return the message for a failed lookup of `host`, or for a pending one if `why` is None."""
    return f"{_NO_NAME_SERVER}{host}" if why is None else f"{_UNRESOLVED}{host} ({why})"


def is_unresolved(trouble: str) -> bool:
    return _UNRESOLVED in trouble or _NO_NAME_SERVER in trouble


def with_origin(trouble: str, ip: str) -> str:
    return f"{trouble}{_ORIGIN}{ip}"


def origin_in(trouble: str) -> str | None:
    found = re.search(f"{_ORIGIN}([0-9a-f.:]+)$", trouble)
    return found[1] if found else None


def loses_large(trouble: str) -> bool:
    return _LOSES_LARGE in trouble


class LossDetector:
    """Detects that a peer responds to small requests but not to large ones, as with a wrong MTU.

    `trouble` is set if, repeatedly, a large request was lost and a later small one got a response.
    A response to a `bulk` request clears it, because entries are arriving again.
    """

    def __init__(self) -> None:
        self._size = 0
        """The size of the smallest large request that was lost since the last reset, or 0."""
        self._count = 0
        self._lost_at = 0.0
        self._has_answered = True
        """Whether any request got a response since the last loss."""

    def lost(self, size: int) -> None:
        if size <= PACKET_BYTES:
            return
        now = trio.current_time()
        if now - self._lost_at > _LOSS_WINDOW_S:
            self._size = self._count = 0
        self._size = min(size, self._size or size)
        self._lost_at, self._has_answered = now, False

    def answered(self, size: int, *, bulk: bool) -> None:
        if bulk or size >= self._size:
            self._size = self._count = 0
        elif not self._has_answered:
            self._count += 1
        self._has_answered = True

    @property
    def trouble(self) -> str | None:
        if self._count < _MIN_LOSSES or trio.current_time() - self._lost_at > _LOSS_WINDOW_S:
            return None
        return f"{_LOSES_LARGE}{self._size} bytes or more"
