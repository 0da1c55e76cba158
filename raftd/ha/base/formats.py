"""Formats sizes, durations, times, ranges and users for display."""

from __future__ import annotations

import pwd
import time
from functools import cache

from raftd.quantities import duration, size

__all__ = ["duration", "moment", "size", "span", "who"]

_YEAR_9999_MS = 253_370_764_800_000


def span(first: int, last: int) -> str:
    """Format a range of log indexes, or return "empty" if it ends before it starts."""
    return f"{first}-{last}" if first <= last else "empty"


def moment(unix_ms: int, *, precise: bool = False) -> str:
    """Format a time as local ISO 8601 with its UTC offset, and with milliseconds if `precise`."""
    if not 0 <= unix_ms < _YEAR_9999_MS:
        return f"{unix_ms} ms"
    local = time.localtime(unix_ms // 1000)
    text = time.strftime("%Y-%m-%dT%H:%M:%S", local)
    if precise:
        text += f".{unix_ms % 1000:03d}"
    offset = time.strftime("%z", local)
    return text + ("Z" if offset == "+0000" else f"{offset[:3]}:{offset[3:]}")


REMOTE_UID = 2**32 - 1
"""The uid recorded for all remote clients. No local user has it."""


def who(uid: int | None, node: str | None, client: str | None = None, sudo_user: str = "") -> str:
    """Format a caller and its node as "alice@node1". Use the uid if it has no name on this host."""
    user = "" if uid is None or uid < 0 else _user(uid)  # -1: the writer is unknown
    if uid == REMOTE_UID:
        user = f"client:{client}" if client else "client"
    if not node:
        return user or "-"
    return f"{user}@{node} (sudo from {sudo_user})" if sudo_user else f"{user}@{node}"


@cache  # A listing repeats its users, and each lookup reads /etc/passwd or asks a server.
def _user(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except (KeyError, OverflowError):
        return str(uid)
