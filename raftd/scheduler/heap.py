"""`moved`: has glibc give free memory back while a large answer is made or sent.

glibc keeps what is freed in the middle of its heap, and does not always use that first. An answer
that is converted piece by piece would then take as much memory as all its forms together.
"""

from __future__ import annotations

import ctypes

_TRIM_BYTES = 2 << 20
_bytes = 0


def moved(size: int) -> None:
    """So many bytes of it have come or gone. Any thread may call this."""
    global _bytes  # noqa: PLW0603 - a process has one heap
    _bytes += size
    if _bytes >= _TRIM_BYTES:
        _bytes = 0
        getattr(ctypes.CDLL(None), "malloc_trim", bool)(0)
