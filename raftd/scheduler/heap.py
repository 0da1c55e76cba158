"""`moved`: makes glibc return free memory to the kernel while a large response is built or sent.

glibc keeps memory that is freed in the middle of its heap, and does not always reuse it first. A
response that is converted piece by piece would then take as much memory as all its forms together.
"""

from __future__ import annotations

import ctypes

_TRIM_BYTES = 2 << 20
_bytes = 0


def moved(size: int) -> None:
    """Count `size` bytes as allocated or freed, and trim the heap every 2 MiB. Thread-safe."""
    global _bytes  # noqa: PLW0603 - a process has one heap
    _bytes += size
    if _bytes >= _TRIM_BYTES:
        _bytes = 0
        ctypes.CDLL(None).malloc_trim(0)
