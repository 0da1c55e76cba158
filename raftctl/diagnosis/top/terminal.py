"""Manages the alternate screen and the keyboard mode, and restores both, even after a signal."""

from __future__ import annotations

import os
import select
import signal
import termios
import time
import tty
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Self

from rich.console import Console, RenderableType

_INPUT = 0
_POLL_INTERVAL = 0.1
"""Seconds between checks of the terminal size."""


class Terminal:
    """A full-screen terminal session. Raises KeyboardInterrupt when the user or a signal ends it.

    `size` returns the number of columns and rows."""

    def __init__(self, console: Console, size: Callable[[], tuple[int, int]]) -> None:
        self._console = console
        self._size = size
        self._modes = ExitStack()
        self._signals = ExitStack()
        self._inputs: list[int] = []
        self._is_suspended = False

    def __enter__(self) -> Self:
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP):
            self._signals.callback(signal.signal, number, signal.signal(number, self._signalled))
        self._take()
        return self

    def __exit__(self, *_: object) -> None:
        with self._signals, suppress(OSError, termios.error):  # the terminal may be gone
            self._modes.close()

    def show(self, draw: Callable[[tuple[int, int]], RenderableType], seconds: float) -> None:
        """Show a screen for `seconds`, and redraw it if the terminal is resized."""
        end, drawn = time.monotonic() + seconds, None
        while drawn is None or time.monotonic() < end:
            if self._is_suspended:
                self._suspend()
                drawn = None
            if (size := self._size()) != drawn:
                drawn = size
                self._console.size = (size[0], size[1] or 24)
                self._console.update_screen(draw(self._console.size))
            pause = min(_POLL_INTERVAL, max(0.0, end - time.monotonic()))
            if select.select(self._inputs, [], [], pause)[0]:
                keys = os.read(_INPUT, 1024)
                if not keys or b"q" in keys or keys == b"Q":
                    raise KeyboardInterrupt

    def _take(self) -> None:
        self._inputs = []
        if os.isatty(_INPUT) and not _is_in_background():
            before = termios.tcgetattr(_INPUT)
            self._modes.callback(termios.tcsetattr, _INPUT, termios.TCSAFLUSH, before)
            tty.setcbreak(_INPUT, termios.TCSANOW)
            self._inputs = [_INPUT]
        self._modes.enter_context(self._console.screen())

    def _signalled(self, number: int, _: object) -> None:
        if number != signal.SIGTSTP:
            raise KeyboardInterrupt
        self._is_suspended = True

    def _suspend(self) -> None:
        self._is_suspended = False
        self._modes.close()
        signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTSTP)
        signal.signal(signal.SIGTSTP, self._signalled)
        self._take()


def _is_in_background() -> bool:
    """Return whether this is a background process, as under timeout(1).

    The kernel would stop such a process if it used the keyboard."""
    try:
        return os.tcgetpgrp(_INPUT) != os.getpgrp()
    except OSError:
        return False
