"""Reads the time at which this host must give up an address, as its agent reports it.

Another host can get the address when this host's lease expires. The agent normally stops the
address before then, but a frozen or killed agent cannot. The address's own process therefore
follows the agent's lease file, which raftd.ha.local.files describes.
"""

from __future__ import annotations

import math
import os

DIRECTORY = "/run/raftd-elect"
LEAD_TICKS = 0.5
"""The address is removed this many ticks before the lease expires. The agent acts at least one tick
before the expiry, so a working agent always acts first."""


def deadline(name: str) -> float:
    """Return the deadline in seconds of CLOCK_BOOTTIME. Raises OSError.

    It is infinite without an agent, with an agent of an earlier release, and in maintenance mode.
    """
    try:
        file = os.open(f"{DIRECTORY}/{name.replace('/', '-')}.deadline", os.O_RDONLY)
    except (FileNotFoundError, PermissionError):
        return math.inf
    try:
        line, before = os.pread(file, 128, 0), None
        while line != before:  # a read during a write can mix the old and the new digits
            line, before = os.pread(file, 128, 0), line
    finally:
        os.close(file)
    match line.split():
        case [_, until_ms, ttl_ms, _] if line.endswith(b"\n") and (until_ms + ttl_ms).isdigit():
            return (int(until_ms) - LEAD_TICKS * min(1000, int(ttl_ms) / 15)) / 1000
    return math.inf
