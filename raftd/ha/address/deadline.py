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
"""The address is removed this many ticks before the lease expires. A tick is a fifteenth of the
lease's TTL, and at most one second. The agent acts at least one tick before the expiry, so a
working agent always acts first."""


def deadline(name: str) -> float:
    """Return when this host must remove the address NAME, in seconds of CLOCK_BOOTTIME.

    The deadline is infinite without an agent, and in maintenance mode. Raises OSError if it is
    unknown."""
    path = f"{DIRECTORY}/{name.replace('/', '-')}.deadline"
    try:
        file = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return math.inf
    try:
        line = _read_consistently(file)
    finally:
        os.close(file)
    # The agent ends the line with a newline only while the deadline applies.
    fields = line.split()
    if len(fields) != 4 or not line.endswith(b"\n"):
        return math.inf
    _lease, until_ms, ttl_ms, _stop_ms = fields
    if not until_ms.isdigit() or not ttl_ms.isdigit():
        return math.inf
    tick_ms = min(1000, int(ttl_ms) / 15)
    deadline_ms = int(until_ms) - LEAD_TICKS * tick_ms
    return deadline_ms / 1000


def _read_consistently(file: int) -> bytes:
    """Read the lease file until two consecutive reads agree, and return its content.

    The agent overwrites the file in place, so a single read can mix old and new digits."""
    previous = os.pread(file, 128, 0)
    while True:
        current = os.pread(file, 128, 0)
        if current == previous:
            return current
        previous = current
