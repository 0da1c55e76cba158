"""Reserves file descriptors for the node itself, in case connections use up all others.

Each connection needs one file descriptor (getrlimit(2)). Connections are bound by the soft limit.
`from_reserve` and `with_retries` may exceed it.
"""

from __future__ import annotations

import logging
import os
import resource
import threading
import time
from collections.abc import Callable
from errno import EMFILE, ENFILE
from typing import TypeVar

log = logging.getLogger("raftd.daemon")

RESERVE = 32
"""The minimum number of file descriptors between the soft and the hard limit."""
OUT_OF_FILES = (EMFILE, ENFILE)
"""The process or the whole system has too many open files. This is temporary."""
RETRY_INTERVAL = 0.1

T = TypeVar("T")


class _HigherLimit:
    """While this context is in use, all threads of the process may open RESERVE more files."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # never held while a file is opened
        self._users = 0
        self._soft = 0

    def __enter__(self) -> None:
        with self._lock:
            if self._users == 0:
                self._soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
                resource.setrlimit(resource.RLIMIT_NOFILE, (min(self._soft + RESERVE, hard), hard))
            self._users += 1

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._users -= 1
            if self._users == 0:
                hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
                resource.setrlimit(resource.RLIMIT_NOFILE, (self._soft, hard))


_higher_limit = _HigherLimit()


def limit(count: int) -> int:
    """Allow the process to open `count` files, or fewer if the hard limit would leave no reserve.
    Returns the new limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        count = min(count, max(hard - RESERVE, hard // 2))
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, hard))
    return count


def from_reserve(call: Callable[..., T], *args: object) -> T:
    """Return `call(*args)`, which opens a file. Use the reserve if no descriptor is free."""
    try:
        return call(*args)
    except OSError as error:
        if error.errno != EMFILE:
            raise
    with _higher_limit:
        return call(*args)


def with_retries(call: Callable[..., T], *args: object) -> T:
    """Like `from_reserve`, but wait while the reserve is used up, too. For worker threads only."""
    waiting = False
    while True:
        try:
            return from_reserve(call, *args)
        except OSError as error:
            if error.errno not in OUT_OF_FILES:
                raise
            if not waiting:
                log.warning("waiting for a free file descriptor: %s", error)
                waiting = True
        time.sleep(RETRY_INTERVAL)


def is_at(descriptor: int, path: os.PathLike[str]) -> bool:
    """Return whether `path` still leads to the open file, without opening it. Raises OSError."""
    try:
        return os.path.samestat(os.fstat(descriptor), os.stat(path))  # noqa: PTH116
    except FileNotFoundError:
        return False
