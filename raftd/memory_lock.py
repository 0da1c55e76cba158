"""`lock_memory`: keeps a process that has deadlines in RAM.

When memory is short, the kernel evicts the code of running programs, even without swap. A process
then waits for the disk at arbitrary instructions.
"""

from __future__ import annotations

import ctypes
import resource
from contextlib import suppress

_ALL_PAGES_ONCE_USED = 1 | 2 | 4  # mlockall(2): MCL_CURRENT, MCL_FUTURE, MCL_ONFAULT
_MLOCK_ONFAULT = 1
_MADV_POPULATE_READ = 22
_NOT_PERMITTED = (
    "cannot lock memory, so memory pressure can delay this process:"
    " locking needs LimitMEMLOCK=infinity or CAP_IPC_LOCK"
)


def lock_memory() -> str:
    """Lock all pages that this process uses now or later, and all code that it has loaded.

    If that is not permitted, lock as much code as the limit allows, and return a warning for the
    journal. Call this after the last import. It reads from the disk, but does not hold the GIL."""
    libc = ctypes.CDLL(None)
    limits = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    is_locked = False
    with suppress(OSError, ValueError):
        # Under a finite limit, later allocations would fail. With a limit of 0, the call succeeds
        # only if the process is exempt, which its capabilities do not show in a user namespace.
        if limits[0] != resource.RLIM_INFINITY:
            resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, limits[1]))
        is_locked = libc.mlockall(_ALL_PAGES_ONCE_USED) == 0
        resource.setrlimit(resource.RLIMIT_MEMLOCK, limits)
    for start, end in _code():
        area = ctypes.c_void_p(start), ctypes.c_size_t(end - start)
        if libc.mlock2(*area, _MLOCK_ONFAULT) == 0 and libc.madvise(*area, _MADV_POPULATE_READ):
            libc.mlock(*area)  # before Linux 5.14. This makes private copies of writable pages
    return "" if is_locked else _NOT_PERMITTED


def _code() -> list[tuple[int, int]]:
    """Return the address ranges of the program and its libraries, but not of mapped data files."""
    rows = []
    with suppress(OSError), open("/proc/self/maps", "rb") as file:  # noqa: PTH123
        rows = [line.split()[:5] for line in file]
    programs = {(device, inode) for _, mode, _, device, inode in rows if b"x" in mode}
    ranges = [
        span.partition(b"-")
        for span, mode, _, device, inode in rows
        if b"r" in mode and inode != b"0" and (device, inode) in programs
    ]
    return [(int(start, 16), int(end, 16)) for start, _, end in ranges]
