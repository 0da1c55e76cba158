"""`ExitOnInterrupt`: makes Ctrl-C exit quietly while a command imports its modules.

Catching KeyboardInterrupt is not enough there. Python prints a traceback and continues if the
exception arrives in one of importlib's callbacks, and turns it into a RuntimeError while it creates
a class. This module imports almost nothing, because nothing protects its own import.
"""

import _signal  # type: ignore[import-not-found]  # `signal` takes milliseconds to load
import os

INTERRUPTED: int = 128 + _signal.SIGINT


class ExitOnInterrupt:
    """A context in which Ctrl-C exits immediately with status 130, without any cleanup.

    It has no effect if SIGINT is ignored or has another handler, or outside the main thread.
    """

    def __enter__(self) -> None:
        self._is_active = _signal.getsignal(_signal.SIGINT) is _signal.default_int_handler
        if not self._is_active:
            return
        try:
            _signal.signal(_signal.SIGINT, _exit)
        except ValueError:  # not the main thread
            self._is_active = False

    def __exit__(self, *_: object) -> None:
        if self._is_active:
            _signal.signal(_signal.SIGINT, _signal.default_int_handler)


def _exit(*_: object) -> None:
    os._exit(INTERRUPTED)
