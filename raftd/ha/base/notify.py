"""A minimal sd_notify(3) client for programs that must start quickly."""

from __future__ import annotations

import _socket as socket
import os
from contextlib import closing


def notify(message: str, timeout_s: float | None = None) -> None:
    """Send a notification to the service manager, if there is one. Raises OSError."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with closing(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) as connection:
            path = f"\0{address[1:]}" if address[0] == "@" else address
            connection.settimeout(timeout_s)
            connection.sendto(message.encode(), path)
