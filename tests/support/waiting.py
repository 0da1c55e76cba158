"""`wait_until`: waits until a condition is true, instead of sleeping for a fixed time."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
PATIENCE_S = 60.0
"""Much longer than anything takes on a slow, busy machine, so that a timeout is a real failure."""
EXPIRY_PATIENCE_S = 400.0
"""For the expiry of a lease. Each stall and each election gives the lease its full TTL again."""
POLL_S = 0.02


class WaitTimeout(AssertionError):
    """A condition did not become true in time. After a stall, the test may be repeated once."""


def wait_until(condition: Callable[[], T | None], what: str, patience: float = PATIENCE_S) -> T:
    """Return the first true value of `condition()`. Raises WaitTimeout after `patience` seconds.

    Wait only for progress. Check acknowledged data with `assert`, so that its loss is never
    mistaken for a timeout."""
    deadline = time.monotonic() + patience
    while True:
        expired = time.monotonic() >= deadline  # so the last attempt begins after any stall
        value = condition()
        if value:
            return value
        if expired:
            raise WaitTimeout(f"waited {patience:.0f} s in vain until {what}")
        time.sleep(POLL_S)
