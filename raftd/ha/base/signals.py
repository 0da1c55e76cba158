"""`BlockedSignals`: blocks signals, and receives them with a timeout.

This calls the C library's sigtimedwait(2), because Python's wrapper is unsafe. If the process is
frozen until after the timeout, the wrapper returns uninitialized memory as a signal.
"""

from __future__ import annotations

import ctypes
import signal
from collections.abc import Collection

_SIGSET_BYTES = 128
_NS_PER_S = 10**9


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


class BlockedSignals:
    """Blocks signals in the calling thread, and in the threads that it starts later."""

    def __init__(self, numbers: Collection[int]) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
        libc = ctypes.CDLL(None)
        self._sigtimedwait = libc.sigtimedwait
        self._mask = (ctypes.c_uint64 * (_SIGSET_BYTES // 8))()
        for number in numbers:
            libc.sigaddset(self._mask, number)

    def receive(self, timeout_s: float) -> int | None:
        """Return the next signal, or None after the timeout or at the end of a freeze."""
        timeout_ns = max(0, round(timeout_s * _NS_PER_S))
        seconds, nanoseconds = divmod(timeout_ns, _NS_PER_S)
        timeout = _Timespec(seconds, nanoseconds)
        number: int = self._sigtimedwait(self._mask, None, ctypes.byref(timeout))
        return number if number > 0 else None
