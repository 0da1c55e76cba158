"""`Meter`: measures stalls of the machine with a thread that wakes up regularly."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from time import monotonic  # bound here, because some tests replace the attributes of `time`

import trio

TICK_S = 0.05
STALL_S = 0.5
"""A shorter delay is not a stall. This is half of the default election timeout."""


class Meter:
    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self.now = clock
        self._lock = threading.RLock()  # a signal handler may read the clock
        self._last_tick = clock()
        self._stalls: list[tuple[float, float]] = []
        """When each stall began and when it ended."""
        self._stalled_s = 0.0
        self._stopped = threading.Event()

    def start(self) -> None:
        self._last_tick = self.now()
        threading.Thread(target=self._run, name="stall meter", daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def stalls(self, since: float = 0.0) -> list[float]:
        """Return the length in seconds of each stall that ended after `since`."""
        self.tick()  # after a stall, the caller may run before the thread does
        return [end - begin for begin, end in self._stalls if end > since]

    def tick(self) -> float:
        """Note that the process runs. Returns the time of a clock that stops during stalls."""
        with self._lock:
            now = self.now()
            if now - self._last_tick >= TICK_S + STALL_S:
                self._stalls.append((self._last_tick, now))
                self._stalled_s += now - self._last_tick
            self._last_tick = now
            return now - self._stalled_s

    def _run(self) -> None:
        # Signals that tests send to their own process must reach the main thread.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        while not self._stopped.wait(TICK_S):
            self.tick()


class RunningClock(trio.abc.Clock):
    """Real time for trio, without the stalls. If both ends of a connection run in the test's own
    event loop, none of their timers notices a stall."""

    def __init__(self, meter: Meter) -> None:
        self._meter = meter

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self._meter.tick()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - self.current_time()


METER = Meter()
"""The meter of this process. It runs during the whole pytest session."""
