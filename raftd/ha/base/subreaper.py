"""Makes this process the parent of all orphans below it (prctl(2), PR_SET_CHILD_SUBREAPER).

A daemon then remains a descendant, so it can be found and killed. A subreaper must reap these
orphans: a program that waits for the end of a daemon would otherwise keep seeing its zombie.
"""

from __future__ import annotations

import ctypes

_PR_SET_CHILD_SUBREAPER = 36


def set_subreaper(*, is_enabled: bool) -> None:
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(is_enabled))
