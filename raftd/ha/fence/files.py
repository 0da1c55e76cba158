"""The files through which agents (`FenceFiles`) and the watchdog daemon (`WatchdogFiles`) interact.

/run/raftd-elect/NAME.fence     `until` of a fenced set, in ms. The file exists from before the set
                                starts until it has completely stopped or enters maintenance mode.
/run/raftd-elect/keeper         "ready" or "stopping". Valid only while the daemon has it locked.
/etc/raftd/elected/NAME.reset   The wall-clock time in ms at which the daemon found that this set
                                had not stopped in time. It is removed if no reset follows.
"""

# ruff: noqa: PTH110, PTH123, PTH208 - the watchdog daemon must not load pathlib

from __future__ import annotations

import math
import os
import time
from collections.abc import Collection
from contextlib import suppress

from raftd.ha.base.plain_files import numbers_in, overwrite, remove

READY, STOPPING = b"ready", b"stopping"
_RUN, _SAVED = "/run/raftd-elect", "/etc/raftd/elected"


class FenceFiles:
    """The files as the agent of the unit `name` uses them. `top` prefixes all paths."""

    def __init__(self, name: str, top: str) -> None:
        self._name = name
        self._top = top
        self._run = f"{top}{_RUN}"
        self._saved = f"{top}{_SAVED}"

    def is_fenced(self) -> bool:
        return os.path.exists(f"{self._run}/{self._name}.fence")

    def save_fence(self, until: float | None) -> None:
        """Publish the set's deadline, or end its fencing if `until` is None. Raises OSError."""
        if until is None:
            remove(f"{self._run}/{self._name}.fence")
        else:
            overwrite(f"{self._run}/{self._name}.fence", b"%20d" % (until * 1000))

    def has_watchdog_daemon(self) -> bool:
        return self._daemon_state() == READY

    def watchdog_daemon_is_stopping(self) -> bool:
        return self._daemon_state() == STOPPING

    def _daemon_state(self) -> bytes:
        with suppress(OSError), open(f"{self._run}/keeper", "rb", 0) as file:
            try:
                os.lockf(file.fileno(), os.F_TEST, 0)
            except (BlockingIOError, PermissionError):
                return file.read()
        return b""

    def reset_ms(self) -> int:
        """Return when this set caused a watchdog reset, or 0.

        Call this before the agent's first write to /run, after which it always returns 0."""
        is_first_since_boot = not os.path.exists(f"{self._run}/{self._name}")
        noted = numbers_in(f"{self._saved}/{self._name}.reset") if is_first_since_boot else []
        return next(iter(noted), 0)

    def clear_reset(self) -> None:
        if not self.is_fenced():  # otherwise the file may record a new, imminent reset
            with suppress(OSError):
                remove(f"{self._saved}/{self._name}.reset")


class WatchdogFiles:
    """The files as the watchdog daemon uses them.

    Raises BlockingIOError or PermissionError if another watchdog daemon is running."""

    def __init__(self, top: str = "") -> None:
        self._run = f"{top}{_RUN}"
        self._saved = f"{top}{_SAVED}"
        self._own = os.open(f"{self._run}/keeper", os.O_RDWR | os.O_CREAT, 0o600)
        os.lockf(self._own, os.F_TLOCK, 0)
        self.publish_state(b"")

    def publish_state(self, word: bytes) -> None:
        os.ftruncate(self._own, os.pwrite(self._own, word, 0))

    def deadlines(self) -> dict[str, float]:
        """Return `until` for each fenced set.

        Raises OSError or ValueError, because an unreadable deadline must not be treated as safe."""
        found = {}
        for entry in os.listdir(self._run):
            if entry.endswith(".fence"):
                with suppress(FileNotFoundError), open(f"{self._run}/{entry}", "rb", 0) as file:
                    # A read during a write may mix digits, so the earlier of two reads counts. An
                    # empty file has just been created, and has no deadline yet.
                    texts = [os.pread(file.fileno(), 20, 0) for _ in range(2)]
                    times = [int(text) / 1000 for text in texts if text]
                    found[entry.removesuffix(".fence")] = min(times, default=math.inf)
        return found

    def record_reset(self, late: Collection[str], saved: Collection[str]) -> None:
        """Record that a reset is imminent because of the `late` sets, and clear the `saved` sets.

        This blocks until the change is on disk. Raises OSError."""
        for name in saved:
            remove(f"{self._saved}/{name}.reset")
        for name in late:
            overwrite(f"{self._saved}/{name}.reset", b"%d\n" % (time.time() * 1000))
        for path in (*(f"{self._saved}/{name}.reset" for name in late), self._saved):
            file = os.open(path, os.O_RDONLY)
            try:
                os.fsync(file)
            finally:
                os.close(file)
