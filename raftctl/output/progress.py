"""`Bar` shows the progress of a command that reads many bytes."""

from __future__ import annotations

import sys
import time

from raftd.ha.base import formats

_WIDTH = 30


class Bar:
    """A progress bar on standard error, if that is a terminal. `whole` is the size in bytes."""

    def __init__(self, whole: int) -> None:
        self._whole = max(1, whole)
        self._begun = self._shown = time.monotonic()
        self._on = sys.stderr is not None and sys.stderr.isatty()

    def show(self, done: int) -> None:
        now = time.monotonic()
        ended = done >= self._whole
        if not self._on or (now - self._shown < 0.1 and not ended):
            return
        self._shown = now
        filled = "#" * min(_WIDTH, done * _WIDTH // self._whole)
        rate = done / max(now - self._begun, 0.001)
        left = formats.duration(int((self._whole - done) / max(rate, 1) * 1000))
        text = f"[{filled:{_WIDTH}}] {formats.size(done)}, {formats.size(int(rate))}/s, {left} left"
        print(f"\r{text:79}", end="\r\x1b[K" if ended else "", file=sys.stderr, flush=True)
